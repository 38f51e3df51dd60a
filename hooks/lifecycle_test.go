package hooks_test

import (
	"context"
	"fmt"
	"log/slog"
	"reflect"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// describeEvents formats the events of membership, rebalances and health. A departure ends with "P of N", where the
// node held N partitions and was the primary of P.
func describeEvents(events []public.Event) []string {
	var out []string
	for _, e := range events {
		switch e.Kind {
		case public.EventNodeJoin:
			out = append(out, "join "+e.Node.ID)
		case public.EventNodeRejoin:
			out = append(out, fmt.Sprintf("rejoin %s after %v, %d partitions",
				e.Node.ID, e.Duration, len(e.Partitions)))
		case public.EventNodeLeave:
			failovers := 0
			for _, other := range events {
				if other.Kind == public.EventPrimaryChange && other.From == e.Node.ID {
					failovers++
				}
			}
			out = append(out, fmt.Sprintf("leave %s, %s, %d of %d",
				e.Node.ID, e.Reason, failovers, len(e.Partitions)))
		case public.EventRebalanceStart:
			out = append(out, "start "+string(e.Rebalance.Trigger))
		case public.EventRebalanceComplete:
			out = append(out, fmt.Sprintf("complete %s, %d moves, %d copies, %d aborted, %v",
				e.Rebalance.Trigger, e.Rebalance.Moves, e.Rebalance.Copies, e.Rebalance.Aborted, e.Duration))
		case public.EventHealthChange:
			out = append(out, strings.TrimPrefix(e.Action, "went from "))
		}
	}
	return out
}

// on registers a listener for one kind of event.
func on(l *hooks.Lifecycle, kind public.EventKind, listener func(public.Event)) {
	l.OnEvent(func(e public.Event) {
		if e.Kind == kind {
			listener(e)
		}
	})
}

func TestEvents_ClusterHistory(t *testing.T) {
	t.Parallel()
	topo := &topology.Topology{}
	index := uint64(0)
	node := func(id string, incarnation uint64) fsm.RegisterNode {
		return fsm.RegisterNode{Node: topology.Node{ID: id, UUID: "u-" + id, Incarnation: incarnation}}
	}
	commit := func(cmds ...fsm.Command) *topology.Topology {
		index++
		topo, _ = fsm.Apply(topo, index, fsm.Entry{At: int64(index) * 1000, Commands: cmds})
		return topo
	}
	copied := func(p int, id string) fsm.Ack {
		n := topo.Node(id)
		return fsm.Ack{
			Partition: p, Node: id, Incarnation: n.Incarnation, Session: topo.Partitions[p].Replica(id).Session,
			Step: fsm.AckCopied,
		}
	}
	empty := topo
	bootstrapped := commit(fsm.Bootstrap{
		ClusterID: "c", Config: topology.Config{ClusterName: "c", PartitionCount: 1, ReplicationFactor: 2},
		Hash: "xxhash64",
	},
		node("a", 1), node("b", 1), fsm.Place{Partition: 0, Replicas: []string{"a", "b"}})
	inSync := commit(copied(0, "b"))
	joined := commit(node("c", 1))
	down := commit(fsm.FailNode{Node: "a", UUID: "u-a", Incarnation: 1, Reason: topology.DownCrash})
	rejoined := commit(node("a", secondIncarnation))
	moving := commit(fsm.MoveStart{
		Partition: 0, Version: topo.Partitions[0].Version, From: "a", To: "c", Reason: topology.ReasonBalance,
	})
	commit(copied(0, "c"))
	commit(fsm.MoveSettle{Partition: 0, Session: moving.Partitions[0].Move.Session})
	rebalanced := commit(fsm.EndRebalance{Session: topo.Rebalance.Session})
	commit(fsm.FailNode{Node: "a", UUID: "u-a", Incarnation: secondIncarnation, Reason: topology.DownStopped})
	removed := commit(fsm.RemoveNode{Node: "a"})
	for _, tc := range []struct {
		name          string
		before, after *topology.Topology
		want          []string
	}{
		{"no previous topology", nil, inSync, nil},
		{"bootstrap", empty, bootstrapped, nil},
		{"a copy", bootstrapped, inSync, []string{"degraded to healthy"}},
		{"a join", inSync, joined, []string{"join c"}},
		{"a crash", joined, down, []string{"leave a, crash, 1 of 1", "healthy to degraded"}},
		{"a return", down, rejoined, []string{"rejoin a after 1s, 1 partitions"}},
		{"an unobserved restart", joined, rejoined, []string{"rejoin a after 0s, 1 partitions",
			"healthy to degraded"}},
		{"a rebalance begins", rejoined, moving, []string{"start balance"}},
		{"a rebalance completes", moving, rebalanced, []string{"complete balance, 1 moves, 1 copies, 0 aborted, 3s",
			"degraded to healthy"}},
		{
			"a whole rebalance between two topologies", rejoined, rebalanced,
			[]string{"start balance", "complete balance, 1 moves, 1 copies, 0 aborted, 3s", "degraded to healthy"},
		},
		{"a removal", rebalanced, removed, []string{"leave a, removed, 0 of 0"}},
		{"no change", rebalanced, rebalanced, nil},
	} {
		if got := describeEvents(hooks.Events(tc.before, tc.after)); !reflect.DeepEqual(got, tc.want) {
			t.Errorf("%s: %q, want %q", tc.name, got, tc.want)
		}
	}
}

// nodeA identifies the first incarnation of node a.
var nodeA = topology.Node{ID: "a", UUID: "u-a", Incarnation: 1}

// TestLifecycle_MergesEventsForSlowListener checks that listeners receive events in order although
// another listener blocks and panics, and that the changes made while it blocks are merged.
func TestLifecycle_MergesEventsForSlowListener(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 1, "a")
		lifecycle := hooks.NewLifecycle(cluster, slog.New(slog.DiscardHandler))
		var mu sync.Mutex
		var got []string
		block := make(chan struct{})
		on(lifecycle, public.EventNodeJoin, func(e public.Event) {
			if e.Node.ID == "b" {
				<-block
				panic("a bug in the application")
			}
		})
		on(lifecycle, public.EventNodeJoin, func(e public.Event) {
			mu.Lock()
			got = append(got, "join "+e.Node.ID)
			mu.Unlock()
		})
		on(lifecycle, public.EventNodeLeave, func(e public.Event) {
			mu.Lock()
			got = append(got, "leave "+e.Node.ID)
			mu.Unlock()
		})
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { _ = lifecycle.Run(ctx, nodeA) })
		advance(time.Second)
		cluster.register("b", 1)
		advance(time.Second)
		cluster.register("c", 1)
		cluster.commit(fsm.FailNode{Node: "c", UUID: "u-c", Incarnation: 1, Reason: topology.DownCrash})
		cluster.register("c", secondIncarnation)
		cluster.register("d", 1)
		close(block)
		advance(time.Second)
		cancel()
		running.Wait()
		if want := []string{"join b", "join c", "join d"}; !reflect.DeepEqual(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

// TestLifecycle_SkipsEventsBeforeRegistration checks that a restarted node does not report what
// happened while it was down, including its own failure.
func TestLifecycle_SkipsEventsBeforeRegistration(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 1, "a", "b")
		lifecycle := hooks.NewLifecycle(cluster, slog.New(slog.DiscardHandler))
		var got []string
		on(lifecycle, public.EventNodeJoin, func(e public.Event) { got = append(got, "join "+e.Node.ID) })
		on(lifecycle, public.EventNodeRejoin, func(e public.Event) { got = append(got, "rejoin "+e.Node.ID) })
		on(lifecycle, public.EventNodeLeave, func(e public.Event) { got = append(got, "leave "+e.Node.ID) })
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		restarted := topology.Node{ID: "a", UUID: "u-a", Incarnation: secondIncarnation}
		running.Go(func() { _ = lifecycle.Run(ctx, restarted) })
		for _, c := range []fsm.Command{
			fsm.FailNode{Node: "a", UUID: "u-a", Incarnation: 1, Reason: topology.DownCrash},
			fsm.FailNode{Node: "b", UUID: "u-b", Incarnation: 1, Reason: topology.DownCrash},
		} {
			advance(time.Second)
			cluster.commit(c)
		}
		advance(time.Second)
		cluster.register("c", 1)
		advance(time.Second)
		cluster.register("a", secondIncarnation)
		advance(time.Second)
		cluster.register("b", secondIncarnation)
		advance(time.Second)
		cluster.commit(fsm.FailNode{
			Node: "a", UUID: "u-a", Incarnation: secondIncarnation, Reason: topology.DownSilence,
		})
		advance(time.Second)
		cluster.register("a", secondIncarnation) // the same incarnation returns, as after a network partition
		advance(time.Second)
		cancel()
		running.Wait()
		if want := []string{"rejoin b", "leave a", "rejoin a"}; !reflect.DeepEqual(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

// TestLifecycle_IsolatesFaultyListeners checks that a listener that panics or calls Goexit does not
// affect the others, and that one that blocks the shutdown is logged.
func TestLifecycle_IsolatesFaultyListeners(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t, 1, "a")
		var out logBuffer
		lifecycle := hooks.NewLifecycle(cluster, slog.New(slog.NewTextHandler(&out, nil)))
		var lateListenerGot []string
		on(lifecycle, public.EventNodeJoin, func(public.Event) { runtime.Goexit() })
		on(lifecycle, public.EventNodeJoin, func(public.Event) { panic("a bug") })
		on(lifecycle, public.EventNodeJoin, func(e public.Event) {
			if e.Node.ID == "b" {
				on(lifecycle, public.EventNodeJoin, func(e public.Event) {
					lateListenerGot = append(lateListenerGot, e.Node.ID)
				})
			}
		})
		release := make(chan struct{})
		on(lifecycle, public.EventNodeLeave, func(public.Event) { <-release })
		on(lifecycle, public.EventNodeLeave, func(public.Event) { t.Error("a listener ran after Run was canceled") })
		ctx, cancel := context.WithCancel(t.Context())
		returned := make(chan struct{})
		var running sync.WaitGroup
		running.Go(func() { defer close(returned); _ = lifecycle.Run(ctx, nodeA) })
		advance(time.Second)
		cluster.register("b", 1)
		advance(time.Second)
		cluster.register("c", 1)
		advance(time.Second)
		if want := []string{"c"}; !reflect.DeepEqual(lateListenerGot, want) {
			t.Errorf("a listener registered by another listener received %q, want %q", lateListenerGot, want)
		}
		cluster.commit(fsm.FailNode{Node: "c", UUID: "u-c", Incarnation: 1, Reason: topology.DownCrash})
		advance(time.Second)
		cancel()
		advance(hooks.StopTimeout - time.Millisecond)
		select {
		case <-returned:
			t.Error("Run returned before the grace period expired")
		default:
		}
		running.Wait()
		close(release)
		log := out.String()
		for _, want := range []string{
			"runtime.Goexit", "a bug", "node_join", "still running", "node_leave",
		} {
			if !strings.Contains(log, want) {
				t.Errorf("the log does not contain %q: %s", want, log)
			}
		}
	})
}
