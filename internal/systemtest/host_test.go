package systemtest

// These tests are about the process and the host around a node: its log, its files and its previous process.

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/workload"
)

// stalledPipe blocks every write until its context is done.
type stalledPipe struct{ done <-chan struct{} }

func (p stalledPipe) Write(b []byte) (int, error) {
	<-p.done
	return len(b), nil
}

func stalledLogger(t *testing.T) *slog.Logger {
	return slog.New(slog.NewTextHandler(stalledPipe{t.Context().Done()}, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

func declareNothing(*clusterkit.ClusterKit) any { return nil }

func declareTable(ck *clusterkit.ClusterKit) any {
	return replica.New[int](ck, "numbers", replica.Options{})
}

func timeOf(f func()) time.Duration {
	started := time.Now()
	f()
	return time.Since(started)
}

func TestStalledLog_DelaysTheEndOfANodeByAtMostASecond(t *testing.T) {
	t.Parallel()
	run := func(ck *clusterkit.ClusterKit) error {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		return ck.Run(ctx, nil)
	}
	tests := map[string]struct {
		adjust    func(*clusterkit.Options)
		isRunning bool // Only the end is timed, because the polls of a start can differ by 20 ms.
		live      func(*clusterkit.ClusterKit) error
		wantError bool
	}{
		"Stop": {isRunning: true, live: (*clusterkit.ClusterKit).Stop},
		"Run":  {live: run},
		"Run of a node that is never ready": {
			adjust: func(o *clusterkit.Options) { o.Bootstrap, o.JoinAddr = false, "10.0.0.2:8080" }, live: run,
		},
		"Run with a stop that is not graceful": {live: func(ck *clusterkit.ClusterKit) error {
			workload.Singleton(ck, "stuck", func(context.Context, clusterkit.FencingToken) error {
				time.Sleep(10 * time.Minute)
				return nil
			})
			return run(ck)
		}},
		"a failed Start": {
			adjust: func(o *clusterkit.Options) { o.Bootstrap, o.NodeID = false, "node-2" },
			live:   (*clusterkit.ClusterKit).Start, wantError: true,
		},
	}
	for name, tc := range tests {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				lifetime := func(logger *slog.Logger) time.Duration {
					options := clusterkit.Options{
						NodeID: "node-1", HTTPAddr: "10.0.0.1:8080", RaftAddr: "10.0.0.1:9001", DataDir: t.TempDir(),
						Network: simnet.New(1).Host("10.0.0.1"), Security: clusterkit.Security{Insecure: true},
						Clock: bubbleClock{time.Now()}, Logger: logger, Bootstrap: true,
					}
					if tc.adjust != nil {
						tc.adjust(&options)
					}
					ck, err := clusterkit.NewClusterKit(options)
					if err != nil {
						t.Fatal(err)
					}
					if tc.isRunning {
						if err := errors.Join(ck.Start(), ck.WaitReady(t.Context())); err != nil {
							t.Fatal(err)
						}
					}
					took := timeOf(func() { err = tc.live(ck) })
					if (err != nil) != tc.wantError {
						t.Errorf("the error is %v, want one: %t", err, tc.wantError)
					}
					return took
				}
				usual, stalled := lifetime(slog.New(slog.DiscardHandler)), lifetime(stalledLogger(t))
				if delay := stalled - usual; delay < time.Second/2 || delay > time.Second {
					t.Errorf("the stalled log has added %v to %v, want almost 1s", delay, usual)
				}
				time.Sleep(10 * time.Minute) // The stuck job returns.
			})
		})
	}
}

type bubbleClock struct{ started time.Time }

func (c bubbleClock) Now() time.Duration { return time.Since(c.started) }

func TestStalledLog_MetricCountsTheDroppedRecords(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 2, declareNothing, func(i int, o *clusterkit.Options) {
			if i == 0 {
				o.Logger = stalledLogger(t)
			}
		})
		hasDropped := func(node int) bool {
			response := httptest.NewRecorder()
			request := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost/metrics", nil)
			c.Node(node).Handler().ServeHTTP(response, request)
			return regexp.MustCompile(`\nclusterkit_log_records_dropped_total [1-9]`).Match(response.Body.Bytes())
		}
		for i := range 2000 {
			attach.Of(c.Node(0)).Logger().Info("record", "number", i)
			attach.Of(c.Node(1)).Logger().Info("record", "number", i)
		}
		if !hasDropped(0) || hasDropped(1) {
			t.Errorf("the nodes report drops: %t and %t, want only the first", hasDropped(0), hasDropped(1))
		}
	})
}

func TestStalledLog_ClientKeepsItsRoutesCurrent(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 1, declareTable)
		dialed := c.Client(client.WithLogger(stalledLogger(t)), client.WithPollInterval(time.Second))
		c.Kill(0)
		time.Sleep(time.Minute) // The client logs its failures.
		c.Restart(0)
		time.Sleep(time.Minute)
		routes, err := dialed.Ready(t.Context())
		if want := c.Node(0).Snapshot().Version; err != nil || routes.Version != want {
			t.Errorf("the client has the routes %v and the error %v, want version %d", routes, err, want)
		}
		if took := timeOf(func() { _ = dialed.Close() }); took == 0 || took > time.Second {
			t.Errorf("Close took %v, want it to wait at most 1s for its records", took)
		}
	})
}

func TestOnPosition_ThatHangsDoesNotBlockStop(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		var isCalled atomic.Bool
		c := clustertest.NewCluster(t, 3, func(ck *clusterkit.ClusterKit) any {
			ck.OnPosition(func(int) (epoch, sequence uint64) {
				isCalled.Store(true)
				<-t.Context().Done()
				return 0, 0
			})
			return nil
		})
		c.Restart(0, 1, 2)
		time.Sleep(5 * time.Second)
		_ = c.Stop(0, 1, 2) // The handover may be incomplete.
		if running := c.Running(); !isCalled.Load() || len(running) > 0 {
			t.Errorf("OnPosition was called: %t, and the nodes %v still run, want none", isCalled.Load(), running)
		}
	})
}

func TestDataDir_NodeStopsIfItIsDeleted(t *testing.T) {
	t.Parallel()
	tests := map[string]func(*clusterkit.ClusterKit) any{
		".": declareNothing, "lock": declareNothing, "raft.db": declareNothing, "identity.json": declareNothing,
		"replica": declareTable, "replica/wal": declareTable, "replica/data": declareTable,
	}
	for name, declare := range tests {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := clustertest.NewCluster(t, 3, declare)
				time.Sleep(time.Minute)
				path := filepath.Join(c.DataDir(1), name)
				if err := os.RemoveAll(path); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Second + 100*time.Millisecond)
				if running := c.Running(); !slices.Equal(running, []int{0, 2}) {
					t.Fatalf("the nodes %v run, want 0 and 2", running)
				}
				if err := c.Stop(1); err == nil || !strings.Contains(err.Error(), path) ||
					!strings.Contains(err.Error(), "was deleted") {
					t.Errorf("Stop = %v, want an error that names %s", err, path)
				}
				if name == "raft.db" || name == "identity.json" { // Start refuses half of the Raft state.
					_ = os.RemoveAll(c.DataDir(1))
				}
				c.Restart(1)
				c.WaitHealthy()
			})
		})
	}
}

func TestRestart_OnlyTheSoleNodeSkipsItsPreviousLease(t *testing.T) {
	t.Parallel()
	kill := func(c *clustertest.Cluster[any]) { c.Kill(0) }
	tests := map[string]struct {
		prepare   func(*clustertest.Cluster[any])
		nodes     int
		wantsWait bool
	}{
		"after a kill":             {nodes: 1, prepare: kill},
		"after a stop":             {nodes: 1, prepare: func(c *clustertest.Cluster[any]) { _ = c.Stop(0) }},
		"with a running non-voter": {nodes: 2, prepare: kill, wantsWait: true},
		"with a non-voter that is down": {nodes: 2, wantsWait: true, prepare: func(c *clustertest.Cluster[any]) {
			c.Kill(1)
			time.Sleep(5 * time.Second)
			c.Kill(0)
		}},
	}
	for name, tc := range tests {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := clustertest.NewCluster(t, tc.nodes, declareTable, func(i int, o *clusterkit.Options) {
					o.NonVoter, o.ForwardOnly = i > 0, i > 0
				})
				table := func() *replica.Table[int] { return c.App(0).(*replica.Table[int]) }
				if err := table().Set(t.Context(), "key", 7); err != nil {
					t.Fatal(err)
				}
				tc.prepare(c)
				took := timeOf(func() {
					c.Restart(0)
					if value, err := table().Get(t.Context(), "key"); value != 7 || err != nil {
						t.Errorf("Get = %d, %v, want 7", value, err)
					}
				})
				if (tc.wantsWait && took < 1500*time.Millisecond) || (!tc.wantsWait && took > 150*time.Millisecond) {
					t.Errorf("the node served after %v, want it to wait for the longest lease: %t", took, tc.wantsWait)
				}
			})
		})
	}
}
