package rebalance

import (
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

func (sim *simCluster) impair(i int, impairment topology.Impairment) {
	sim.apply(fsm.ReportImpairment{Node: nodeID(i), Incarnation: 1, Impairment: impairment})
}

// evict makes every other primary remove node i from its in-sync sets.
func (sim *simCluster) evict(i int) {
	for _, p := range sim.topo.Partitions {
		if r := p.Replica(nodeID(i)); r != nil && p.Primary != r.Node {
			sim.apply(fsm.MarkReplica{Partition: p.Index, Epoch: p.Epoch, Node: r.Node, Session: r.Session})
		}
	}
}

func TestHandover_ImpairedNodeLosesAllRolesInOnePlan(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 256, 3, 4)
	before := sim.load(1)
	sim.apply(fsm.PauseMoves{Pause: topology.Pause{Reason: topology.PauseOperator}})
	sim.impair(1, topology.ImpairmentDiskFull)
	sim.apply(sim.plan().Commands...)
	sim.ackHooks()
	if got := sim.load(1).Primaries; got != 0 {
		t.Errorf("the node has %d primaries after one plan, want 0", got)
	}
	sim.apply(fsm.ResumeMoves{})
	sim.advance(time.Hour)
	sim.converge()
	if got := sim.load(1); got.Primaries != 0 || got.Replicas != before.Replicas {
		t.Errorf("got %+v, want no primaries and still %d replicas", got, before.Replicas)
	}
	sim.impair(1, topology.ImpairmentNone)
	sim.runWith(onNodes(), 2*time.Second)
	sim.checkHealthy(t, "after the recovery")
}

func TestHandover_ImpairedNodeAbortsCopiesAndAcceptsCordonedSuccessors(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 16, 2, 3)
	i := slices.IndexFunc(sim.topo.Partitions, func(p *topology.Partition) bool {
		return p.Primary == nodeID(1) && p.Replica(nodeID(2)) == nil
	})
	sim.apply(replicaMove(sim.topo.Partitions[i], nodeID(0), nodeID(2), topology.ReasonManual))
	for _, cordoned := range []int{0, 2} {
		sim.apply(fsm.SetIntent{Node: nodeID(cordoned), Intent: topology.IntentCordon})
	}
	sim.impair(1, topology.ImpairmentDiskSlow)
	for range 2 {
		sim.apply(sim.plan().Commands...)
	}
	for _, p := range sim.topo.Partitions {
		if p.Primary == nodeID(1) && (p.Move == nil || !p.Move.RoleOnly) {
			t.Errorf("%s has the move %+v, want a handover", p.ID, p.Move)
		}
	}
}

func TestHandover_RolesStayWhenAllNodesAreImpaired(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 16, 3, 4)
	for i := range 4 {
		sim.impair(i, topology.ImpairmentDiskSlow)
	}
	if out := sim.plan(); len(out.Commands) > 0 {
		t.Errorf("got %+v, want no commands", out.Commands)
	}
}

func TestPlan_FullDiskGetsNoNewReplicas(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 32, 2, 4)
	before := sim.load(1).Replicas
	sim.impair(1, topology.ImpairmentDiskFull)
	sim.apply(fsm.SetIntent{Node: nodeID(3), Intent: topology.IntentDrain})
	sim.converge()
	if full, drained := sim.load(1).Replicas, sim.load(3).Replicas; full != before || drained != 0 {
		t.Errorf("got %d replicas on the full node and %d on the drained one, want %d and 0", full, drained, before)
	}
}

func TestHandover_SlowNodeRegainsRolesOnlyAfterItsWait(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 64, 3, 3)
	sim.evict(1)
	sim.plan()
	sim.advance(time.Second) // The mark takes 1.3 s, and the roles must have moved after 3 s.
	for range 5 {
		sim.converge() // The node catches up, which clears the mark.
		sim.advance(laggingWait / 2)
		sim.converge()
		if got := sim.load(1).Primaries; got != 0 {
			t.Fatalf("the slow node has %d primaries, want 0", got)
		}
		sim.evict(1)
	}
	sim.converge()
	sim.advance(laggingWait)
	sim.converge()
	sim.wantPrimaries([]int{1}, 1)
	sim.advance(minTrial + time.Second)
	sim.converge()
	sim.checkHealthy(t, "after the wait")
}

func TestHandover_RepeatedEvictionsCountAsLasting(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 16, 3, 3)
	sim.evict(1)
	sim.plan()
	sim.advance(400 * time.Millisecond)
	sim.converge() // The node catches up before it is suspended.
	sim.advance(time.Second)
	primaries := sim.load(1).Primaries
	sim.evict(1)
	sim.plan()
	sim.advance(300 * time.Millisecond)
	sim.apply(sim.plan().Commands...)
	if got := len(sim.plan().Commands); got != primaries || got == 0 {
		t.Errorf("got %d commands, want a handover for each of %d primaries", got, primaries)
	}
}

// The application's grace periods limit a release, so the planner has no timeout for it.
func TestHandover_ReleaseLastsUntilItsTargetStops(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 4, 3, 3)
	p := sim.topo.Partitions[0]
	source := *sim.topo.Node(p.Primary)
	source.Workloads = []topology.Workload{{Kind: topology.WorkloadRoute, Name: "reports"}}
	sim.apply(fsm.RegisterNode{Node: source})
	p = sim.topo.Partitions[0]
	target := sim.topo.Sources(p, p.Primary)[0].ID
	sim.apply(primaryMove(p, target, topology.ReasonManual))
	abort := fsm.MoveAbort{Partition: 0, Session: sim.topo.Partitions[0].Move.Session}
	plansAbort := func() bool {
		return slices.ContainsFunc(sim.plan().Commands, func(c fsm.Command) bool { return c == fsm.Command(abort) })
	}

	sim.plan()
	sim.advance(time.Hour)
	if plansAbort() {
		t.Error("the planner aborts a release of an hour")
	}
	sim.apply(fsm.ExpectRestart{Node: target, TTL: time.Minute})
	if !plansAbort() {
		t.Error("the role still moves to a node that stops")
	}
	sim.apply(abort)
	if after := sim.topo.Partitions[0]; after.Epoch != p.Epoch {
		t.Errorf("the abort has changed the epoch from %d to %d, which restarts the jobs", p.Epoch, after.Epoch)
	}
}
