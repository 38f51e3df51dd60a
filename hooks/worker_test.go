package hooks_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// TestDispatcher_DeliversRoleNoneForCopyAbortedWhileDown checks that a node that crashed during a copy
// receives the role none after its restart, so that it can delete the partial data.
func TestDispatcher_DeliversRoleNoneForCopyAbortedWhileDown(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 1, "a", "b")
		cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"a"}})
		cluster.commit(fsm.MoveStart{
			Partition: 0, Version: cluster.Topology().Partitions[0].Version, From: "a", To: "b",
			Reason: topology.ReasonBalance,
		})
		d := hooks.New(cluster.config("b", 1))
		d.OnTransition(func(ctx context.Context, _ hooks.Transition) error { <-ctx.Done(); return ctx.Err() })
		stop := startDispatcher(t, d)
		advance(time.Second)
		stop()
		cluster.commit(fsm.FailNode{Node: "b", UUID: "u-b", Incarnation: 1, Reason: topology.DownCrash})
		if cluster.Topology().Partitions[0].Replica("b") != nil {
			t.Fatal("the move was not aborted when its target failed")
		}
		cluster.commit(fsm.Configure{Settings: topology.Settings{ReplicationFactor: 1}})
		cluster.register("b", secondIncarnation)
		cluster.commit(fsm.MoveSettle{Partition: 0, Session: cluster.Topology().Partitions[0].Move.Session})

		calls := recordTransitions(t, cluster, "b", secondIncarnation)
		advance(time.Second)
		expectEqual(t, "calls", calls.summaries(), []string{"0 →none #1 resumed"})
	})
}

// TestDispatcher_AbandonsFailingCopy checks that a copy that keeps failing takes the replica out,
// and reports the hook's error text. Other partitions must be unaffected, and a reset must
// restart the copy.
func TestDispatcher_AbandonsFailingCopy(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 2, "a", "b")
		for i := range 2 {
			cluster.commit(fsm.Place{Partition: i, Replicas: []string{"a", "b"}})
		}
		config := cluster.config("b", 1)
		config.Parallel = 1
		d := hooks.New(config)
		var calls atomic.Int64
		d.OnTransition(func(_ context.Context, tr hooks.Transition) error {
			if tr.Partition == 1 || tr.After != topology.RoleLearner {
				return nil
			}
			calls.Add(1)
			return errors.New("disk \x1b[31mfull\nsecond line" + strings.Repeat("é", 300))
		})
		defer startDispatcher(t, d)()
		advance(5 * time.Second)
		if r := cluster.Topology().Partitions[1].Replica("b"); r.State != topology.ReplicaInSync {
			t.Errorf("the other partition's replica is %v, want in-sync", r.State)
		}
		if r := cluster.Topology().Partitions[0].Replica("b"); r.State != topology.ReplicaOut || r.CopyFailed() {
			t.Fatalf("replica = %+v, want it out, and the planner still to count on it", r)
		}
		if n := d.Stats().Abandoned; n != 1 || calls.Load() != 4 {
			t.Errorf("abandoned %d copies after %d calls, want 1 after 4", n, calls.Load())
		}
		before := calls.Load()
		advance(time.Hour)
		if calls.Load() != before {
			t.Error("the hook was called for an abandoned copy")
		}
		if got := cluster.problemAfterRetry(0); got != `disk \x1b[31mfull` || calls.Load() != before+1 {
			t.Errorf("Problem = %q after %d more calls, want the sanitized text after one", got, calls.Load()-before)
		}
	})
}

// TestDispatcher_LateHookDoesNotRepeatOtherHooks checks that a hook that has succeeded is not called
// again when another hook is registered or retried.
func TestDispatcher_LateHookDoesNotRepeatOtherHooks(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 1, "a", "b")
		cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"a", "b"}})
		var early, late callRecorder
		d := hooks.New(cluster.config("b", 1))
		d.OnTransition(func(_ context.Context, tr hooks.Transition) error { early.add(tr); return nil })
		defer startDispatcher(t, d)()
		advance(time.Second)
		d.OnTransition(func(_ context.Context, tr hooks.Transition) error {
			late.add(tr)
			if tr.Attempt == 1 {
				return errors.New("not yet")
			}
			return nil
		})
		advance(time.Second)
		expectEqual(t, "the early hook", early.summaries(), []string{"0 none→learner #1", "0 learner→replica #1"})
		expectEqual(t, "the late hook", late.summaries(),
			[]string{"0 replica→replica #1 resumed", "0 replica→replica #2 resumed"})
		if s := d.Stats(); s.Calls != 4 || s.Failures != 1 || s.Retries != 1 || s.Waiting != 0 || s.Oldest != 0 {
			t.Errorf("stats = %+v, want 4 calls, 1 failure, 1 retry and nothing pending", s)
		}
	})
}

func TestDispatcher_AcksAfterBothHookKindsSucceed(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 1, "a", "b")
		cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"a", "b"}})
		inSync := func() bool { return cluster.Topology().Partitions[0].Replica("b").State == topology.ReplicaInSync }
		d := hooks.New(cluster.config("b", 1))
		var calls []string // needs no lock, because calls for one partition are serialized
		d.OnTransition(func(_ context.Context, tr hooks.Transition) error {
			calls = append(calls, "transition "+string(tr.After))
			return nil
		})
		d.OnPartitionChange(func(_ string, from, to *public.Node) {
			if inSync() {
				t.Error("acknowledged before the copy")
			}
			from.ID = "modified" // must not affect the topology
			calls = append(calls, "change "+to.ID)
			if len(calls) == 2 {
				panic("disk full")
			}
		})
		defer startDispatcher(t, d)()
		advance(time.Minute)
		expectEqual(t, "calls", calls, []string{"transition learner", "change b", "change b", "transition replica"})
		if !inSync() || cluster.Topology().Node("a") == nil {
			t.Errorf("b is %s, want in-sync with node a unchanged", cluster.Topology().Partitions[0].Replica("b").State)
		}
	})
}

func TestDispatcher_FailedNodeSendsNoAck(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 1, "a", "b")
		cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"a", "b"}})
		cluster.acksToReject = 3
		recordTransitions(t, cluster, "b", 1)
		advance(time.Millisecond)
		b := cluster.Topology().Node("b")
		cluster.commit(fsm.FailNode{Node: b.ID, UUID: b.UUID, Incarnation: 1, Reason: topology.DownCrash})
		advance(20 * time.Second)
		if len(cluster.acks) > 0 {
			t.Errorf("the node has sent %d acknowledgements while it was down", len(cluster.acks))
		}
	})
}

func TestDispatcher_RetriesAckWithoutCallingHook(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 1, "a", "b")
		cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"a", "b"}})
		cluster.acksToReject = 5
		calls := recordTransitions(t, cluster, "b", 1)
		advance(20 * time.Second)
		expectEqual(t, "calls", calls.summaries(), []string{"0 none→learner #1", "0 learner→replica #1"})
		if len(cluster.acks) != 1 {
			t.Errorf("%d acknowledgements were accepted, want 1", len(cluster.acks))
		}
	})
}

// TestDispatcher_RevokedPrimaryAcksAfterDraining checks that a revoked primary becomes primary again
// if the move is aborted, and hands over once its hook succeeds.
func TestDispatcher_RevokedPrimaryAcksAfterDraining(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 1, "a", "b")
		cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"a", "b"}})
		cluster.commit(fsm.Ack{
			Partition: 0, Node: "b", Incarnation: 1, Session: cluster.Topology().Partitions[0].Replica("b").Session,
			Step: fsm.AckCopied,
		})
		startRoleMove := func() {
			cluster.commit(fsm.MoveStart{
				Partition: 0, Version: cluster.Topology().Partitions[0].Version, From: "a", To: "b", RoleOnly: true,
				Reason: topology.ReasonBalance,
			})
		}
		var calls callRecorder
		var stuck atomic.Bool
		stuck.Store(true)
		d := hooks.New(cluster.config("a", 1))
		d.OnTransition(func(ctx context.Context, tr hooks.Transition) error {
			calls.add(tr)
			if tr.After == topology.RoleRevoked && stuck.Load() {
				<-ctx.Done()
				return ctx.Err()
			}
			return nil
		})
		defer startDispatcher(t, d)()
		advance(time.Second)
		startRoleMove()
		advance(time.Second)
		cluster.commit(fsm.MoveAbort{Partition: 0, Session: cluster.Topology().Partitions[0].Move.Session})
		advance(time.Second)
		stuck.Store(false)
		startRoleMove()
		advance(time.Second)
		expectEqual(t, "calls", calls.summaries(), []string{
			"0 none→primary #1", "0 primary→revoked #1", "0 revoked→primary #1", "0 primary→revoked #1",
			"0 revoked→replica #1",
		})
		if p := cluster.Topology().Partitions[0]; p.Primary != "b" {
			t.Errorf("primary = %s, want b", p.Primary)
		}
	})
}

func TestDispatcher_RetriesHookThatCallsGoexit(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 1, "a")
		cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"a"}})
		config := cluster.config("a", 1)
		config.Parallel = 1
		var calls callRecorder
		d := hooks.New(config)
		d.OnTransition(func(_ context.Context, tr hooks.Transition) error {
			calls.add(tr)
			if tr.Attempt == 1 {
				runtime.Goexit()
			}
			return nil
		})
		defer startDispatcher(t, d)()
		advance(time.Second)
		expectEqual(t, "calls", calls.summaries(), []string{"0 none→primary #1", "0 none→primary #2"})
		if s := d.Stats(); s.Failures != 1 || s.Running != 0 {
			t.Errorf("stats = %+v, want 1 failure and no running hook", s)
		}
	})
}

// TestDispatcher_RunReturnsDespiteBlockedHook checks that Run waits only StopTimeout for a hook that
// ignores its context, and logs the hook's partition.
func TestDispatcher_RunReturnsDespiteBlockedHook(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 1, "a")
		cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"a"}})
		var out logBuffer
		config := cluster.config("a", 1)
		config.Logger = slog.New(slog.NewTextHandler(&out, nil))
		release := make(chan struct{})
		d := hooks.New(config)
		d.OnTransition(func(context.Context, hooks.Transition) error { <-release; return nil })
		stop := startDispatcher(t, d)
		advance(time.Minute)
		if s := d.Stats(); s.Running != 1 || s.Oldest != 60 {
			t.Errorf("stats = %+v, want 1 running hook that is 60s old", s)
		}
		before := time.Now()
		stop()
		if took := time.Since(before); took != hooks.StopTimeout {
			t.Errorf("Run returned after %v, want %v", took, hooks.StopTimeout)
		}
		close(release)
		if got := out.String(); !strings.Contains(got, "partition-0") {
			t.Errorf("the log does not name the partition: %s", got)
		}
	})
}

// TestDispatcher_RetryGetsCurrentSources checks that a change of sources does not cancel a running
// call, and that the retry receives the new sources.
func TestDispatcher_RetryGetsCurrentSources(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 1, "a", "b", "c", "d")
		cluster.commit(fsm.Place{Partition: 0, Replicas: []string{"a", "c"}})
		p := cluster.Topology().Partitions[0]
		cluster.commit(fsm.Ack{
			Partition: 0, Node: "c", Incarnation: 1, Session: p.Replica("c").Session, Step: fsm.AckCopied,
		})
		cluster.commit(fsm.MoveStart{
			Partition: 0, Version: cluster.Topology().Partitions[0].Version, To: "b", Reason: topology.ReasonHeal,
		})
		var sources []string
		d := hooks.New(cluster.config("b", 1))
		d.OnTransition(func(ctx context.Context, tr hooks.Transition) error {
			var ids []string
			for _, n := range tr.Sources {
				ids = append(ids, n.ID)
			}
			sources = append(sources, fmt.Sprintf("%s #%d: %s", tr.After, tr.Attempt, strings.Join(ids, " ")))
			if len(sources) == 1 {
				time.Sleep(time.Second)
				if ctx.Err() != nil {
					t.Error("the call was canceled although its assignment is unchanged")
				}
				return errors.New("the source is gone")
			}
			return nil
		})
		defer startDispatcher(t, d)()
		advance(500 * time.Millisecond)
		cluster.commit(fsm.FailNode{Node: "c", UUID: "u-c", Incarnation: 1, Reason: topology.DownCrash})
		advance(time.Minute)
		if want := []string{"learner #1: a c", "learner #2: a"}; len(sources) < 2 || !slices.Equal(sources[:2], want) {
			t.Errorf("got %q, want %q", sources, want)
		}
	})
}

// advance moves virtual time forward, and then waits until all other goroutines are blocked.
func advance(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// logBuffer collects log output. It is safe for concurrent use.
type logBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

func TestDispatcher_ListsFailedHooksBeforeRunningOnes(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		const partitions = 12
		cluster := newFakeCluster(t, partitions, "a")
		d := hooks.New(cluster.config("a", 1))
		fixed := make(chan struct{})
		var isFixed atomic.Bool
		d.OnTransition(func(_ context.Context, tr hooks.Transition) error {
			if tr.Partition > 0 && !isFixed.Load() {
				return errors.New("hook failure")
			}
			<-fixed
			return nil
		})
		defer startDispatcher(t, d)()
		place := func(partition int) []fsm.UnfinishedHook {
			cluster.commit(fsm.Place{Partition: partition, Replicas: []string{"a"}})
			advance(time.Second)
			return d.Stats().Unfinished
		}
		place(0)
		running := fsm.UnfinishedHook{Partition: "partition-0", Role: "primary", Attempts: 1, Running: true, Seconds: 2}
		got := place(partitions - 1)
		if len(got) != 2 || !got[0].Failed || got[0].Running || got[0].Attempts < 2 || got[1] != running {
			t.Errorf("got %+v, want a failed hook, and then %+v", got, running)
		}
		for partition := 1; partition < partitions-1; partition++ {
			got = place(partition)
		}
		if len(got) != 10 || got[0].Partition != "partition-11" {
			t.Errorf("got %+v, want the ten oldest failed hooks", got)
		}
		isFixed.Store(true)
		close(fixed)
		advance(time.Minute)
		if got := d.Stats().Unfinished; len(got) > 0 {
			t.Errorf("got %+v after all hooks have succeeded", got)
		}
	})
}
