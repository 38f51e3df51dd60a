package hooks_test

import (
	"context"
	"log/slog"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// churn commits n topology versions that start and abort copies to node b, cycling through the
// partitions. It returns a weak pointer to each version.
func churn(cluster *fakeCluster, partitions, n int) []weak.Pointer[topology.Topology] {
	var out []weak.Pointer[topology.Topology]
	for i := range n / 2 {
		p := cluster.Topology().Partitions[i%partitions]
		cluster.commit(fsm.MoveStart{
			Partition: p.Index, Version: p.Version, From: "a", To: "b", Reason: topology.ReasonBalance,
		})
		out = append(out, weak.Make(cluster.Topology()))
		synctest.Wait() // lets the code under test observe every version
		cluster.commit(fsm.MoveAbort{Partition: p.Index, Session: cluster.Topology().Partitions[p.Index].Move.Session})
		out = append(out, weak.Make(cluster.Topology()))
		synctest.Wait()
	}
	return out
}

// countRetained returns the number of versions that survive a garbage collection.
func countRetained(versions []weak.Pointer[topology.Topology]) int {
	runtime.GC()
	n := 0
	for _, v := range versions {
		if v.Value() != nil {
			n++
		}
	}
	return n
}

// TestDispatcher_MemoryBoundedWithBlockedHooks checks that the dispatcher retains no backlog when
// 10,000 versions are committed while every hook is blocked. Afterwards it must deliver each
// partition's newest assignment.
func TestDispatcher_MemoryBoundedWithBlockedHooks(t *testing.T) {
	t.Parallel()
	const partitions, versions = 8, 10_000
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, partitions, "a", "b", "c")
		for i := range partitions {
			cluster.commit(fsm.Place{Partition: i, Replicas: []string{"a"}})
		}
		config := cluster.config("b", 1)
		config.Parallel = partitions / 2
		d := hooks.New(config)
		var calls callRecorder
		release := make(chan struct{})
		d.OnTransition(func(_ context.Context, tr hooks.Transition) error {
			calls.add(tr)
			<-release // ignores the context
			return nil
		})
		d.OnPartitionChange(func(string, *public.Node, *public.Node) { <-release })
		defer startDispatcher(t, d)()
		advance(time.Second)
		churn(cluster, partitions, 100)
		before := runtime.NumGoroutine()
		committed := churn(cluster, partitions, versions)
		if n := countRetained(committed); n > 2 {
			t.Errorf("%d of %d versions are retained, want at most 2", n, versions)
		}
		// The margin allows for the goroutines of parallel tests.
		if n := runtime.NumGoroutine(); n > before+versions/10 {
			t.Errorf("goroutines grew to %d from %d", n, before)
		}
		if s := d.Stats(); s.Running != partitions/2 || s.Waiting > partitions || len(calls.summaries()) > partitions {
			t.Errorf("stats = %+v after %d calls, want every slot busy and at most one call or waiter per partition",
				s, len(calls.summaries()))
		}
		p := cluster.Topology().Partitions[partitions-1]
		cluster.commit(fsm.MoveStart{
			Partition: p.Index, Version: p.Version, From: "a", To: "b", Reason: topology.ReasonBalance,
		})
		close(release)
		advance(time.Minute)
		last := make(map[int]hooks.Transition)
		for _, tr := range calls.all {
			last[tr.Partition] = tr
		}
		for i, p := range cluster.Topology().Partitions {
			assignment := cluster.Topology().Assignment(cluster.Topology().Node("b"), p)
			if tr, ok := last[i]; (ok || assignment.Role != topology.RoleNone) &&
				(tr.After != assignment.Role || tr.Session != assignment.Session) {
				t.Errorf("%s: last delivered %+v, want %+v", p.ID, tr, assignment)
			}
		}
		if n := len(calls.all); n > 4*partitions {
			t.Errorf("%d calls for %d partitions, want at most 4 each", n, partitions)
		}
	})
}

// TestLifecycle_MemoryBoundedWithBlockedListener checks that a blocked listener causes no backlog, and
// that the skipped versions are merged into one event.
func TestLifecycle_MemoryBoundedWithBlockedListener(t *testing.T) {
	t.Parallel()
	const versions = 10_000
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 1, "a", "b")
		cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"a"}})
		lifecycle := hooks.NewLifecycle(cluster, slog.New(slog.DiscardHandler))
		release := make(chan struct{})
		events := 0
		on(lifecycle, public.EventNodeJoin, func(public.Event) { <-release })
		on(lifecycle, public.EventRebalanceStart, func(public.Event) { events++ })
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { _ = lifecycle.Run(ctx, nodeA) })
		advance(time.Second)
		cluster.register("c", 1) // blocks the NodeJoin listener
		advance(time.Second)
		committed := churn(cluster, 1, versions)
		if n := countRetained(committed); n > 1 {
			t.Errorf("%d of %d versions are retained, want at most 1", n, versions)
		}
		close(release)
		advance(time.Second)
		cancel()
		running.Wait()
		if events != 1 {
			t.Errorf("got %d RebalanceStart events, want 1", events)
		}
	})
}
