package systemtest

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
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

// sidecar is a store that outlives its node, and can lose its data while the node runs.
type sidecar struct {
	rows   sync.Map // has the IDs of the partitions whose data is present
	marked atomic.Bool
}

func (s *sidecar) erase() {
	s.marked.Store(false)
	s.rows.Clear()
}

func (s *sidecar) checkMarker(ctx context.Context, ck *clusterkit.ClusterKit) error {
	if s.marked.Load() {
		return nil
	}
	if err := ck.ReportDataLoss(ctx); err != nil {
		return err
	}
	s.marked.Store(true)
	return nil
}

// sidecarCluster has three nodes, whose sidecars have the data of all partitions.
type sidecarCluster struct {
	*clustertest.Cluster[*sidecar]
	t *testing.T
}

// newSidecarCluster calls setup, unless it is nil, before each start of a node.
func newSidecarCluster(
	t *testing.T, setup func(*clusterkit.ClusterKit, *sidecar), options ...clustertest.Option,
) sidecarCluster {
	t.Helper()
	stores := map[string]*sidecar{"node-0": {}, "node-1": {}, "node-2": {}}
	c := clustertest.NewCluster(t, len(stores), func(ck *clusterkit.ClusterKit) *sidecar {
		own := stores[ck.GetMyNodeID()]
		ck.OnPartitionChange(func(id string, from, to *clusterkit.Node) {
			if to.ID != ck.GetMyNodeID() {
				return
			}
			if !stores[from.ID].marked.Load() {
				panic("the source has no marker")
			}
			own.rows.Delete(id)
			if row, ok := stores[from.ID].rows.Load(id); ok {
				own.rows.Store(id, row)
			}
		})
		if setup != nil {
			setup(ck, own)
		}
		if err := own.checkMarker(t.Context(), ck); err != nil {
			t.Fatal(err)
		}
		return own
	}, options...)
	for _, store := range stores {
		for _, p := range c.Node(0).Snapshot().Partitions {
			store.rows.Store(p.ID, true)
		}
	}
	return sidecarCluster{c, t}
}

// lose erases the stores together, and reports them one after another.
func (c sidecarCluster) lose(nodes ...int) {
	c.t.Helper()
	for _, i := range nodes {
		c.App(i).erase()
	}
	for _, i := range nodes {
		if err := c.App(i).checkMarker(c.t.Context(), c.Node(i)); err != nil {
			c.t.Fatal(err)
		}
	}
}

// expect waits for a healthy cluster, and checks the data and the recorded losses of every partition.
func (c sidecarCluster) expect(hasData, hasLoss bool) {
	c.t.Helper()
	c.WaitHealthy()
	for _, i := range c.Running() {
		for _, p := range c.Node(i).Snapshot().Partitions {
			if _, ok := c.App(i).rows.Load(p.ID); ok != hasData || (p.Losses > 0) != hasLoss {
				c.t.Errorf("node-%d, %s: has data: %t, losses: %d", i, p.ID, ok, p.Losses)
			}
		}
	}
}

// promote checks that all partitions wait for an operator, and then promotes a node.
func (c sidecarCluster) promote(nodeID string) {
	c.t.Helper()
	time.Sleep(time.Minute)
	ck := c.Node(0)
	if health := ck.Health(); health.Status != clusterkit.Critical {
		c.t.Errorf("got %+v, want critical health", health)
	}
	for _, p := range ck.Snapshot().Partitions {
		if err := ck.Admin().PromoteReplica(c.t.Context(), nodeID, p.ID); err != nil || p.Primary != "" {
			c.t.Fatalf("%s had the primary %q; promotion: %v", p.ID, p.Primary, err)
		}
	}
}

func (c sidecarCluster) keyOwnedBy(i int) string {
	for k := range 1000 {
		if p, _ := c.Node(i).GetPartition(fmt.Sprint(k)); c.Node(i).IsPrimary(p) {
			return fmt.Sprint(k)
		}
	}
	c.t.Fatalf("node-%d owns no key", i)
	return ""
}

func TestReportDataLoss_CopiesFromTheIntactStore(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newSidecarCluster(t, nil)
		for _, nodes := range [][]int{{0}, {1}, {2}, {0, 1}, {2, 0}} {
			c.lose(nodes...)
			c.expect(true, false)
		}
		var reports sync.WaitGroup
		c.App(1).erase()
		for range 8 {
			reports.Go(func() {
				if err := c.App(1).checkMarker(t.Context(), c.Node(1)); err != nil {
					t.Error(err)
				}
			})
		}
		reports.Wait()
		c.expect(true, false)
	})
}

// Each request of a program may report the loss, until one of them has succeeded.
func TestReportDataLoss_CommitsWhileMoreReportsArrive(t *testing.T) {
	for victim := range 3 { // One of them is the leader.
		bubble.Test(t, func(t *testing.T) {
			const delay = 10 * time.Millisecond
			c := newSidecarCluster(t, nil)
			c.Delay(victim, delay)
			time.Sleep(time.Minute) // The lease adapts to the delay.
			store := c.App(victim)
			store.erase()
			var requests sync.WaitGroup
			for deadline := time.Now().Add(time.Second); !store.marked.Load(); time.Sleep(delay) {
				if time.Now().After(deadline) {
					t.Errorf("no report of node-%d has succeeded within a second", victim)
					break
				}
				requests.Go(func() {
					if err := store.checkMarker(t.Context(), c.Node(victim)); err != nil {
						t.Error(err)
					}
				})
			}
			requests.Wait()
			c.expect(true, false)
		})
	}
}

func TestReportDataLoss_BeforeStartSurvivesACrash(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newSidecarCluster(t, nil)
		c.Kill(0, 1, 2)
		for i := range 2 { // Alone, neither node can commit its report.
			c.App(i).erase()
			c.Restart(i)
			c.Kill(i)
		}
		c.Restart(0, 1)
		time.Sleep(time.Minute)
		c.Restart(2)
		c.expect(true, false)
		c.Restart(0, 1, 2)
		c.expect(true, false)
	})
}

func TestReportDataLoss_FailsTheWriteThatReports(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newSidecarCluster(t, nil)
		key := c.keyOwnedBy(1)
		err := c.Node(1).Write(t.Context(), key, func(ctx context.Context, _ clusterkit.FencingToken) error {
			c.App(1).erase()
			return c.App(1).checkMarker(ctx, c.Node(1))
		})
		if !errors.Is(err, clusterkit.ErrUnknown) || !c.App(1).marked.Load() {
			t.Errorf("got %v, want ErrUnknown after a successful report", err)
		}
		c.expect(true, false)
	})
}

func TestReportDataLoss_StopsServingWithoutAQuorum(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newSidecarCluster(t, nil)
		key := c.keyOwnedBy(1)
		c.Partition(1)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		err := c.Node(1).Read(t.Context(), key, func(*clusterkit.Partition) error {
			if err := c.Node(1).ReportDataLoss(ctx); !errors.Is(err, clusterkit.ErrUnknown) {
				t.Errorf("report: got %v, want ErrUnknown", err)
			}
			c.App(1).rows.Clear()
			return nil
		})
		if !errors.Is(err, clusterkit.ErrNotPrimary) {
			t.Errorf("read: got %v, want ErrNotPrimary", err)
		}
		c.Heal()
		c.expect(true, false)
		c.keyOwnedBy(1)
	})
}

func TestReportDataLoss_LastReplicaWaitsForAnOperator(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newSidecarCluster(t, nil)
		c.Kill(2)
		c.WaitHealthy()
		c.lose(0, 1)
		if problems := fmt.Sprint(c.Node(1).Health().Problems); !strings.Contains(problems, "wait for node-2") {
			t.Errorf("got %s, want the advice to start node-2", problems)
		}
		if err := c.Node(1).Admin().PromoteReplica(t.Context(), "node-1", "partition-0"); err == nil {
			t.Error("an empty store was promoted, although node-2 has data")
		}
		c.Restart(2)
		c.promote("node-2")
		c.expect(true, true)
		c.lose(0, 1, 2)
		c.promote("node-0")
		c.expect(false, true)
	})
}

func TestReportDataLoss_VolatilePartitionStartsEmpty(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newSidecarCluster(t, nil, func(_ int, o *clusterkit.Options) { o.Storage = clusterkit.StorageVolatile })
		c.lose(0, 1)
		c.expect(true, false)
		c.lose(0, 1, 2)
		c.expect(false, true)
	})
}

func TestReportDataLoss_FromOnPosition(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		var once sync.Once
		c := newSidecarCluster(t, func(ck *clusterkit.ClusterKit, own *sidecar) {
			ck.OnPosition(func(int) (uint64, uint64) {
				if ck.GetMyNodeID() != "node-0" {
					return 1, 1
				}
				once.Do(own.erase)
				if err := own.checkMarker(t.Context(), ck); err != nil {
					t.Error(err)
				}
				return 1, 2 // A position from before the loss must not win.
			})
		})
		c.Restart(0, 1, 2)
		c.expect(true, false)
		once.Do(func() { t.Error("OnPosition was not called") })
	})
}

func TestReportDataLoss_NeedsAStore(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 1, func(*clusterkit.ClusterKit) any { return nil })
		if err := c.Node(0).ReportDataLoss(t.Context()); !errors.Is(err, clusterkit.ErrInvalid) {
			t.Errorf("got %v, want ErrInvalid", err)
		}
	})
}

func TestReportDataLoss_RefusesStorageNone(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		report := func(ck *clusterkit.ClusterKit) error { return ck.ReportDataLoss(t.Context()) }
		c := clustertest.NewCluster(t, 1, report, func(_ int, o *clusterkit.Options) {
			o.Storage = clusterkit.StorageNone
		})
		before, after := c.App(0), report(c.Node(0))
		if !errors.Is(before, clusterkit.ErrInvalid) || !errors.Is(after, clusterkit.ErrInvalid) {
			t.Errorf("got %v before Start and %v after it, want ErrInvalid", before, after)
		}
		must(t, c.Node(0).Write(t.Context(), "k", writeNothing))
	})
}

// The node is cut off, so its topology still names it as the primary.
func TestReportDataLoss_StopsRoutes(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		routes := map[string]http.Handler{}
		c := newSidecarCluster(t, func(ck *clusterkit.ClusterKit, _ *sidecar) {
			routes[ck.GetMyNodeID()] = workload.Route(ck, "get", queryKey, http.NotFoundHandler())
		})
		target := "/?key=" + c.keyOwnedBy(1)
		call := func() int {
			response := httptest.NewRecorder()
			request := httptest.NewRequestWithContext(t.Context(), http.MethodGet, target, nil)
			routes["node-1"].ServeHTTP(response, request)
			return response.Code
		}
		c.Partition(1)
		before := call()
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		err := c.Node(1).ReportDataLoss(ctx)
		if after := call(); before != http.StatusNotFound || after != http.StatusServiceUnavailable {
			t.Errorf("got %d before the report (%v) and %d after it, want 404 and 503", before, err, after)
		}
	})
}

func TestReportDataLoss_KeepsTheTables(t *testing.T) {
	t.Parallel()
	for _, storage := range []clusterkit.Storage{clusterkit.StorageDurable, clusterkit.StorageVolatile} {
		bubble.Test(t, func(t *testing.T) {
			tables := map[string]*replica.Table[int]{}
			c := newSidecarCluster(t, func(ck *clusterkit.ClusterKit, _ *sidecar) {
				tables[ck.GetMyNodeID()] = replica.New[int](ck, "numbers", replica.Options{})
			}, func(_ int, o *clusterkit.Options) { o.Storage = storage })
			c.lose(1)
			c.expect(true, false)

			c.App(1).erase()
			c.App(2).erase()
			c.lose(0) // It finds no source, so its tables miss the next writes.
			const keys = 30
			for k := range keys {
				if err := tables["node-1"].Set(t.Context(), fmt.Sprint(k), k); err != nil {
					t.Fatal(err)
				}
			}
			c.lose(1, 2)
			if storage == clusterkit.StorageDurable {
				c.promote("node-0")
			}
			c.expect(false, true)
			for k := range keys {
				if got, err := tables["node-0"].Get(t.Context(), fmt.Sprint(k)); got != k || err != nil {
					t.Errorf("%v: key %d: got %d, %v", storage, k, got, err)
				}
			}
		})
	}
}

func TestReportDataLoss_EndsJobsAndDemotesTheStoreImmediately(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		var jobs, revocations atomic.Int32 // of node-1
		c := newSidecarCluster(t, func(ck *clusterkit.ClusterKit, own *sidecar) {
			isObserved := ck.GetMyNodeID() == "node-1"
			ck.OnTransition(func(ctx context.Context, tr clusterkit.Transition) error {
				if isObserved && tr.After == clusterkit.RoleRevoked {
					revocations.Add(1)
				}
				return own.checkMarker(ctx, ck)
			})
			workload.RunOnPrimary(ck, "job", func(ctx context.Context, _ int, _ clusterkit.FencingToken) error {
				if isObserved {
					jobs.Add(1)
					defer jobs.Add(-1)
				}
				<-ctx.Done()
				return nil
			})
		})
		time.Sleep(time.Minute)
		roles := jobs.Load()
		revocations.Store(0)
		c.Partition(1)
		c.App(1).erase()
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		err := c.Node(1).ReportDataLoss(ctx)
		if err == nil || roles == 0 || jobs.Load() != 0 || revocations.Load() != roles {
			t.Errorf("got %v, %d jobs and %d revocations for %d roles", err, jobs.Load(), revocations.Load(), roles)
		}
		c.Heal() // The hooks report again, and write the marker.
		c.expect(true, false)
	})
}
