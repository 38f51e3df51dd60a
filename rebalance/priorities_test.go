package rebalance

import (
	"fmt"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// startedMoves returns the moves of a plan.
func startedMoves(out Output) (found []fsm.MoveStart) {
	for _, c := range out.Commands {
		if m, ok := c.(fsm.MoveStart); ok {
			found = append(found, m)
		}
	}
	return found
}

// A mass failure is the loss of more than a third of at least four nodes within 30 seconds.
func TestMassFailure_Thresholds(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		nodes, lost int
		apart       time.Duration
		state       topology.MemberState
		want        bool
	}{
		{3, 1, 0, topology.MemberDead, false},
		{3, 2, 0, topology.MemberDead, false}, // the cluster is too small
		{4, 1, 0, topology.MemberDead, false},
		{4, 2, 0, topology.MemberDead, true},
		{6, 2, 0, topology.MemberDead, false}, // exactly a third
		{6, 3, 0, topology.MemberDead, true},
		{6, 3, 14 * time.Second, topology.MemberDead, true},
		{6, 3, 16 * time.Second, topology.MemberDead, false}, // the first failure is outside the window
		{9, 3, 0, topology.MemberDead, false},
		{9, 4, 0, topology.MemberDead, true},
		{6, 5, 0, topology.MemberLeft, false},
	} {
		t.Run(fmt.Sprintf("%d of %d %s, %s apart", tc.lost, tc.nodes, tc.state, tc.apart), func(t *testing.T) {
			t.Parallel()
			sim := newBalancedCluster(t, 16, 2, tc.nodes)
			for i := range tc.lost {
				if i > 0 {
					sim.advance(tc.apart)
				}
				sim.setGossipState(1+i, tc.state, topology.EvidenceCrash)
				sim.converge()
			}
			if got := sim.topo.Pause != nil; got != tc.want {
				t.Errorf("paused %v, want %v", got, tc.want)
			}
			if p := sim.topo.Pause; p != nil && (p.Reason != topology.PauseMassFailure || p.TTL != massFailurePause) {
				t.Errorf("pause = %+v, want a mass failure pause with the default TTL", p)
			}
		})
	}
}

// A new leader observes all earlier failures at the same time, but their timestamps show that they were
// far apart.
func TestMassFailure_NewLeaderIgnoresOldFailures(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 16, 2, 7)
	for _, i := range []int{1, 2, 3} {
		sim.setGossipState(i, topology.MemberDead, topology.EvidenceCrash)
		sim.converge()
		sim.advance(10 * time.Minute)
		sim.converge()
	}
	sim.memory = nil
	sim.converge()
	if sim.topo.Pause != nil {
		t.Fatalf("pause = %+v, want none", sim.topo.Pause)
	}
	// A leader that is elected during a mass failure still detects it.
	sim = newBalancedCluster(t, 16, 2, 7)
	sim.setGossipState(1, topology.MemberDead, topology.EvidenceCrash)
	sim.setGossipState(2, topology.MemberDead, topology.EvidenceCrash)
	sim.converge()
	sim.advance(2 * time.Second)
	sim.memory = nil
	sim.setGossipState(3, topology.MemberDead, topology.EvidenceCrash)
	sim.converge()
	if sim.topo.Pause == nil {
		t.Error("no pause after three of seven nodes failed within two seconds")
	}
}

// After an operator resumes moves, earlier failures cannot cause another pause, but new ones can.
func TestMassFailure_ResumeResetsCount(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 16, 2, 9)
	for _, i := range []int{1, 2, 3, 4} {
		sim.setGossipState(i, topology.MemberDead, topology.EvidenceCrash)
	}
	sim.converge()
	sim.apply(fsm.ResumeMoves{})
	sim.converge()
	if sim.topo.Pause != nil {
		t.Fatalf("pause = %+v after resuming, want none", sim.topo.Pause)
	}
	sim.setGossipState(5, topology.MemberDead, topology.EvidenceCrash)
	sim.setGossipState(6, topology.MemberDead, topology.EvidenceCrash)
	sim.converge()
	if sim.topo.Pause == nil {
		t.Error("no pause after two of the remaining five nodes failed")
	}
}

// Healing comes before draining, and starts with the least replicated partitions.
func TestHeal_PrecedesDrainInPriorityOrder(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 64, 3, 7)
	sim.setGossipState(1, topology.MemberDead, topology.EvidenceCrash)
	sim.setGossipState(2, topology.MemberDead, topology.EvidenceCrash)
	sim.converge()
	sim.advance(2 * time.Minute)
	sim.apply(fsm.SetIntent{Node: nodeID(3), Intent: topology.IntentDrain})
	sim.plan()
	drains, previousLive := 0, 0
	for range 1000 {
		out := sim.plan()
		if len(out.Commands) == 0 {
			if acked := sim.ackHooks(); !acked {
				break
			}
			continue
		}
		fewestLive := 3
		underReplicated := false
		for _, p := range sim.topo.Partitions {
			if live := sim.topo.ActiveInSync(p); p.Move == nil && live < 3 {
				fewestLive, underReplicated = min(fewestLive, live), true
			}
		}
		for k, m := range startedMoves(out) {
			switch {
			case m.RoleOnly:
			case m.Reason == topology.ReasonDrain && underReplicated:
				t.Fatalf("drains %+v while partitions lack replicas", m)
			case m.Reason == topology.ReasonDrain:
				drains++
			case m.Reason == topology.ReasonHeal:
				live := sim.topo.ActiveInSync(sim.topo.Partitions[m.Partition])
				if k > 0 && live < previousLive {
					t.Errorf("a partition with %d in-sync replicas waits for one with %d", live, previousLive)
				}
				previousLive = live
			}
		}
		sim.apply(out.Commands...)
	}
	if drains == 0 || sim.load(3).Replicas != 0 {
		t.Errorf("got %d drain moves and load %+v, want some moves and an empty node", drains, sim.load(3))
	}
}

// A partition that is missing two replicas, and has its only one on a draining node, is healed before it
// is drained.
func TestHeal_AddsReplicaBeforeDraining(t *testing.T) {
	t.Parallel()
	sim := newSimCluster(t, 1, 3, 1)
	sim.converge()
	for i := 1; i < 5; i++ {
		sim.join(i)
	}
	sim.apply(fsm.SetIntent{Node: nodeID(0), Intent: topology.IntentDrain})
	sim.plan()
	sim.advance(3 * time.Second)
	m := startedMoves(sim.plan())
	if len(m) != 1 || m[0].Reason != topology.ReasonHeal || m[0].From != "" {
		t.Fatalf("got %+v, want one move that adds a replica", m)
	}
	sim.converge()
	sim.checkHealthy(t, "drained")
}

// A surplus replica is removed even if it is the primary.
func TestBalance_RemovesSurplusPrimary(t *testing.T) {
	t.Parallel()
	sim := newSimCluster(t, 1, 1, 2)
	sim.converge()
	p := sim.topo.Partitions[0]
	other := nodeID(0)
	if p.Primary == other {
		other = nodeID(1)
	}
	sim.apply(fsm.MoveStart{Partition: 0, Version: p.Version, To: other, Reason: topology.ReasonHeal})
	sim.ackHooks()
	// The other node's weight leaves the primary's node with almost no share.
	sim.apply(fsm.SetWeight{Node: other, Weight: 1000})
	sim.advance(10 * time.Second)
	sim.converge()
	p = sim.topo.Partitions[0]
	if len(p.Replicas) != 1 || p.Move != nil || p.Primary == "" {
		t.Errorf("got %+v, want one replica, a primary and no move", p)
	}
}

// If only cordoned nodes remain, a drain has no target. It still drops the replicas that the cordoned
// nodes also hold.
func TestDrain_WithOnlyCordonedNodesLeft(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 8, 2, 2)
	for _, p := range sim.topo.Partitions { // move all primaries to the node that stays
		if p.Primary != nodeID(0) {
			sim.apply(fsm.MoveStart{
				Partition: p.Index, Version: p.Version, From: p.Primary, To: nodeID(0), RoleOnly: true,
				Reason: topology.ReasonManual,
			})
		}
	}
	sim.ackHooks()
	sim.apply(fsm.SetIntent{Node: nodeID(0), Intent: topology.IntentCordon},
		fsm.SetIntent{Node: nodeID(1), Intent: topology.IntentDrain})
	sim.converge()
	if l := sim.load(1); l.Replicas != 0 || sim.load(0).Primaries != 8 {
		t.Errorf("the drained node holds %+v, want nothing; the other holds %+v, want 8 primaries", l, sim.load(0))
	}
}

// A pause does not block a handover. If a node joins as another drains, each drained replica is copied only once.
func TestDrain_NotDelayedByJoin(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 16, 2, 4)
	sim.apply(fsm.PauseMoves{Pause: topology.Pause{Reason: topology.PauseOperator}},
		fsm.ExpectRestart{Node: nodeID(1), TTL: time.Minute})
	sim.converge()
	if l := sim.load(1); l.Primaries != 0 {
		t.Errorf("the restarting node has load %+v during a pause, want no primaries", l)
	}
	sim.apply(fsm.ResumeMoves{}, fsm.ExpectRestart{Node: nodeID(1)})
	sim.converge()
	held := sim.load(2).Replicas
	sim.join(4)
	sim.apply(fsm.SetIntent{Node: nodeID(2), Intent: topology.IntentDrain})
	sim.converge()
	if l := sim.load(2); l.Primaries != 0 || l.Replicas != 0 || sim.copies != held {
		t.Errorf("drained node holds %+v after %d copies, want nothing after %d", l, sim.copies, held)
	}
	sim.advance(3 * time.Second)
	sim.converge()
	if l := sim.load(4); sim.copies != held || l.Replicas != held {
		t.Errorf("got %d copies, want %d, all to the new node, which holds %d", sim.copies, held, l.Replicas)
	}
}

// During a pause, moves in flight complete and no new move starts.
func TestPause_CompletesMovesInFlight(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 32, 2, 3)
	sim.join(3)
	sim.plan()
	sim.advance(3 * time.Second)
	sim.apply(sim.plan().Commands...)
	started := sim.copies
	sim.apply(fsm.PauseMoves{Pause: topology.Pause{Reason: topology.PauseOperator}})
	sim.converge()
	if held := sim.load(3).Replicas; started == 0 || held != started || sim.copies != started {
		t.Errorf("%d moves were in flight; got %d completed and %d copies in total", started, held, sim.copies)
	}
	if r := sim.topo.Rebalance; r == nil || r.Done {
		t.Errorf("rebalance = %+v during a pause, want it unfinished", r)
	}
	sim.apply(fsm.ResumeMoves{})
	sim.converge()
	sim.checkHealthy(t, "resumed")
	if !sim.topo.Rebalance.Done {
		t.Error("the rebalance did not finish after the pause")
	}
}
