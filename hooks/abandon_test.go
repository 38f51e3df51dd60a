package hooks_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// TestAbandon_DeliversRoleOut checks that the dispatcher delivers and retries a transition to RoleOut
// like any other transition, and that a reset or a restart begins a new copy.
func TestAbandon_DeliversRoleOut(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 1, "a", "b")
		cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"a", "b"}})
		var calls callRecorder
		d := hooks.New(cluster.config("b", 1))
		hook := func(_ context.Context, tr hooks.Transition) error {
			calls.add(tr)
			if tr.After == topology.RoleLearner || tr.Attempt == 1 {
				return errors.New("disk full")
			}
			return nil
		}
		d.OnTransition(hook)
		stop := startDispatcher(t, d)
		advance(time.Minute)
		cluster.commit(fsm.ResetReplica{Partition: 0, Node: "b"})
		advance(time.Minute)
		stop()
		cluster.register("b", secondIncarnation)
		d = hooks.New(cluster.config("b", secondIncarnation))
		d.OnTransition(hook)
		defer startDispatcher(t, d)()
		advance(time.Millisecond)
		expectEqual(t, "calls", calls.summaries(), []string{
			"0 none→learner #1", "0 none→learner #2", "0 none→learner #3", "0 none→learner #4",
			"0 learner→out #1", "0 learner→out #2", "0 out→learner #5", "0 learner→out #1", "0 learner→out #2",
			"0 →learner #1 resumed",
		})
	})
}

// TestAbandon_PausesCopyWhileOffline checks that no hook overwrites a learner, which may be the last copy,
// while the partition has no primary.
func TestAbandon_PausesCopyWhileOffline(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 1, "a", "b")
		cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"a", "b"}})
		d := hooks.New(cluster.config("b", 1))
		var calls atomic.Int64
		d.OnTransition(func(_ context.Context, tr hooks.Transition) error {
			calls.Add(1)
			return errors.New("connection refused")
		})
		defer startDispatcher(t, d)()
		state := func() topology.ReplicaState { return cluster.Topology().Partitions[0].Replica("b").State }
		advance(100 * time.Millisecond)
		cluster.commit(fsm.FailNode{Node: "a", UUID: "u-a", Incarnation: 1, Reason: topology.DownCrash})
		before := calls.Load()
		advance(time.Hour)
		if n := calls.Load() - before; state() != topology.ReplicaLearner || n > 0 {
			t.Fatalf("state = %s after %d calls without a primary, want learner after none", state(), n)
		}
		cluster.register("a", secondIncarnation)
		advance(100 * time.Millisecond)
		if state() != topology.ReplicaLearner {
			t.Errorf("state = %s just after the source returned, want learner", state())
		}
		advance(2 * time.Minute)
		if state() != topology.ReplicaOut || d.Stats().Abandoned != 1 {
			t.Errorf("state = %s, stats = %+v; want out and 1 abandoned copy", state(), d.Stats())
		}
	})
}

func TestAbandon_SlowCopyGetsAllAttempts(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 1, "a", "b")
		cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"a", "b"}})
		d := hooks.New(cluster.config("b", 1))
		var calls atomic.Int64
		d.OnTransition(func(_ context.Context, tr hooks.Transition) error {
			if tr.After == topology.RoleLearner {
				calls.Add(1)
				time.Sleep(time.Hour)
			}
			return errors.New("connection lost at the end of the copy")
		})
		defer startDispatcher(t, d)()
		advance(3*time.Hour + 30*time.Minute)
		if cluster.replicaStates()[topology.ReplicaOut] != 0 {
			t.Errorf("the copy was abandoned after %d calls, want 4", calls.Load())
		}
		advance(2 * time.Hour)
		if cluster.replicaStates()[topology.ReplicaOut] != 1 || calls.Load() != 4 {
			t.Errorf("states = %v after %d calls, want 1 out after 4", cluster.replicaStates(), calls.Load())
		}
	})
}

// TestAbandon_AppliesOnlyToCopies checks that other roles are retried indefinitely, because no other
// node can do their work.
func TestAbandon_AppliesOnlyToCopies(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 1, "a", "b")
		cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"a", "b"}})
		cluster.commit(fsm.Ack{
			Partition: 0, Node: "b", Incarnation: 1, Session: cluster.Topology().Partitions[0].Replica("b").Session,
			Step: fsm.AckCopied,
		})
		d := hooks.New(cluster.config("a", 1))
		var fixed atomic.Bool
		var last atomic.Value
		d.OnTransition(func(_ context.Context, tr hooks.Transition) error {
			last.Store(tr.After)
			if fixed.Load() {
				return nil
			}
			return errors.New("hook failure")
		})
		defer startDispatcher(t, d)()
		advance(time.Hour)
		cluster.commit(fsm.MoveStart{
			Partition: 0, Version: cluster.Topology().Partitions[0].Version, From: "a", To: "b", RoleOnly: true,
			Reason: topology.ReasonManual,
		})
		advance(time.Hour)
		if s := d.Stats(); last.Load() != topology.RoleRevoked || s.Abandoned != 0 || s.Oldest != 7200 ||
			s.Retries < 500 || s.Waiting != 1 {
			t.Errorf("last role = %v, stats = %+v; want the role revoked still retrying after 2h", last.Load(), s)
		}
		fixed.Store(true)
		advance(time.Minute)
		if s := d.Stats(); cluster.Topology().Partitions[0].Primary != "b" || s.Oldest != 0 || s.Waiting != 0 {
			t.Errorf("stats = %+v, want b as primary and nothing pending", s)
		}
	})
}

// TestDispatcher_BackoffReleasesSlot checks that partitions that wait to retry do not block the
// others, even with a single worker slot.
func TestDispatcher_BackoffReleasesSlot(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		const partitions = 50
		cluster := newFakeCluster(t, partitions, "a", "b")
		for i := range partitions {
			cluster.commit(fsm.Place{Partition: i, Replicas: []string{"a", "b"}})
		}
		config := cluster.config("b", 1)
		config.Parallel = 1
		d := hooks.New(config)
		d.OnTransition(func(_ context.Context, tr hooks.Transition) error {
			if tr.Partition%10 != 0 && tr.After == topology.RoleLearner {
				panic("a bug")
			}
			return nil
		})
		defer startDispatcher(t, d)()
		advance(10 * time.Second)
		if got := cluster.replicaStates()[topology.ReplicaInSync]; got != partitions/10 {
			t.Errorf("%d in-sync, want %d", got, partitions/10)
		}
		advance(5 * time.Minute)
		got := cluster.replicaStates()[topology.ReplicaOut]
		if got != partitions*9/10 || d.Stats().Abandoned != partitions*9/10 {
			t.Errorf("%d replicas are out, stats = %+v; want every failing copy abandoned", got, d.Stats())
		}
		if got := cluster.problemAfterRetry(1); got != "hooks: panic: a bug" {
			t.Errorf("Problem = %q, want the first line of the panic", got)
		}
	})
}

// problemAfterRetry acts like a planner that gives up on node b's replica, and later retries its copy.
func (cluster *fakeCluster) problemAfterRetry(partition int) string {
	replica := func() *topology.Replica { return cluster.Topology().Partitions[partition].Replica("b") }
	cluster.commit(fsm.Ack{
		Partition: partition, Node: "b", Incarnation: 1, Session: replica().Session, Step: fsm.AckFailed,
	})
	cluster.commit(fsm.ResetReplica{Partition: partition, Node: "b"})
	advance(time.Second)
	return replica().Problem
}

// replicaStates counts node b's replicas by state.
func (cluster *fakeCluster) replicaStates() map[topology.ReplicaState]int {
	out := make(map[topology.ReplicaState]int)
	for _, p := range cluster.Topology().Partitions {
		out[p.Replica("b").State]++
	}
	return out
}

func TestAbandon_ListsTheCopyUntilItSucceeds(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 1, "a", "b")
		cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"a", "b"}})
		d := hooks.New(cluster.config("b", 1))
		d.OnTransition(func(_ context.Context, tr hooks.Transition) error {
			if tr.After == topology.RoleLearner && tr.Attempt <= 4 {
				return errors.New("disk full")
			}
			time.Sleep(2 * time.Second)
			return nil
		})
		defer startDispatcher(t, d)()
		advance(time.Minute)
		want := fsm.UnfinishedHook{Partition: "partition-0", Role: "learner", Attempts: 4, Failed: true, Seconds: 60}
		if got := d.Stats().Unfinished; len(got) != 1 || got[0] != want {
			t.Errorf("while the replica is out: got %+v, want %+v", got, want)
		}
		cluster.commit(fsm.ResetReplica{Partition: 0, Node: "b"})
		advance(time.Second)
		want.Attempts, want.Running, want.Seconds = 5, true, 61
		if got := d.Stats().Unfinished; len(got) != 1 || got[0] != want {
			t.Errorf("in its next turn: got %+v, want %+v", got, want)
		}
		advance(time.Minute)
		if got := d.Stats().Unfinished; len(got) > 0 {
			t.Errorf("got %+v after the copy has succeeded", got)
		}
	})
}
