package systemtest

import (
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
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/workload"
)

// overlapDetector fails a test if two holders work on one key at the same time.
type overlapDetector struct {
	mu      sync.Mutex
	holders map[[2]string]int // by key and holder
}

// enter records that a holder works on a key, until it calls leave.
func (d *overlapDetector) enter(t *testing.T, key, holder string) (leave func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.holders == nil {
		d.holders = make(map[[2]string]int)
	}
	for other, count := range d.holders {
		if other[0] == key && other[1] != holder && count > 0 {
			t.Errorf("%s started to work on %s before %s had finished", holder, key, other[1])
		}
	}
	d.holders[[2]string{key, holder}]++
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.holders[[2]string{key, holder}]--
	}
}

// The handlers write to their own partition at the end of their work. That succeeds only if a move waits for them
// before it revokes the primary.
func TestRoute_RollingRestartAndSplitFailNoRequest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var overlaps overlapDetector
		var handled, sent atomic.Int64
		c := newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) {
			table := replica.New[string](ck, "bodies", replica.Options{})
			store := func(w http.ResponseWriter, r *http.Request) {
				ctx, key := r.Context(), queryKey(r)
				defer overlaps.enter(t, key, ck.GetMyNodeID())()
				handled.Add(1)
				body, readErr := io.ReadAll(r.Body)
				time.Sleep(rand.N(200 * time.Millisecond))
				writeErr := ck.Write(ctx, key, func(context.Context, clusterkit.FencingToken) error { return nil })
				if err := errors.Join(readErr, writeErr, table.Set(ctx, key, string(body)), ctx.Err()); err != nil {
					http.Error(w, err.Error(), http.StatusInternalServerError)
				}
				_, _ = w.Write(body)
			}
			ck.Mount(workload.Route(ck, "store", queryKey, http.HandlerFunc(store)))
		}, func(_ int, o *clusterkit.Options) { o.Config.ReplicationFactor = 2 })

		// Like a load balancer, the clients send no new requests to the node that restarts.
		var restarting atomic.Int32
		ctx, stopClients := context.WithCancel(t.Context())
		var clients sync.WaitGroup
		defer clients.Wait()
		defer stopClients()
		for range 12 {
			clients.Go(func() {
				for ctx.Err() == nil {
					entry := (int(restarting.Load()) + 1 + rand.N(2)) % 3
					body := fmt.Sprint("body", sent.Add(1))
					wantReply(t, c.send(entry, fmt.Sprint("POST /store?key=", rand.N(20)), body), 200, body)
				}
			})
		}
		for i := range c.Len() {
			time.Sleep(time.Second)
			restarting.Store(int32(i))
			if err := c.Node(i).Stop(); err != nil {
				t.Error(err)
			}
			time.Sleep(100 * time.Millisecond) // Restart resets the host, so let the last responses arrive.
			c.Restart(i)
			c.WaitHealthy()
		}
		if err := c.Node(0).Admin().SplitPartitions(ctx, 12); err != nil {
			t.Error(err)
		}
		restarting.Store(1)
		if err := c.Node(1).Leave(ctx); err != nil {
			t.Error(err)
		}
		stopClients()
		clients.Wait()
		if handled.Load() != sent.Load() || sent.Load() < 100 {
			t.Errorf("the handlers ran %d times for %d requests", handled.Load(), sent.Load())
		}
	})
}

func TestRoute_StoppingNodeFinishesItsRequests(t *testing.T) {
	stops := map[string]func(*clusterkit.ClusterKit, context.Context) error{
		"Shutdown": (*clusterkit.ClusterKit).Shutdown, "Leave": (*clusterkit.ClusterKit).Leave,
	}
	for name, stop := range stops {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				entered := make(chan struct{})
				c := newRouteCluster(t, func(ck *clusterkit.ClusterKit, w http.ResponseWriter, r *http.Request) {
					close(entered)
					time.Sleep(2500 * time.Millisecond)
					writeNodeID(ck, w, r)
				})
				pending := c.sendAsync(2, "GET /slow?key="+c.keyOn(1), "")
				<-entered
				if err := stop(c.Node(2), t.Context()); err != nil {
					t.Error(err)
				}
				wantReply(t, <-pending, 200, "node-1")
			})
		})
	}
}

func TestRoute_MoveEndsRequestsInFlight(t *testing.T) {
	tests := []struct {
		name    string
		handler http.HandlerFunc
		status  int // 0 for a broken response
		// wait is how long the move waits for the handler.
		wait time.Duration
	}{
		{"slow request", func(http.ResponseWriter, *http.Request) {
			time.Sleep(2 * time.Second)
		}, 200, 2 * time.Second},
		{"long poll", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }, 502, 3 * time.Second},
		{"hung handler", func(http.ResponseWriter, *http.Request) {
			time.Sleep(8 * time.Second)
		}, 502, 6 * time.Second}, // The explicit period applies again after the cancellation.
		{"incomplete download", func(w http.ResponseWriter, r *http.Request) {
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		}, 0, 200 * time.Millisecond},
		{"incomplete response", func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprint(w, "the first half")
			<-r.Context().Done()
		}, 502, 3 * time.Second},
		{"event stream", func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "text/event-stream")
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		}, 200, 200 * time.Millisecond},
		{"stream that ignores its context", func(w http.ResponseWriter, _ *http.Request) {
			for i := 0; i < 1000 && http.NewResponseController(w).Flush() == nil; i++ {
				time.Sleep(10 * time.Millisecond)
				fmt.Fprintln(w, i)
			}
		}, 0, 400 * time.Millisecond},
		{"hijacked connection that outlives its handler", func(w http.ResponseWriter, _ *http.Request) {
			_, _, _ = http.NewResponseController(w).Hijack()
		}, 502, 400 * time.Millisecond},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				entered := make(chan struct{})
				c := newRouteCluster(t, func(ck *clusterkit.ClusterKit, w http.ResponseWriter, r *http.Request) {
					if r.Method == "GET" {
						close(entered)
						test.handler(w, r)
						return
					}
					size, _ := io.Copy(io.Discard, r.Body)
					fmt.Fprint(w, ck.GetMyNodeID(), " ", size)
				}, clusterkit.WithGracePeriod(3*time.Second))
				key := c.keyOn(1)
				pending := c.sendAsync(0, "GET /first?key="+key, "")
				<-entered
				started := time.Now()
				c.move(key, 2)
				for got := (reply{}); !strings.HasPrefix(got.body, "node-2") && time.Since(started) < time.Minute; {
					time.Sleep(50 * time.Millisecond)
					got = c.send(0, "POST /second?key="+key, strings.Repeat("x", 100_000))
					wantReply(t, got, 200, " 100000")
				}
				if took := time.Since(started); took < test.wait || took > test.wait+150*time.Millisecond {
					t.Errorf("the move took %v, want %v", took, test.wait)
				}
				wantReply(t, <-pending, test.status, "")
			})
		})
	}
}

func TestRoute_FollowsAFailover(t *testing.T) {
	faults := map[string]func(ownerCluster, ...int){"kill": ownerCluster.Kill, "partition": ownerCluster.Partition}
	for name, fail := range faults {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				var overlaps overlapDetector
				entered := make(chan struct{})
				handler := func(ck *clusterkit.ClusterKit, w http.ResponseWriter, r *http.Request) {
					defer overlaps.enter(t, queryKey(r), ck.GetMyNodeID())()
					_, _ = io.Copy(w, r.Body)
					if r.Method == "GET" {
						close(entered)
						<-r.Context().Done()
					}
				}
				// With a ride-through, the isolated handler would run on, and only its response would be withheld.
				c := newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) {
					serve := func(w http.ResponseWriter, r *http.Request) { handler(ck, w, r) }
					ck.Mount(workload.Route(ck, "test", queryKey, http.HandlerFunc(serve)))
				}, withoutRideThrough)
				query := "?key=" + c.keyOn(1)
				pending := c.sendAsync(0, "GET /wait"+query, "")
				<-entered
				started := time.Now()
				fail(c, 1)
				wantReply(t, c.send(2, "POST /echo"+query, "not sent yet"), 200, "not sent yet")
				wantReply(t, <-pending, 502, "may have run")
				if took := time.Since(started); took > 1500*time.Millisecond {
					t.Errorf("the requests waited %v for the failed node", took)
				}
			})
		})
	}
}

func TestRoute_IsolatedNodeRespondsInTime(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newRouteCluster(t, writeNodeID)
		local, remote := "GET /id?key="+c.keyOn(1), "GET /id?key="+c.keyOn(2)
		wantReply(t, c.send(1, remote, ""), 200, "node-2")
		c.Partition(1)
		started := time.Now()
		wantReply(t, c.send(1, remote, ""), 502, "may have run") // The node still has its lease and a connection.
		for _, request := range []string{local, remote} {
			got := c.send(1, request, "")
			wantReply(t, got, 503, "cannot reach a quorum")
			if got.header.Get("Retry-After") != "1" {
				t.Errorf("the response has no Retry-After: %v", got.header)
			}
		}
		if took := time.Since(started); took > 16*time.Second {
			t.Errorf("three requests took %v, want about 5 s each", took)
		}
		c.Heal()
		c.WaitHealthy()
		wantReply(t, c.send(1, remote, ""), 200, "node-")
	})
}

func TestRoute_StopLeavesTimeForRequests(t *testing.T) {
	for name, durations := range map[string]struct{ job, request time.Duration }{
		"job that outlasts Stop": {6 * time.Second, 100 * time.Millisecond},
		"slow requests":          {0, 2900 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newRouteCluster(t, func(*clusterkit.ClusterKit, http.ResponseWriter, *http.Request) {
					time.Sleep(durations.request)
				})
				key, starts := c.declareSingleton(func(ctx context.Context, _ int) error {
					<-ctx.Done()
					time.Sleep(durations.job)
					return nil
				})
				nextStart(t, starts)
				time.AfterFunc(time.Second, func() { _ = c.Node(1).Stop() }) // Stop reports the slow job.
				var pending []<-chan reply
				for range 200 {
					pending = append(pending, c.sendAsync(0, "GET /work?key="+key, ""))
					time.Sleep(40 * time.Millisecond)
				}
				for _, result := range pending {
					wantReply(t, <-result, 200, "")
				}
			})
		})
	}
}
