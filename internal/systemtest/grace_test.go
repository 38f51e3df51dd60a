package systemtest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/cache"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/lock"
	"github.com/skshohagmiah/clusterkit/topology"
	"github.com/skshohagmiah/clusterkit/workload"
)

// workFor is a handler that reads the body, and works for the duration in the query parameter "for".
func workFor(ck *clusterkit.ClusterKit, w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	duration, _ := time.ParseDuration(r.URL.Query().Get("for"))
	if wakeup.Sleep(r.Context(), duration) {
		fmt.Fprint(w, ck.GetMyNodeID(), " ", string(body))
	}
}

// repeat calls f in a loop on several goroutines, until the caller calls stop.
func repeat(goroutines int, f func()) (stop func()) {
	var stopped atomic.Bool
	var loops sync.WaitGroup
	for range goroutines {
		loops.Go(func() {
			for !stopped.Load() {
				f()
			}
		})
	}
	return func() {
		stopped.Store(true)
		loops.Wait()
	}
}

func shutDownWithin(ck *clusterkit.ClusterKit, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	return ck.Shutdown(ctx)
}

func TestMount_RequestKeepsEveryServiceUntilItEnds(t *testing.T) {
	tests := map[string]struct {
		work time.Duration
		stop func(*clusterkit.ClusterKit) error
	}{
		"Stop": {3 * time.Second, (*clusterkit.ClusterKit).Stop},
		"Shutdown": {45 * time.Second, func(ck *clusterkit.ClusterKit) error {
			return shutDownWithin(ck, time.Minute)
		}},
		"Leave": {15 * time.Second, func(ck *clusterkit.ClusterKit) error { return ck.Leave(context.Background()) }},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				entered := make(chan struct{})
				var c ownerCluster
				c = newOwnerCluster(t, 4, func(ck *clusterkit.ClusterKit) {
					rows := cache.New(ck, "rows", cache.Options{MaxBytes: 1 << 20},
						func(context.Context, string) (int, error) { return 1, nil })
					table, locks := replica.New[int](ck, "table", replica.Options{}), lock.New(ck, "locks")
					mux := http.NewServeMux()
					mux.Handle("/routed", workload.Route(ck, "routed", queryKey, http.NotFoundHandler()))
					mux.HandleFunc("/work", func(_ http.ResponseWriter, r *http.Request) {
						close(entered)
						time.Sleep(test.work)
						ctx := r.Context()
						held, err := locks.Lock(ctx, "key")
						if err == nil {
							err = errors.Join(rows.Invalidate(ctx, "key"), table.Set(ctx, "key", 1), held.Unlock(ctx))
						}
						if err != nil {
							t.Error(err)
						}
						wantReply(t, c.send(1, "GET /routed?key=a", ""), 404, "") // through the node's own address
						if self := raftState(ck).Node(nodeID(1)); self.RestartTTL == 0 && name != "Leave" {
							t.Error("the announcement of the stop has expired")
						}
					})
					ck.Mount(mux)
				})
				pending := c.sendAsync(1, "GET /work", "")
				<-entered
				if err := test.stop(c.Node(1)); err != nil {
					t.Error(err)
				}
				wantReply(t, <-pending, 200, "")
			})
		})
	}
}

func TestMount_RequestCallsItsOwnAddressRepeatedlyDuringAStop(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var c ownerCluster
		c = newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) {
			mux := http.NewServeMux()
			inner := func(w http.ResponseWriter, r *http.Request) { workFor(ck, w, r) }
			mux.Handle("/inner", workload.Route(ck, "inner", queryKey, http.HandlerFunc(inner)))
			mux.HandleFunc("/outer", func(http.ResponseWriter, *http.Request) {
				for range 5 {
					wantReply(t, c.send(1, "GET /inner?for=1s&key="+c.keyOn(0), ""), 200, "node-0")
				}
			})
			ck.Mount(mux)
		})
		pending := c.sendAsync(1, "GET /outer", "")
		time.Sleep(500 * time.Millisecond)
		if err := shutDownWithin(c.Node(1), 30*time.Second); err != nil {
			t.Error(err)
		}
		wantReply(t, <-pending, 200, "")
	})
}

func TestMount_StopEndsWhatOutlastsItsGracePeriod(t *testing.T) {
	stream := func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, "the first half")
		w.(http.Flusher).Flush()
		wakeup.Sleep(r.Context(), 10*time.Second)
	}
	poll := func(_ http.ResponseWriter, r *http.Request) { wakeup.Sleep(r.Context(), 10*time.Second) }
	flushWith := func(status int, name, value string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set(name, value)
			w.WriteHeader(status)
			stream(w, r)
		}
	}
	lastFlush := func(w http.ResponseWriter, r *http.Request) {
		poll(w, r)
		w.(http.Flusher).Flush()
		time.Sleep(50 * time.Millisecond)
	}
	tests := []struct {
		name    string
		handler http.HandlerFunc
		option  clusterkit.WorkloadOption
		header  string
		status  int // 0 for a broken response
		took    time.Duration
	}{
		{name: "stream", handler: stream},
		{"stream with a period", stream, clusterkit.WithStreamGracePeriod(time.Minute), "", 200, 10 * time.Second},
		{"long poll with a period", poll, clusterkit.WithGracePeriod(2 * time.Second), "", 0, 2 * time.Second},
		{name: "compressed", handler: flushWith(200, "Content-Encoding", "br"), status: 200, took: 10 * time.Second},
		{name: "file", handler: flushWith(200, "Content-Disposition", "inline"), status: 200, took: 10 * time.Second},
		{name: "other status", handler: flushWith(202, "Location", "/"), status: 202, took: 10 * time.Second},
		{name: "flush at the end", handler: lastFlush, status: 200, took: 10 * time.Second},
		{name: "declined upgrade", handler: poll, header: "Upgrade: other", status: 200, took: 10 * time.Second},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				entered := make(chan struct{})
				c := newOwnerCluster(t, 1, func(ck *clusterkit.ClusterKit) {
					ck.Mount(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
						close(entered)
						test.handler(w, r)
					}), test.option)
				})
				pending := make(chan reply)
				go func() { pending <- c.send(0, "POST /work", "", cmp.Or(test.header, "Accept: */*")) }()
				<-entered
				started := time.Now()
				if err := c.Node(0).Shutdown(t.Context()); err != nil {
					t.Error(err)
				}
				if took := time.Since(started); took.Truncate(time.Second) != test.took {
					t.Errorf("Shutdown took %v, want %v", took, test.took)
				}
				wantReply(t, <-pending, test.status, "")
			})
		})
	}
}

func TestRoute_BalancingWaitsForLongRequestsAndAdmitsOthers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newRouteCluster(t, workFor)
		key, starts := c.declareSingleton(func(ctx context.Context, _ int) error {
			<-ctx.Done()
			return nil
		})
		nextStart(t, starts)
		report := c.sendAsync(0, "GET /work?for=25s&key="+key, "")
		time.Sleep(time.Second) // The report must reach its handler before the move begins.
		for i, weight := range []int{100, 1, 100} {
			if err := c.Node(0).Admin().SetWeight(t.Context(), nodeID(i), weight); err != nil {
				t.Fatal(err)
			}
		}
		eventually(t, "the move to begin", func() bool {
			move := c.partitionOf(key).Move
			return move != nil && move.Stage == topology.StageRelease
		})
		stop := repeat(1, func() {
			started := time.Now()
			wantReply(t, c.send(2, "GET /work?for=100ms&key="+key, ""), 200, "")
			if took := time.Since(started); took > 400*time.Millisecond {
				t.Errorf("a request of 100 ms took %v", took)
			}
		})
		defer stop()
		wantReply(t, <-report, 200, "node-1")
		ended := time.Now()
		if second := nextStart(t, starts); second.node == 1 || time.Since(ended) > time.Second {
			t.Errorf("the job restarted on node %d, %v after the long request", second.node, time.Since(ended))
		}
	})
}

// A stopping node has time to wait for its own long requests, but not also for those that it would forward afterwards.
func TestRoute_RollingRestartFailsNoLongRequest(t *testing.T) {
	for _, replicas := range []int{1, 3} {
		t.Run(fmt.Sprint("replicas ", replicas), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) {
					ck.Mount(workload.Route(ck, "work", queryKey,
						http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
							workFor(ck, w, r)
						})))
				}, withReplicas(replicas), withoutStorage)
				var restarting atomic.Int32
				stop := repeat(24, func() {
					time.Sleep(rand.N(10 * time.Second))
					entry := (int(restarting.Load()) + 1 + rand.N(2)) % 3
					body := strings.Repeat("x", rand.N(2)*1000)
					wantReply(t, c.send(entry, fmt.Sprint("POST /work?for=15s&key=", rand.N(100)), body), 200, body)
				})
				defer stop()
				for i := range 2 {
					restarting.Store(int32(i))
					// The requests that have entered through the node end, as they do during Options.Withdraw.
					time.Sleep(time.Duration(20+i*40) * time.Second)
					if err := shutDownWithin(c.Node(i), 20*time.Second); err != nil {
						t.Error(err)
					}
					c.Restart(i)
					c.WaitHealthy()
				}
			})
		})
	}
}

func TestRoute_BlueGreenFailsNoRequest(t *testing.T) {
	for _, work := range []time.Duration{200 * time.Millisecond, 15 * time.Second} {
		t.Run(work.String(), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newRouteCluster(t, workFor)
				if err := c.Start(3, 4, 5); err != nil {
					t.Fatal(err)
				}
				for i := 3; i < 6; i++ {
					if err := c.Node(i).WaitReady(t.Context()); err != nil {
						t.Fatal(err)
					}
				}
				var served atomic.Int64
				stop := repeat(12, func() { // The load balancer has switched to the green nodes.
					time.Sleep(rand.N(work))
					request := fmt.Sprint("POST /work?for=", work, "&key=", rand.N(100))
					wantReply(t, c.send(3+rand.N(3), request, "x"), 200, "x")
					served.Add(1)
				})
				time.Sleep(2 * work)
				before := served.Load()
				var blue sync.WaitGroup
				for i := range 3 {
					blue.Go(func() {
						if err := shutDownWithin(c.Node(i), time.Minute); err != nil {
							t.Error(err)
						}
					})
				}
				blue.Wait()
				stop()
				if before == 0 || served.Load() == before {
					t.Errorf("%d requests ended before the stop, and %d in total", before, served.Load())
				}
			})
		})
	}
}

func TestRoute_NestedCallsSurviveARollingRestart(t *testing.T) {
	// Each case returns the request that the handler of a key sends.
	calls := map[string]func(key string) string{
		"another route, same key":    func(key string) string { return "GET /inner?key=" + key },
		"another route, another key": func(string) string { return fmt.Sprint("GET /inner?key=", rand.N(100)) },
		"same route, another key":    func(string) string { return fmt.Sprint("GET /outer?last=1&key=", rand.N(100)) },
	}
	for name, call := range calls {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				var c ownerCluster
				c = newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) {
					mux := http.NewServeMux()
					inner := func(http.ResponseWriter, *http.Request) {}
					outer := func(w http.ResponseWriter, r *http.Request) {
						if !r.URL.Query().Has("last") {
							time.Sleep(200 * time.Millisecond)
							w.WriteHeader(max(c.send(0, call(queryKey(r)), "").status, 200))
						}
					}
					mux.Handle("/inner", workload.Route(ck, "inner", queryKey, http.HandlerFunc(inner)))
					mux.Handle("/outer", workload.Route(ck, "outer", queryKey, http.HandlerFunc(outer)))
					ck.Mount(mux)
				})
				stop := repeat(12, func() {
					wantReply(t, c.send(0, fmt.Sprint("GET /outer?key=", rand.N(100)), ""), 200, "")
				})
				defer stop()
				for _, i := range []int{1, 2} {
					time.Sleep(time.Second)
					if err := shutDownWithin(c.Node(i), time.Minute); err != nil {
						t.Error(err)
					}
					c.Restart(i)
					c.WaitHealthy()
				}
			})
		})
	}
}

func TestShutdown_DeadlineReplacesTheDefaultGracePeriod(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newRouteCluster(t, workFor)
		var saved atomic.Bool
		key, starts := c.declareSingleton(func(ctx context.Context, node int) error {
			<-ctx.Done()
			if node == 1 {
				time.Sleep(40 * time.Second)
				saved.Store(true)
			}
			return nil
		})
		nextStart(t, starts)
		long := c.sendAsync(0, "GET /work?for=50s&key="+key, "")
		endless := c.sendAsync(0, "GET /work?for=1h&key="+key, "")
		time.Sleep(time.Second)
		stopped := make(chan error)
		go func() { stopped <- shutDownWithin(c.Node(1), time.Minute) }()
		wantReply(t, <-long, 200, "node-1")
		if len(starts) > 0 || !saved.Load() {
			t.Error("the job had less time than Shutdown")
		}
		wantReply(t, <-endless, 502, "may have run")
		if err := <-stopped; err != nil {
			t.Errorf("the endless request left no time for the handover: %v", err)
		}
	})
}

// Handlers that wait for a stuck disk must not keep the partition on that disk for their grace period.
func TestRoute_ImpairedOwnerHandsOverWithinSeconds(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newRouteCluster(t, workFor, clusterkit.WithGracePeriod(time.Minute))
		key := c.keyOn(1)
		stuck, short := c.sendAsync(0, "GET /work?for=1h&key="+key, ""), c.sendAsync(0, "GET /work?for=3s&key="+key, "")
		time.Sleep(time.Second)
		reported := time.Now()
		if err := c.Node(1).ReportImpairment(t.Context(), clusterkit.ImpairmentDiskStuck); err != nil {
			t.Fatal(err)
		}
		wantReply(t, <-short, 200, "node-1")
		wantReply(t, <-stuck, 502, "may have run")
		eventually(t, "the move", func() bool { return c.partitionOf(key).Primary != nodeID(1) })
		if took := time.Since(reported); took > 4*time.Second {
			t.Errorf("the role moved after %v", took)
		}
	})
}

func TestWorkloadOptions_PanicWhenMisused(t *testing.T) {
	job := func(context.Context, clusterkit.FencingToken) error { return nil }
	handler := http.NotFoundHandler()
	bubble.Test(t, func(t *testing.T) {
		ck := newOwnerCluster(t, 1, noSetup).Node(0)
		for text, declare := range map[string]func(){
			"WithHashTags does not apply to Mount": func() { ck.Mount(handler, workload.WithHashTags()) },
			"WithStreamGracePeriod does not apply": func() {
				workload.Singleton(ck, "a", job, clusterkit.WithStreamGracePeriod(1))
			},
			"use a positive one": func() { workload.Route(ck, "a", queryKey, handler, clusterkit.WithGracePeriod(0)) },
		} {
			func() {
				defer func() {
					err, _ := recover().(error)
					if !errors.Is(err, clusterkit.ErrInvalid) || !strings.Contains(err.Error(), text) {
						t.Errorf("got %v, want ErrInvalid with %q", err, text)
					}
				}()
				declare()
			}()
		}
	})
}
