package rebalance

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// The announcement and the failure are both committed before the leader observes either. The failure
// must not count as a flap.
func TestFlapping_IgnoresAnnouncedRestartObservedLate(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 8, 2, 4)
	n := sim.topo.Node(nodeID(1))
	sim.apply(fsm.ExpectRestart{Node: n.ID, TTL: time.Minute},
		fsm.FailNode{Node: n.ID, UUID: n.UUID, Incarnation: n.Incarnation, Reason: topology.DownCrash})
	sim.converge()
	for f := range sim.memory {
		if f.Kind == factFlap {
			t.Errorf("got flap %+v, want none", f)
		}
	}
}

// The learners of an offline partition have no source and do not count as copies in flight. They must
// not block the balancing of other partitions' primaries.
func TestBalance_NotBlockedByOfflinePartition(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 12, 2, 3)
	p := sim.topo.Partitions[0]
	for _, r := range p.Replicas { // remove all followers from the in-sync set
		if r.Node != p.Primary {
			sim.apply(fsm.MarkReplica{Partition: 0, Epoch: p.Epoch, Node: r.Node, Session: r.Session})
		}
	}
	primary := sim.topo.Node(p.Primary)
	sim.apply(fsm.FailNode{
		Node: primary.ID, UUID: primary.UUID, Incarnation: primary.Incarnation, Reason: topology.DownStopped,
	})
	delete(sim.members, primary.UUID)
	if q := sim.topo.Partitions[0]; q.Primary != "" {
		t.Fatalf("got %+v, want an offline partition", q)
	}
	// Move all primaries to one surviving node, and then let the planner balance them again.
	var survivors []string
	for _, n := range sim.topo.Nodes {
		if n.State == topology.NodeActive {
			survivors = append(survivors, n.ID)
		}
	}
	sim.apply(fsm.ExpectRestart{Node: survivors[0], TTL: time.Minute})
	sim.converge()
	sim.apply(fsm.ExpectRestart{Node: survivors[0]})
	sim.converge()
	primaries := fsm.PrimaryCounts(sim.topo)
	if d := primaries[survivors[0]] - primaries[survivors[1]]; d < -1 || d > 1 {
		t.Errorf("primaries = %v, want a difference of at most 1", primaries)
	}
}

// If every node is about to restart, no primary moves.
func TestHandover_NoMovesWithoutEligibleNode(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 12, 2, 2)
	sim.apply(fsm.ExpectRestart{Node: nodeID(1), TTL: time.Minute})
	sim.converge()
	sim.apply(fsm.ExpectRestart{Node: nodeID(0), TTL: time.Minute})
	if out := sim.plan(); len(startedMoves(out)) != 0 {
		t.Errorf("got %+v, want no moves", out.Commands)
	}
}

// A rebalance includes primary balancing, which cannot end until a restarted node has caught up.
func TestRebalance_WaitsForCatchUp(t *testing.T) {
	t.Parallel()
	sim := newScaleOut(newBalancedCluster(t, 12, 2, 3), 1)
	sim.endCopiesUntil(func() bool { return sim.ended == 5 })
	sim.ackHooks() // the sixth and last copy
	sim.join(1)    // a restart, after which the node's replicas must catch up
	sim.runUntilOnlyCopiesRemain()
	if r := sim.topo.Rebalance; r.Done {
		t.Errorf("rebalance = %+v while a node catches up", r)
	}
	sim.converge()
	if r := sim.topo.Rebalance; !r.Done {
		t.Errorf("rebalance = %+v, want Done", r)
	}
	sim.checkHealthy(t, "final state")
}

// A leaving node is not expected to return, so its crash is healed without waiting for HealAfter.
func TestLeave_CrashHealsImmediately(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 16, 2, 4)
	sim.apply(fsm.SetIntent{Node: nodeID(1), Intent: topology.IntentLeave})
	sim.setGossipState(1, topology.MemberDead, topology.EvidenceCrash)
	sim.converge() // no time passes
	if sim.copies == 0 || sim.topo.Node(nodeID(1)) != nil {
		t.Errorf("got %d copies and node record %+v, want some copies and no record",
			sim.copies, sim.topo.Node(nodeID(1)))
	}
	sim.checkHealthy(t, "left")
}

// Canceling a drain aborts its copies in flight.
func TestDrain_CancelAbortsCopies(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 32, 2, 4)
	before := sim.load(1).Replicas
	sim.apply(fsm.SetIntent{Node: nodeID(1), Intent: topology.IntentDrain})
	for sim.copies == 0 { // primaries move before any copy starts
		sim.apply(sim.plan().Commands...)
		if sim.copies == 0 {
			sim.ackHooks()
		}
	}
	sim.apply(fsm.SetIntent{Node: nodeID(1)})
	aborted := 0
	for _, c := range sim.plan().Commands {
		if _, ok := c.(fsm.MoveAbort); ok {
			aborted++
		}
	}
	if aborted != sim.copies {
		t.Errorf("aborted %d copies, want %d", aborted, sim.copies)
	}
	sim.converge()
	sim.checkHealthy(t, "canceled")
	if after := sim.load(1).Replicas; after != before {
		t.Errorf("the node held %d replicas before the drain and %d after, want no change", before, after)
	}
}

// A copy to a draining node is aborted, because the replica would have to move again.
func TestDrain_AbortsCopiesToDrainingNode(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 32, 2, 3)
	sim.join(3)
	sim.plan()
	sim.advance(3 * time.Second)
	sim.apply(sim.plan().Commands...)
	started := sim.copies
	sim.apply(fsm.SetIntent{Node: nodeID(3), Intent: topology.IntentDrain})
	sim.converge()
	if l := sim.load(3); l.Replicas != 0 || sim.copies != started {
		t.Errorf("drained node holds %+v, want nothing; %d copies started before the drain, %d in total",
			l, started, sim.copies)
	}
}

// During a cluster shutdown, the last node briefly leads every partition. The replicas of the stopped
// nodes must stay in the topology, because the last node might lose its disk.
func TestShutdown_KeepsReplicasOfStoppedNodes(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 12, 3, 3)
	for i := 1; i < 3; i++ {
		n := sim.topo.Node(nodeID(i))
		sim.apply(fsm.ExpectRestart{Node: n.ID, TTL: time.Minute},
			fsm.FailNode{Node: n.ID, UUID: n.UUID, Incarnation: n.Incarnation, Reason: topology.DownStopped})
		delete(sim.members, n.UUID)
		sim.converge()
	}
	for _, p := range sim.topo.Partitions {
		if len(p.Replicas) != 3 {
			t.Fatalf("%s has %+v, want a replica on each of the three nodes", p.ID, p.Replicas)
		}
	}
}
