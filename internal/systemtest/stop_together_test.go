package systemtest

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/workload"
)

const durable, volatile, noStorage = clusterkit.StorageDurable, clusterkit.StorageVolatile, clusterkit.StorageNone

func withStorage(storage clusterkit.Storage, replicas int) clustertest.Option {
	return func(_ int, o *clusterkit.Options) {
		o.Storage = storage
		o.Config = &clusterkit.Config{PartitionCount: 8, ReplicationFactor: replicas}
	}
}

func withoutStorage(_ int, o *clusterkit.Options) { o.Storage = noStorage }

// emptyNodes moves all replicas off the nodes, and pauses the balancing that would return them. The nodes are then
// like the new half of a blue/green deployment.
func emptyNodes(t *testing.T, admin clusterkit.Admin, nodes ...int) {
	t.Helper()
	var errs []error
	for _, i := range nodes {
		errs = append(errs, admin.Drain(t.Context(), nodeID(i), nil))
	}
	errs = append(errs, admin.PauseRebalancing(t.Context(), time.Hour, ""))
	for _, i := range nodes {
		errs = append(errs, admin.Uncordon(t.Context(), nodeID(i)))
	}
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
	time.Sleep(5 * time.Second) // The votes return to the nodes.
}

// shutDownNodes calls Shutdown on the first count nodes, with a pause between the calls, and joins the errors.
func shutDownNodes[A any](t *testing.T, c *clustertest.Cluster[A], count int, stagger time.Duration) error {
	errs := make([]error, count)
	var stops sync.WaitGroup
	for i := range count {
		stops.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), 25*time.Second)
			defer cancel()
			errs[i] = c.Node(i).Shutdown(ctx)
		})
		time.Sleep(stagger)
	}
	stops.Wait()
	return errors.Join(errs...)
}

// slowCopies declares a copy hook that takes as long as duration says.
func slowCopies(duration *atomic.Int64) func(*clusterkit.ClusterKit) {
	return func(ck *clusterkit.ClusterKit) {
		ck.OnTransition(func(ctx context.Context, transition clusterkit.Transition) error {
			if transition.After != clusterkit.RoleLearner {
				return nil
			}
			select {
			case <-time.After(time.Duration(duration.Load())):
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		})
	}
}

// checkServedWithoutLoss fails the test unless every partition has a primary and has recorded no loss.
func checkServedWithoutLoss(t *testing.T, ck *clusterkit.ClusterKit) {
	t.Helper()
	for _, p := range ck.Snapshot().Partitions {
		if p.Primary == "" || p.Losses > 0 {
			t.Errorf("got %+v, want a primary and no loss", p)
		}
	}
}

func TestShutdown_BlueGreenKeepsTables(t *testing.T) {
	for _, test := range []struct {
		storage clusterkit.Storage
		stagger time.Duration
	}{{volatile, 0}, {volatile, 3 * time.Millisecond}, {durable, 0}, {durable, 500 * time.Millisecond}} {
		t.Run(fmt.Sprintf("%+v", test), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := clustertest.NewCluster(t, 6, func(ck *clusterkit.ClusterKit) *replica.Table[int] {
					return replica.New[int](ck, "sessions", replica.Options{})
				}, withStorage(test.storage, 3))
				emptyNodes(t, c.Node(5).Admin(), 3, 4, 5)
				const keys = 40
				for k := range keys {
					if err := c.App(0).Set(t.Context(), fmt.Sprint(k), k); err != nil {
						t.Fatal(err)
					}
				}
				if err := shutDownNodes(t, c, 3, test.stagger); err != nil {
					t.Error(err)
				}
				checkServedWithoutLoss(t, c.Node(5))
				if err := c.Node(5).Admin().ResumeRebalancing(t.Context()); err != nil {
					t.Fatal(err)
				}
				for k := range keys {
					if got, err := c.App(5).Get(t.Context(), fmt.Sprint(k)); got != k || err != nil {
						t.Fatalf("key %d: got %v, %v", k, got, err)
					}
				}
			})
		})
	}
}

func TestShutdown_WaitsForCopiesAndReportsMissingOnes(t *testing.T) {
	for name, test := range map[string]struct {
		storage  clusterkit.Storage
		copyTime time.Duration
		stopping int    // of five nodes; the last two are empty
		want     string // part of the error
	}{
		"slow copies":            {volatile, 5 * time.Second, 3, ""},
		"volatile and too slow":  {volatile, time.Hour, 3, "lose their data"},
		"durable and too slow":   {durable, time.Hour, 3, "are offline until"},
		"whole volatile cluster": {volatile, time.Hour, 5, ""},
		"whole durable cluster":  {durable, time.Hour, 5, ""},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				var copyTime atomic.Int64
				c := newOwnerCluster(t, 5, slowCopies(&copyTime), withStorage(test.storage, 3))
				emptyNodes(t, c.Node(4).Admin(), 3, 4)
				copyTime.Store(int64(test.copyTime))
				began := time.Now()
				err := shutDownNodes(t, c.Cluster, test.stopping, 3*time.Millisecond)
				took := time.Since(began)
				switch {
				case test.want != "":
					if !errors.Is(err, clusterkit.ErrShutdownIncomplete) || !strings.Contains(err.Error(), test.want) {
						t.Errorf("got %v, want ErrShutdownIncomplete with %q", err, test.want)
					}
				case err != nil:
					t.Error(err)
				case test.stopping < c.Len():
					for _, p := range c.Node(4).Snapshot().Partitions {
						if p.Primary != nodeID(3) && p.Primary != nodeID(4) {
							t.Errorf("got %+v, want it on a remaining node", p)
						}
					}
				case took > 3*time.Second:
					t.Errorf("stopping all nodes took %v", took)
				}
			})
		})
	}
}

func declareRoute(ck *clusterkit.ClusterKit) {
	workload.Route(ck, "work", queryKey, http.NotFoundHandler())
}

func TestStateless_PartitionsOutliveTheirOnlyNode(t *testing.T) {
	for name, remove := range map[string]func(ownerCluster) error{
		"stop":              func(c ownerCluster) error { return c.Node(2).Stop() },
		"kill":              func(c ownerCluster) error { c.Kill(2); return nil },
		"network partition": func(c ownerCluster) error { c.Partition(2); return nil },
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newOwnerCluster(t, 3, declareRoute, withStorage(noStorage, 1))
				key := c.keyOn(2)
				before := c.partitionOf(key)
				if err := remove(c); err != nil {
					t.Fatal(err)
				}
				time.Sleep(10 * time.Second)
				checkServedWithoutLoss(t, c.Node(0))
				after := c.partitionOf(key)
				if !slices.Contains([]string{nodeID(0), nodeID(1)}, after.Primary) || after.Epoch <= before.Epoch {
					t.Errorf("got %+v, want another primary and an epoch above %d", after, before.Epoch)
				}
			})
		})
	}
}

// Each node stops when the previous one has exited. The last ones have no quorum, so no node can take over from them.
func TestShutdown_WholeClusterStopsInTurn(t *testing.T) {
	for _, size := range []int{3, 4, 5, 7} {
		t.Run(fmt.Sprint(size, " nodes"), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := clustertest.NewCluster(t, size, func(ck *clusterkit.ClusterKit) *replica.Table[int] {
					return replica.New[int](ck, "sessions", replica.Options{})
				})
				time.Sleep(15 * time.Second) // All nodes get their votes.
				for i := range size {
					began := time.Now()
					err := c.Node(i).Shutdown(t.Context())
					if elapsed := time.Since(began); err != nil || elapsed > time.Second {
						t.Errorf("%s returned %v after %v, want nil within a second", nodeID(i), err, elapsed)
					}
				}
			})
		})
	}
}

// The first nodes begin copies that would take an hour. The signals for the other nodes make those copies pointless.
func TestShutdown_WholeClusterStopsWithStaggeredSignals(t *testing.T) {
	const size = 5
	for _, stagger := range []time.Duration{30, 150, 200, 300, 400, 700, 2000} {
		stagger *= time.Millisecond
		t.Run(stagger.String(), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				var copyTime atomic.Int64
				c := newOwnerCluster(t, size, slowCopies(&copyTime), withStorage(durable, 3))
				time.Sleep(15 * time.Second) // All nodes get their votes.
				copyTime.Store(int64(time.Hour))
				began := time.Now()
				err := shutDownNodes(t, c.Cluster, size, stagger)
				if took := time.Since(began) - (size-1)*stagger; err != nil || took > 3*time.Second {
					t.Errorf("got %v, %v after the last signal; want nil within 3 s", err, took)
				}
			})
		})
	}
}

// The last two nodes cannot commit that they are stopping, so each first takes the other for a node that remains.
func TestShutdown_LastVolatileNodesReportALossOnlyIfOneRemains(t *testing.T) {
	for name, stopping := range map[string][]int{"both stop": {3, 4}, "one remains": {3}} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newOwnerCluster(t, 5, slowCopies(new(atomic.Int64)), withStorage(volatile, 1))
				time.Sleep(15 * time.Second) // All nodes get their votes.
				if err := shutDownNodes(t, c.Cluster, 3, time.Second); err != nil {
					t.Fatal(err)
				}
				var stops sync.WaitGroup
				for _, i := range stopping {
					stops.Go(func() {
						err := c.Node(i).Shutdown(t.Context())
						oneRemains := len(stopping) == 1
						if errors.Is(err, clusterkit.ErrShutdownIncomplete) != oneRemains {
							t.Errorf("%s returned %v", nodeID(i), err)
						}
					})
				}
				stops.Wait()
			})
		})
	}
}

// No commit records the crashes that cost the quorum, so the topology still lists those nodes and their replicas.
func TestShutdown_KnowsWhichNodesHaveCrashed(t *testing.T) {
	for name, test := range map[string]struct {
		storage  clusterkit.Storage
		stopping []int  // after the nodes 0, 1 and 2 have crashed
		want     string // part of the error
	}{
		"durable, all stop":     {durable, []int{3, 4}, ""},
		"volatile, all stop":    {volatile, []int{3, 4}, ""},
		"volatile, one remains": {volatile, []int{3}, "lose their data"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newOwnerCluster(t, 5, slowCopies(new(atomic.Int64)), withStorage(test.storage, 3))
				time.Sleep(15 * time.Second) // All nodes get their votes.
				c.Kill(0, 1, 2)
				time.Sleep(time.Minute)

				began := time.Now()
				errs := make([]error, len(test.stopping))
				var stops sync.WaitGroup
				for n, i := range test.stopping {
					stops.Go(func() { errs[n] = c.Node(i).Shutdown(t.Context()) })
				}
				stops.Wait()

				err, took := errors.Join(errs...), time.Since(began)
				isRight := (err == nil) == (test.want == "") && strings.Contains(fmt.Sprint(err), test.want)
				if !isRight || took > 2*time.Second {
					t.Errorf("got %v after %v, want the error %q within 2 s", err, took, test.want)
				}
			})
		})
	}
}

func TestStateless_NewNodeIsReadyWithoutASecondReplica(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 4, declareRoute, withStorage(noStorage, 2))
		time.Sleep(61 * time.Second)
		c.Kill(3)
		c.Restart(4)
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second) // Healing begins only after a minute.
		defer cancel()
		if err := c.Node(4).WaitReady(ctx); err != nil {
			t.Error(err)
		}
	})
}
