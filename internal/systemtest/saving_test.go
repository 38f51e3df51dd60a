package systemtest

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/cache"
	"github.com/skshohagmiah/clusterkit/hooks/revocation"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/lock"
	"github.com/skshohagmiah/clusterkit/workload"
)

func TestRoute_NextOwnerWaitsForACanceledHandler(t *testing.T) {
	const period, never = 10 * time.Second, time.Hour
	forRequests := []clusterkit.WorkloadOption{clusterkit.WithGracePeriod(period)}
	forStreams := []clusterkit.WorkloadOption{clusterkit.WithStreamGracePeriod(period)}
	short := []clusterkit.WorkloadOption{clusterkit.WithGracePeriod(time.Millisecond)}
	tests := map[string]struct {
		options  []clusterkit.WorkloadOption
		isStream bool
		// shutdown is the time that the owner has to stop, or 0 if an operator moves the key.
		shutdown   time.Duration
		save, wait time.Duration
	}{
		"request by default":   {save: never, wait: time.Second},
		"stream by default":    {isStream: true, save: never, wait: time.Second},
		"short period":         {options: short, save: never, wait: time.Second},
		"request that saves":   {options: forRequests, save: 8 * time.Second, wait: 8 * time.Second},
		"stream that saves":    {options: forStreams, isStream: true, save: 8 * time.Second, wait: 8 * time.Second},
		"request that hangs":   {options: forRequests, save: never, wait: period},
		"period of other kind": {options: forRequests, isStream: true, save: never, wait: time.Second},
		"stop by default":      {isStream: true, shutdown: time.Minute, save: never, wait: time.Second},
		"stop with time":       {options: forRequests, shutdown: time.Minute, save: never, wait: period},
		"stop in a hurry":      {options: forRequests, shutdown: 16 * time.Second, save: never, wait: 4 * time.Second},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				entered, canceled := make(chan struct{}), make(chan time.Time)
				testCtx, endTest := context.WithCancel(t.Context())
				c := newRouteCluster(t, func(ck *clusterkit.ClusterKit, w http.ResponseWriter, r *http.Request) {
					if r.URL.Path == "/load" {
						fmt.Fprint(w, ck.GetMyNodeID())
						return
					}
					if test.isStream {
						w.(http.Flusher).Flush()
					}
					close(entered)
					<-r.Context().Done()
					canceled <- time.Now()
					wakeup.Sleep(testCtx, test.save)
				}, test.options...)
				key := c.keyOn(1)
				edit, stopped := c.sendAsync(0, "GET /edit?key="+key, ""), make(chan error, 1)
				<-entered
				if test.shutdown == 0 {
					c.move(key, 2)
					close(stopped)
				} else {
					go func() { stopped <- shutDownWithin(c.Node(1), test.shutdown) }()
				}

				canceledAt := <-canceled
				loaded := c.send(0, "GET /load?key="+key, "")
				waited := time.Since(canceledAt)

				if loaded.status != 200 || loaded.body == nodeID(1) || waited.Round(time.Second) != test.wait {
					t.Errorf("got %d %q after %v, want the next owner after %v",
						loaded.status, loaded.body, waited, test.wait)
				}
				endTest()
				<-edit
				wantNoError(t, <-stopped)
			})
		})
	}
}

// keyCall uses a key in some way.
type keyCall func(ctx context.Context, key string) error

// declareKeyCalls returns one call of each kind that needs the owner of its key.
func declareKeyCalls(ck *clusterkit.ClusterKit) map[string]keyCall {
	table, locks := replica.New[int](ck, "table", replica.Options{}), lock.New(ck, "locks")
	method := replica.Method(table, "method", func(*int, *replica.KeyState, int) (int, error) { return 0, nil })
	rows := cache.New(ck, "rows", cache.Options{MaxBytes: 1 << 20},
		func(context.Context, string) (int, error) { return 1, nil })
	route := workload.Route(ck, "route", queryKey, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	return map[string]keyCall{
		"Set":     func(ctx context.Context, key string) error { return table.Set(ctx, key, 1) },
		"SetMany": func(ctx context.Context, key string) error { return table.SetMany(ctx, map[string]int{key: 1}) },
		"GetMany": func(ctx context.Context, key string) error { return errorOf(table.GetMany(ctx, key)) },
		"Method":  func(ctx context.Context, key string) error { return errorOf(method(ctx, key, 1)) },
		"Scan":    func(ctx context.Context, key string) error { return firstError(table.Scan(ctx, "{"+key+"}")) },
		"Watch":   func(ctx context.Context, key string) error { return firstError(table.Watch(ctx, key)) },
		"Lock":    func(ctx context.Context, key string) error { return errorOf(locks.Lock(ctx, key)) },
		"Update": func(ctx context.Context, key string) error {
			return errorOf(table.Update(ctx, key, func(*int, *replica.KeyState) error { return nil }))
		},
		"Transact": func(ctx context.Context, key string) error {
			return replica.Transact(ctx, ck, key, func(txn *replica.Txn) error {
				return table.In(txn).Set("{"+key+"}", 1)
			})
		},
		"Invalidate": func(ctx context.Context, key string) error { return rows.Invalidate(ctx, key) },
		"Write": func(ctx context.Context, key string) error {
			return ck.Write(ctx, key, func(context.Context, clusterkit.FencingToken) error { return nil })
		},
		"Route": func(ctx context.Context, key string) error {
			response := httptest.NewRecorder()
			route.ServeHTTP(response, httptest.NewRequestWithContext(ctx, "GET", "/?key="+key, nil))
			if response.Code != 200 {
				return errors.New(response.Body.String())
			}
			return nil
		},
	}
}

func errorOf[T any](_ T, err error) error { return err }

func firstError[T any](results iter.Seq2[T, error]) error {
	for _, err := range results {
		return err
	}
	return nil
}

// revokedHook is what node 1 does in its hook for RoleRevoked.
type revokedHook func(ctx context.Context, partition int) error

// newRevokedCluster returns a cluster, the calls of its node 1, and a function that sets the hook of that node.
func newRevokedCluster(t *testing.T) (c ownerCluster, calls map[string]keyCall, setHook func(revokedHook)) {
	var current atomic.Pointer[revokedHook]
	c = newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) {
		isTested := ck.GetMyNodeID() == nodeID(1)
		if declared := declareKeyCalls(ck); isTested {
			calls = declared
		}
		ck.OnSplit(func(context.Context, clusterkit.Split) error { return nil })
		ck.OnTransition(func(ctx context.Context, change clusterkit.Transition) error {
			if hook := current.Load(); hook != nil && isTested && change.After == clusterkit.RoleRevoked {
				return (*hook)(ctx, change.Partition)
			}
			return nil
		})
	})
	t.Cleanup(func() { current.Store(nil) })
	return c, calls, func(hook revokedHook) { current.Store(&hook) }
}

func TestRevokedHook_CallsToItsOwnPartitionFailImmediately(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, calls, setHook := newRevokedCluster(t)
		own, other := c.keysInTwoPartitionsOn(1)
		hookCtx := make(chan context.Context, 1)
		setHook(func(ctx context.Context, _ int) error {
			for name, call := range calls {
				began := time.Now()
				limited, cancel := context.WithTimeout(ctx, time.Second)
				err := call(limited, own)
				cancel()
				if took := time.Since(began); took > 0 || !revocation.IsOnlyCause(err) {
					t.Errorf("%s returned %v after %v", name, err, took)
				}
				if name != "Route" && !errors.Is(err, clusterkit.ErrInvalid) {
					t.Errorf("%s returned %v, want ErrInvalid", name, err)
				}
				if err := call(ctx, other); err != nil {
					t.Errorf("%s in another partition returned %v", name, err)
				}
			}
			hookCtx <- context.WithoutCancel(ctx)
			return nil
		})

		c.move(own, 2)

		ctx := <-hookCtx
		eventually(t, "the move", func() bool { return c.partitionOf(own).Primary == nodeID(2) })
		if err := calls["Set"](ctx, own); err != nil {
			t.Errorf("a call that outlasts the hook returned %v", err)
		}
	})
}

func TestRevokedHook_RefusedCallIsReportedAndStallsNoWrite(t *testing.T) {
	events := map[string]func(c ownerCluster, key string) error{
		"move": func(c ownerCluster, key string) error {
			return c.Node(0).Admin().MovePartition(c.t.Context(), c.partitionOf(key).ID, "", nodeID(2))
		},
		"stuck disk": func(c ownerCluster, _ string) error {
			return c.Node(1).ReportImpairment(c.t.Context(), clusterkit.ImpairmentDiskStuck)
		},
		"split": func(c ownerCluster, _ string) error {
			return c.Node(0).Admin().SplitPartitions(c.t.Context(), 2*len(c.primaries()))
		},
	}
	for name, play := range events {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c, calls, setHook := newRevokedCluster(t)
				key := c.keyOn(1)
				before := c.partitionOf(key)
				setHook(func(ctx context.Context, _ int) error {
					return errors.Join(calls["Set"](ctx, key)) // The hooks of other partitions write there too.
				})
				stopWriting := repeat(1, func() {
					ctx, cancel := context.WithTimeout(t.Context(), time.Second)
					defer cancel()
					if err := calls["Set"](ctx, key); err != nil {
						t.Errorf("another write: %v", err)
					}
					time.Sleep(20 * time.Millisecond) // the pace of the writer
				})
				isReported := func() bool {
					return strings.Contains(fmt.Sprint(c.Node(0).Health().Problems), "RunOnPrimary")
				}
				func() {
					defer stopWriting()
					wantNoError(t, play(c, key))
					eventually(t, "the new epoch", func() bool { return c.partitionOf(key).Epoch > before.Epoch })
				}()

				eventually(t, "the report", isReported)
				if status := c.Node(0).Health().Status; status != clusterkit.Degraded {
					t.Errorf("the cluster is %s", status)
				}
			})
		})
	}
}

func TestRevokedHook_HooksThatCallEachOthersPartitionsDoNotStallAStop(t *testing.T) {
	for _, name := range []string{"Set", "Update", "Route"} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c, calls, setHook := newRevokedCluster(t)
				first, second := c.keysInTwoPartitionsOn(1)
				keyOfOther := map[int]string{c.partitionOf(first).Index: second, c.partitionOf(second).Index: first}
				var entered sync.WaitGroup
				entered.Add(len(keyOfOther))
				var saved atomic.Int32
				setHook(func(ctx context.Context, partition int) error {
					entered.Done()
					entered.Wait()
					err := calls[name](ctx, keyOfOther[partition])
					if err == nil {
						saved.Add(1)
					}
					return err
				})

				wantNoError(t, shutDownWithin(c.Node(1), 2*time.Second))

				if saved.Load() != 1 {
					t.Errorf("%d hooks have saved, want only the second call refused", saved.Load())
				}
			})
		})
	}
}

func (c ownerCluster) keysInTwoPartitionsOn(node int) (first, second string) {
	first = c.keyOn(node)
	for i := range 1000 {
		if p := c.partitionOf(fmt.Sprint(i)); p.Primary == nodeID(node) && p.Index != c.partitionOf(first).Index {
			return first, fmt.Sprint(i)
		}
	}
	c.t.Fatalf("%s is the primary of only one partition", nodeID(node))
	return "", ""
}
