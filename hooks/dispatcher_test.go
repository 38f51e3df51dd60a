package hooks_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// fakeCluster implements hooks.Source and hooks.Acker. It applies commands directly to a topology,
// without Raft.
type fakeCluster struct {
	t *testing.T

	mu           sync.Mutex
	current      *topology.Topology
	index        uint64
	subscribers  []chan struct{}
	acksToReject int // number of upcoming acknowledgements that fail
	acks         []fsm.Ack
}

func newFakeCluster(t *testing.T, partitions int, nodes ...string) *fakeCluster {
	cluster := &fakeCluster{t: t, current: &topology.Topology{}}
	cluster.commit(fsm.Bootstrap{
		ClusterID: "c", Config: topology.Config{ClusterName: "c", PartitionCount: partitions, ReplicationFactor: 3},
		Hash: "xxhash64",
	})
	for _, id := range nodes {
		cluster.register(id, 1)
	}
	return cluster
}

// secondIncarnation is an incarnation of a node's second start. The upper 32 bits count the starts.
const secondIncarnation = 2 << 32

func (cluster *fakeCluster) register(id string, incarnation uint64) {
	cluster.commit(fsm.RegisterNode{
		Node: topology.Node{
			ID: id, UUID: "u-" + id, Incarnation: incarnation, IP: id + ":1", RaftAddr: id + ":2",
			GossipAddr: id + ":3",
		},
	})
}

// commit applies a command and notifies the subscribers. It fails the test if the command changes
// nothing.
func (cluster *fakeCluster) commit(cmd fsm.Command) {
	cluster.t.Helper()
	cluster.mu.Lock()
	defer cluster.mu.Unlock()
	cluster.index++
	next, out := fsm.Apply(cluster.current, cluster.index, fsm.Entry{Commands: []fsm.Command{cmd}})
	if !out[0].Changed() {
		cluster.t.Fatalf("%T: %s", cmd, out[0].Reason)
	}
	if err := fsm.Check(next); err != nil {
		cluster.t.Fatal(err)
	}
	// Allocate each version separately, so that the memory tests can track it with a weak pointer.
	version := *next
	cluster.current = &version
	for _, s := range cluster.subscribers {
		select {
		case s <- struct{}{}:
		default:
		}
	}
}

func (cluster *fakeCluster) Topology() *topology.Topology {
	cluster.mu.Lock()
	defer cluster.mu.Unlock()
	return cluster.current
}

func (cluster *fakeCluster) Subscribe() (<-chan struct{}, func()) {
	cluster.mu.Lock()
	defer cluster.mu.Unlock()
	c := make(chan struct{}, 1)
	cluster.subscribers = append(cluster.subscribers, c)
	return c, func() {}
}

func (cluster *fakeCluster) Ack(_ context.Context, a fsm.Ack) error {
	cluster.mu.Lock()
	if cluster.acksToReject > 0 {
		cluster.acksToReject--
		cluster.mu.Unlock()
		return errors.New("no leader")
	}
	cluster.acks = append(cluster.acks, a)
	cluster.index++
	cluster.current, _ = fsm.Apply(cluster.current, cluster.index, fsm.Entry{Commands: []fsm.Command{a}})
	subscribers := cluster.subscribers
	cluster.mu.Unlock()
	for _, s := range subscribers {
		select {
		case s <- struct{}{}:
		default:
		}
	}
	return nil
}

// callRecorder records the transitions that a hook receives.
type callRecorder struct {
	mu  sync.Mutex
	all []hooks.Transition
}

func (r *callRecorder) add(t hooks.Transition) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.all = append(r.all, t)
}

// summaries formats each recorded call as "partition before→after #attempt", with " resumed" appended
// if Resumed is set.
func (r *callRecorder) summaries() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	var out []string
	for _, t := range r.all {
		resumed := ""
		if t.Resumed {
			resumed = " resumed"
		}
		out = append(out, fmt.Sprintf("%d %s→%s #%d%s", t.Partition, t.Before, t.After, t.Attempt, resumed))
	}
	return out
}

func (cluster *fakeCluster) config(id string, incarnation uint64) hooks.Config {
	return hooks.Config{
		NodeID: id, UUID: "u-" + id, Incarnation: incarnation, Source: cluster, Acker: cluster,
		Logger: slog.New(slog.DiscardHandler),
	}
}

// startDispatcher runs d until stop is called or the test finishes.
func startDispatcher(t *testing.T, d *hooks.Dispatcher) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- d.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run: %v", err)
		}
	})
	t.Cleanup(stop)
	return stop
}

// recordTransitions starts a dispatcher for the node, with a hook that records each call and succeeds.
func recordTransitions(t *testing.T, cluster *fakeCluster, node string, incarnation uint64) *callRecorder {
	t.Helper()
	calls := new(callRecorder)
	d := hooks.New(cluster.config(node, incarnation))
	d.OnTransition(func(_ context.Context, tr hooks.Transition) error { calls.add(tr); return nil })
	startDispatcher(t, d)
	return calls
}

func expectEqual(t *testing.T, what string, got, want []string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("%s:\n got %q\nwant %q", what, got, want)
	}
}

func TestDispatcher_LearnerInSyncAfterHookSucceeds(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 1, "a", "b")
		cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"a", "b"}})
		cluster.acksToReject = 2
		var calls callRecorder
		d := hooks.New(cluster.config("b", 1))
		d.OnTransition(func(_ context.Context, tr hooks.Transition) error {
			calls.add(tr)
			switch tr.Attempt {
			case 1:
				if tr.After == topology.RoleLearner {
					return errors.New("cannot copy yet")
				}
			case 2:
				panic("a bug in the hook")
			}
			return nil
		})
		defer startDispatcher(t, d)()
		time.Sleep(time.Minute)
		expectEqual(t, "calls", calls.summaries(), []string{
			"0 none→learner #1", "0 none→learner #2", "0 none→learner #3", "0 learner→replica #1",
		})
		if got := cluster.Topology().Partitions[0].Replica("b").State; got != topology.ReplicaInSync {
			t.Errorf("b is %s, want in-sync", got)
		}
		if s := calls.all[0].Sources; len(s) != 1 || s[0].ID != "a" {
			t.Errorf("sources = %v, want only a", s)
		}
		if s := d.Stats(); s.Failures != 2 || s.Panics != 1 {
			t.Errorf("stats = %+v, want 2 failures and 1 panic", s)
		}
	})
}

func TestDispatcher_AcksWithoutHooks(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 3, "a", "b")
		for i := range 3 {
			cluster.commit(fsm.Place{Partition: i, Replicas: []string{"a", "b"}})
		}
		defer startDispatcher(t, hooks.New(cluster.config("b", 1)))()
		time.Sleep(time.Second)
		for _, p := range cluster.Topology().Partitions {
			if p.InSync() != 2 {
				t.Errorf("%s has %d in-sync replicas, want 2", p.ID, p.InSync())
			}
		}
	})
}

func TestDispatcher_CancelsSupersededCall(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 1, "a", "b", "c")
		cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"a"}})
		p := cluster.Topology().Partitions[0]
		cluster.commit(fsm.MoveStart{
			Partition: 0, Version: p.Version, From: "a", To: "b", Reason: topology.ReasonBalance,
		})
		var calls callRecorder
		running := 0
		d := hooks.New(cluster.config("b", 1))
		d.OnTransition(func(ctx context.Context, tr hooks.Transition) error {
			calls.add(tr)
			running++
			if running > 1 {
				t.Error("two concurrent calls for one partition")
			}
			defer func() { running-- }()
			if tr.After == topology.RoleLearner {
				<-ctx.Done()
				time.Sleep(time.Second) // simulates a hook that reacts slowly to cancellation
				return ctx.Err()
			}
			return nil
		})
		defer startDispatcher(t, d)()
		time.Sleep(time.Second)
		cluster.commit(fsm.MoveAbort{Partition: 0, Session: cluster.Topology().Partitions[0].Move.Session})
		time.Sleep(time.Minute)
		// The copy never succeeded, but the hook must still see the learner role end.
		expectEqual(t, "calls", calls.summaries(), []string{"0 none→learner #1", "0 learner→none #1"})
	})
}

func TestDispatcher_RedeliversAllPartitionsAfterRestart(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 2, "a", "b")
		cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"b", "a"}})
		cluster.commit(fsm.Place{Partition: 1, Replicas: []string{"b", "a"}})
		stop := startDispatcher(t, hooks.New(cluster.config("a", 1)))
		time.Sleep(time.Second)
		stop()
		// While a is down, it loses its replica of partition 1.
		cluster.commit(fsm.FailNode{Node: "a", UUID: "u-a", Incarnation: 1, Reason: topology.DownCrash})
		cluster.commit(fsm.Configure{Settings: topology.Settings{ReplicationFactor: 1}})
		cluster.commit(fsm.MoveStart{
			Partition: 1, Version: cluster.Topology().Partitions[1].Version, From: "a", Reason: topology.ReasonHeal,
		})

		calls := recordTransitions(t, cluster, "a", secondIncarnation)
		time.Sleep(time.Second)
		expectEqual(t, "before this incarnation is registered", calls.summaries(), nil)
		cluster.register("a", secondIncarnation)
		time.Sleep(time.Minute)
		// The node keeps the data of partition 1 until the other nodes have responded.
		cluster.commit(fsm.MoveSettle{Partition: 1, Session: cluster.Topology().Partitions[1].Move.Session})
		time.Sleep(time.Second)
		got := calls.summaries()
		slices.Sort(got)
		expectEqual(t, "calls", got, []string{
			"0 learner→replica #1", "0 →learner #1 resumed", "1 leaving→none #1", "1 →leaving #1 resumed",
		})
	})
}

// TestDispatcher_NoRoleNoneForUnplacedPartition checks that a starting node is not instructed to
// delete a partition that has never been placed. The node could become its primary and accept writes
// at any moment.
func TestDispatcher_NoRoleNoneForUnplacedPartition(t *testing.T) {
	t.Parallel()
	for incarnation, want := range map[uint64]string{
		1<<32 + 7: "0 none→primary #1", secondIncarnation + 7: "0 →primary #1 resumed",
	} {
		bubble.Test(t, func(t *testing.T) {
			cluster := newFakeCluster(t, 1)
			cluster.register("a", incarnation)
			calls := recordTransitions(t, cluster, "a", incarnation)
			time.Sleep(time.Second)
			expectEqual(t, "before placement", calls.summaries(), nil)
			cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"a"}})
			time.Sleep(time.Second)
			expectEqual(t, "calls", calls.summaries(), []string{want})
		})
	}
}

func TestDispatcher_LateHookReceivesCurrentState(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 1, "a", "b")
		cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"a", "b"}})
		d := hooks.New(cluster.config("a", 1))
		defer startDispatcher(t, d)()
		time.Sleep(time.Second)
		var calls callRecorder
		d.OnTransition(func(_ context.Context, tr hooks.Transition) error { calls.add(tr); return nil })
		var mu sync.Mutex
		var notifications []string
		d.OnPartitionChange(func(id string, from, to *public.Node) {
			mu.Lock()
			defer mu.Unlock()
			notifications = append(notifications, id+" "+from.ID+"→"+to.ID)
		})
		time.Sleep(time.Second)
		mu.Lock()
		defer mu.Unlock()
		got := calls.summaries()
		if len(got) == 0 || got[len(got)-1] != "0 primary→primary #1 resumed" {
			t.Errorf("calls = %q, want the last to resume the primary role", got)
		}
		if len(notifications) == 0 || notifications[0] != "partition-0 a→b" {
			t.Errorf("notifications = %q, want the pending copy from a to b first", notifications)
		}
	})
}

func TestChangeFunc_CalledOnEveryNode(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 1, "a", "b", "c")
		cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"a", "b"}})
		notifications := make(map[string][]string)
		var mu sync.Mutex
		for _, id := range []string{"a", "b", "c"} {
			d := hooks.New(cluster.config(id, 1))
			d.OnPartitionChange(func(p string, from, to *public.Node) {
				mu.Lock()
				defer mu.Unlock()
				notifications[id] = append(notifications[id], p+" "+from.ID+"→"+to.ID)
			})
			defer startDispatcher(t, d)()
		}
		time.Sleep(time.Second)
		cluster.commit(fsm.MoveStart{
			Partition: 0, Version: cluster.Topology().Partitions[0].Version, To: "c", Reason: topology.ReasonHeal,
		})
		time.Sleep(time.Minute)
		mu.Lock()
		defer mu.Unlock()
		for _, id := range []string{"a", "b", "c"} {
			if got := notifications[id]; !slices.Contains(got, "partition-0 a→c") {
				t.Errorf("%s received %q, want the copy from a to c", id, got)
			}
		}
	})
}

func TestChangeFunc_WaitsForDownNodeToReturn(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 1, "a", "b")
		cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"a", "b"}})
		cluster.commit(fsm.Ack{
			Partition: 0, Node: "b", Incarnation: 1, Session: cluster.Topology().Partitions[0].Replica("b").Session,
			Step: fsm.AckCopied,
		})
		d := hooks.New(cluster.config("a", 1))
		var notifications []string
		d.OnPartitionChange(func(id string, from, to *public.Node) {
			notifications = append(notifications, fmt.Sprintf("%s %s→%s.%d", id, from.ID, to.ID, to.Incarnation>>32))
		})
		defer startDispatcher(t, d)()
		advance(time.Second)
		cluster.commit(fsm.FailNode{Node: "b", UUID: "u-b", Incarnation: 1, Reason: topology.DownCrash})
		advance(time.Second)
		expectEqual(t, "while b is down", notifications, nil)
		cluster.register("b", secondIncarnation)
		advance(time.Second)
		expectEqual(t, "when b is back", notifications, []string{"partition-0 a→b.2"})
	})
}

// TestDispatcher_LimitsConcurrency checks that at most Config.Parallel hooks run concurrently, and
// that failing partitions do not block the others.
func TestDispatcher_LimitsConcurrency(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		const partitions = 500
		cluster := newFakeCluster(t, partitions, "a", "b")
		for i := range partitions {
			cluster.commit(fsm.Place{Partition: i, Replicas: []string{"a", "b"}})
		}
		var mu sync.Mutex
		running, maxRunning := map[topology.Role]int{}, 0 // Learners and replicas have separate slots.
		config := cluster.config("b", 1)
		config.Parallel = 4
		d := hooks.New(config)
		d.OnTransition(func(ctx context.Context, tr hooks.Transition) error {
			mu.Lock()
			running[tr.After]++
			maxRunning = max(maxRunning, running[tr.After])
			mu.Unlock()
			defer func() { mu.Lock(); running[tr.After]--; mu.Unlock() }()
			if tr.Partition%100 == 7 { // 5 of the 500 partitions
				return errors.New("permanent failure")
			}
			time.Sleep(10 * time.Millisecond)
			return nil
		})
		defer startDispatcher(t, d)()
		time.Sleep(10 * time.Second)
		inSync := 0
		for _, p := range cluster.Topology().Partitions {
			if p.InSync() == 2 {
				inSync++
			}
		}
		mu.Lock()
		defer mu.Unlock()
		if inSync != partitions-5 || maxRunning != 4 {
			t.Errorf("got %d partitions in sync and %d concurrent hooks, want %d and 4",
				inSync, maxRunning, partitions-5)
		}
	})
}
