package rebalance

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// newBalancedCluster returns a fully replicated and balanced cluster.
func newBalancedCluster(t *testing.T, partitions, rf, nodes int) *simCluster {
	t.Helper()
	sim := newSimCluster(t, partitions, rf, nodes)
	sim.advance(3 * time.Second)
	sim.plan()
	sim.advance(3 * time.Second)
	sim.converge()
	sim.checkHealthy(t, "formed")
	sim.copies = 0
	return sim
}

func (sim *simCluster) load(i int) topology.Load { return sim.topo.Public().Loads()[nodeID(i)] }

func TestDrain_CopiesEachReplicaOnce(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 64, 3, 5)
	held := sim.load(1).Replicas
	sim.apply(fsm.SetIntent{Node: nodeID(1), Intent: topology.IntentDrain})
	sim.converge()
	if l := sim.load(1); l.Replicas != 0 || sim.copies != held {
		t.Errorf("drained node holds %+v after %d copies, want nothing after %d", l, sim.copies, held)
	}
	sim.apply(fsm.SetIntent{Node: nodeID(1)})
	sim.plan()
	sim.advance(3 * time.Second)
	sim.converge()
	sim.checkHealthy(t, "uncordoned")
}

// Changing the replication factor copies only the added replicas. Lowering it aborts copies that are no
// longer needed.
func TestReplicationFactor_ChangeCopiesMinimum(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 64, 2, 4)
	for _, tc := range []struct{ factor, copies int }{{3, 64}, {1, 0}, {6, 3 * 64}, {4, 0}, {2, 0}} {
		sim.copies = 0
		sim.apply(fsm.Configure{Settings: topology.Settings{ReplicationFactor: tc.factor}})
		sim.converge()
		sim.checkHealthy(t, fmt.Sprint("replication factor ", tc.factor))
		if sim.copies != tc.copies {
			t.Errorf("replication factor %d took %d copies, want %d", tc.factor, sim.copies, tc.copies)
		}
		for _, p := range sim.topo.Partitions {
			if want := min(tc.factor, 4); len(p.Replicas) != want {
				t.Fatalf("replication factor %d: %s has %v", tc.factor, p.ID, p.Replicas)
			}
		}
	}
	sim.copies = 0
	sim.apply(fsm.Configure{Settings: topology.Settings{ReplicationFactor: 3}})
	sim.apply(sim.plan().Commands...)
	sim.apply(fsm.Configure{Settings: topology.Settings{ReplicationFactor: 2}})
	started := sim.copies
	for _, c := range sim.plan().Commands {
		if _, ok := c.(fsm.MoveAbort); !ok {
			t.Errorf("got %+v, want MoveAbort", c)
		}
	}
	sim.converge()
	sim.checkHealthy(t, "canceled")
	if started == 0 || sim.copies != started {
		t.Errorf("%d copies started before the change and %d in total, want the same nonzero count",
			started, sim.copies)
	}
}

func TestDrain_BelowReplicationFactor(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 16, 3, 3)
	sim.apply(fsm.SetIntent{Node: nodeID(1), Intent: topology.IntentLeave})
	sim.converge()
	if l := sim.load(1); l.Replicas != 0 || sim.copies != 0 {
		t.Errorf("the leaving node holds %+v after %d copies, want nothing and no copies", l, sim.copies)
	}
	sim.apply(fsm.SetIntent{Node: nodeID(2), Intent: topology.IntentDrain})
	sim.converge()
	if l := sim.load(2); l.Replicas != 0 {
		t.Errorf("the second drained node holds %+v, want nothing", l)
	}
	if l := sim.load(0); l.Primaries != 16 {
		t.Errorf("the last node holds %+v, want 16 primaries", l)
	}
}

// If all nodes are leaving, their intents are canceled. Otherwise the next node to join would receive
// every partition.
func TestLeave_CanceledWhenAllNodesLeave(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 16, 3, 3)
	sim.apply(fsm.SetIntent{Node: nodeID(0), Intent: topology.IntentLeave},
		fsm.SetIntent{Node: nodeID(1), Intent: topology.IntentLeave})
	for _, c := range sim.plan().Commands {
		if _, ok := c.(fsm.SetIntent); ok {
			t.Errorf("leave canceled although one node stays: %+v", c)
		}
	}
	sim.apply(fsm.SetIntent{Node: nodeID(2), Intent: topology.IntentLeave})
	sim.converge()
	for _, n := range sim.topo.Nodes {
		if n.Intent != topology.IntentNone {
			t.Errorf("%s still has a leave intent", n.ID)
		}
	}
}

func TestCordon_KeepsReplicasAndGainsNone(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 64, 3, 5)
	before := sim.load(1)
	sim.apply(fsm.SetIntent{Node: nodeID(1), Intent: topology.IntentCordon})
	sim.converge()
	sim.setGossipState(2, topology.MemberDead, topology.EvidenceCrash)
	sim.converge()
	sim.advance(2 * time.Minute)
	sim.converge()
	if after := sim.load(1); after.Replicas != before.Replicas || after.Primaries > before.Primaries {
		t.Errorf("cordoned node has load %+v, want no gain over %+v", after, before)
	}
}

func TestRestart_HandsOverAndDelaysHealing(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 64, 3, 5)
	before := sim.load(1)
	sim.apply(fsm.ExpectRestart{Node: nodeID(1), TTL: 5 * time.Minute})
	sim.converge()
	if l := sim.load(1); l.Primaries != 0 || l.Replicas != before.Replicas || sim.copies != 0 {
		t.Fatalf("after the announcement: got load %+v and %d copies, want only the primaries moved", l, sim.copies)
	}
	sim.setGossipState(1, topology.MemberLeft, topology.EvidenceNone)
	sim.converge()
	sim.advance(4 * time.Minute)
	sim.converge()
	if sim.copies != 0 {
		t.Fatalf("got %d copies within the announced time, want 0", sim.copies)
	}
	sim.join(1)
	sim.converge()
	sim.checkHealthy(t, "after the restart")
	if sim.copies != 0 || sim.topo.Node(nodeID(1)).RestartTTL != 0 {
		t.Errorf("after the restart: got %d copies and node %+v, want no copies and no announcement",
			sim.copies, sim.topo.Node(nodeID(1)))
	}
	// An announcement expires if the node does not restart.
	sim.apply(fsm.ExpectRestart{Node: nodeID(2), TTL: time.Minute})
	sim.converge()
	sim.advance(2 * time.Minute)
	sim.converge()
	sim.checkHealthy(t, "canceled")
	if sim.topo.Node(nodeID(2)).RestartTTL != 0 {
		t.Error("the announcement did not expire")
	}
}

func TestPause_StopsCopiesButNotFailover(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 32, 3, 5)
	sim.apply(fsm.PauseMoves{Pause: topology.Pause{Reason: topology.PauseOperator, TTL: 10 * time.Minute}})
	sim.setGossipState(2, topology.MemberDead, topology.EvidenceCrash)
	sim.converge()
	sim.advance(5 * time.Minute)
	sim.converge()
	if sim.copies != 0 {
		t.Fatalf("got %d copies during the pause, want 0", sim.copies)
	}
	for _, p := range sim.topo.Partitions {
		if p.Primary == nodeID(2) || p.Primary == "" {
			t.Fatalf("%s has primary %q, want a surviving node", p.ID, p.Primary)
		}
	}
	sim.advance(6 * time.Minute)
	sim.converge()
	sim.checkHealthy(t, "the pause is over")
	if sim.topo.Pause != nil || sim.copies == 0 {
		t.Errorf("got pause %+v and %d copies, want no pause and some copies", sim.topo.Pause, sim.copies)
	}
}

func TestMassFailure_PausesHealing(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 32, 3, 6)
	for _, i := range []int{1, 2, 3} {
		sim.setGossipState(i, topology.MemberDead, topology.EvidenceSilence)
		sim.leases[Incarnation{UUID: "u-" + nodeID(i), Number: 1}] = Lease{Expired: true}
	}
	sim.converge()
	if p := sim.topo.Pause; p == nil || p.Reason != topology.PauseMassFailure {
		t.Fatalf("pause = %+v after losing half of the nodes, want a mass failure pause", p)
	}
	singleReplica := 0
	for _, p := range sim.topo.Partitions {
		if sim.topo.ActiveInSync(p) == 1 {
			singleReplica++
		}
	}
	sim.advance(9 * time.Minute)
	sim.converge()
	if sim.copies != singleReplica {
		t.Fatalf("got %d copies, want %d: one for each partition with a single live replica", sim.copies, singleReplica)
	}
	sim.join(1)
	sim.converge()
	if sim.topo.Pause != nil {
		t.Errorf("pause = %+v with two of six nodes down, want none", sim.topo.Pause)
	}
	sim.converge()
	if sim.copies == 0 {
		t.Error("nothing is healed although the pause is over")
	}
}

func TestMassFailure_OperatorCanResume(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 32, 3, 6)
	for _, i := range []int{1, 2, 3} {
		sim.setGossipState(i, topology.MemberDead, topology.EvidenceCrash)
	}
	sim.converge()
	sim.apply(fsm.ResumeMoves{})
	sim.advance(2 * time.Minute)
	sim.converge()
	if sim.topo.Pause != nil || sim.copies == 0 {
		t.Errorf("got pause %+v and %d copies, want no pause and some copies", sim.topo.Pause, sim.copies)
	}
}

func TestMassFailure_IgnoresOneOfThree(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 16, 2, 3)
	sim.setGossipState(1, topology.MemberDead, topology.EvidenceCrash)
	sim.converge()
	if sim.topo.Pause != nil {
		t.Errorf("pause = %+v, want none", sim.topo.Pause)
	}
}

func TestFlapping_NodeHasNoPrimaries(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 32, 3, 4)
	for range 3 {
		sim.setGossipState(1, topology.MemberDead, topology.EvidenceCrash)
		sim.converge()
		sim.advance(2 * time.Second)
		sim.join(1)
		sim.converge()
		sim.advance(2 * time.Second)
	}
	sim.converge()
	if !sim.topo.Node(nodeID(1)).Suspension.InForce() || sim.load(1).Primaries != 0 || sim.load(1).Replicas == 0 {
		t.Fatalf("got Flapping = %v and load %+v, want a flapping node with replicas but no primaries",
			sim.topo.Node(nodeID(1)).Suspension.InForce(), sim.load(1))
	}
	sim.memory = nil // simulates a new leader
	sim.runWith(onNodes(), 25*time.Second)
	if !sim.topo.Node(nodeID(1)).Suspension.InForce() {
		t.Fatal("a new leader cleared the flapping mark too early")
	}
	sim.advance(3 * time.Minute)
	sim.converge()
	if sim.topo.Node(nodeID(1)).Suspension.InForce() {
		t.Error("the flapping mark was not cleared")
	}
	sim.converge()
	sim.checkHealthy(t, "mark cleared")
	// Graceful stops do not count as flaps.
	for range 5 {
		sim.setGossipState(2, topology.MemberLeft, topology.EvidenceNone)
		sim.converge()
		sim.advance(time.Second)
		sim.join(2)
		sim.converge()
	}
	if sim.topo.Node(nodeID(2)).Suspension.InForce() {
		t.Error("graceful stops marked the node as flapping")
	}
}

// failCopies fails every pending copy to the node, and reports whether there was any.
func (sim *simCluster) failCopies(i int) bool {
	failed := false
	for part, p := range sim.topo.Partitions {
		if r := p.Replica(nodeID(i)); r != nil && r.State == topology.ReplicaLearner {
			sim.apply(fsm.Ack{
				Partition: part, Node: nodeID(i), Incarnation: sim.topo.Node(nodeID(i)).Incarnation, Session: r.Session,
				Step: fsm.AckFailed, Detail: "disk full",
			})
			failed = true
		}
	}
	return failed
}

func TestCopy_FailureChoosesAnotherNode(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 16, 3, 4)
	sim.join(4) // the fifth node's disk is full
	sim.plan()
	sim.advance(3 * time.Second)
	for range 200 {
		out := sim.plan()
		if len(out.Commands) > 0 {
			sim.apply(out.Commands...)
			continue
		}
		if failed := sim.failCopies(4); failed {
			continue
		}
		if acked := sim.ackHooks(); !acked {
			break
		}
	}
	if out := sim.plan(); len(out.Commands) != 0 {
		t.Fatalf("the planner does not converge; last plan: %+v", out.Commands)
	}
	failedReplicas := 0
	for _, p := range sim.topo.Partitions {
		live := 0
		for _, r := range p.Replicas {
			if r.State == topology.ReplicaOut {
				failedReplicas++
			} else if r.State == topology.ReplicaInSync {
				live++
			}
		}
		if live != 3 || p.Move != nil {
			t.Errorf("%s = %+v, want 3 in-sync replicas and no move", p.ID, p)
		}
	}
	if failedReplicas == 0 {
		t.Error("no copy failed, so the test checked nothing")
	}
	if sim.load(4).Replicas != 0 {
		t.Errorf("the node with the full disk holds %+v, want nothing", sim.load(4))
	}
}

func TestCopy_FailedReplicaStaysWithoutAlternative(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 8, 3, 3)
	sim.setGossipState(2, topology.MemberDead, topology.EvidenceCrash)
	sim.converge()
	sim.join(2)
	sim.failCopies(2)
	sim.converge()
	inError := 0
	for _, p := range sim.topo.Partitions {
		if r := p.Replica(nodeID(2)); r != nil && r.State == topology.ReplicaOut {
			inError++
		}
	}
	if inError != 8 {
		t.Fatalf("got %d failed replicas, want 8", inError)
	}
	for i := range sim.topo.Partitions {
		sim.apply(fsm.ResetReplica{Partition: i, Node: nodeID(2)})
	}
	sim.converge()
	sim.checkHealthy(t, "reset")
}

func TestRebalance_IsRecorded(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 32, 3, 4)
	sim.join(4)
	sim.plan()
	sim.advance(3 * time.Second)
	sim.converge()
	r := sim.topo.Rebalance
	if r == nil || !r.Done || r.Trigger != topology.ReasonBalance || r.Copies != sim.copies || r.Moves < r.Copies {
		t.Errorf("after a join with %d copies: got %+v, want a matching finished rebalance", sim.copies, r)
	}
}

func TestNodeRemoval_AfterRetentionOrLeave(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 8, 2, 4)
	sim.setGossipState(1, topology.MemberDead, topology.EvidenceCrash)
	sim.converge()
	sim.advance(30 * time.Second)
	sim.converge()
	if sim.topo.Node(nodeID(1)) == nil {
		t.Fatal("the record was removed before HealAfter")
	}
	sim.advance(time.Minute)
	sim.converge()
	if sim.topo.Node(nodeID(1)) != nil {
		t.Error("the record still exists after the node's replicas were replaced")
	}
	sim.apply(fsm.SetIntent{Node: nodeID(2), Intent: topology.IntentLeave})
	sim.converge()
	sim.setGossipState(2, topology.MemberDead, topology.EvidenceCrash)
	sim.converge()
	if sim.topo.Node(nodeID(2)) != nil {
		t.Error("the record of a leaving node without replicas still exists after its crash")
	}
}

func TestNodeRemoval_KeepsRecordsThatHaveAnEffect(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name  string
		nodes int
		drain bool
		want  time.Duration
	}{
		{"the quorum needs the vote", 3, false, downNodeRetention},
		{"drained", 4, true, markedNodeRetention},
	} {
		sim := newBalancedCluster(t, 8, 2, tc.nodes)
		if tc.drain {
			sim.apply(fsm.SetIntent{Node: nodeID(1), Intent: topology.IntentDrain})
		}
		sim.setGossipState(1, topology.MemberDead, topology.EvidenceCrash)
		sim.converge()
		sim.advance(tc.want - time.Hour)
		sim.converge()
		if sim.topo.Node(nodeID(1)) == nil {
			t.Errorf("%s: the record was removed before %v", tc.name, tc.want)
		}
		sim.advance(2 * time.Hour)
		sim.converge()
		if sim.topo.Node(nodeID(1)) != nil {
			t.Errorf("%s: the record still exists after %v", tc.name, tc.want)
		}
	}
}

func TestManualMove_Validation(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 8, 2, 4)
	p := sim.topo.Partitions[3]
	follower, nonHolder := "", ""
	for i := range 4 {
		switch r := p.Replica(nodeID(i)); {
		case r == nil:
			nonHolder = nodeID(i)
		case r.Node != p.Primary:
			follower = r.Node
		}
	}
	if m, err := ManualMove(sim.topo, p.ID, "", follower); err != nil || !m.RoleOnly || m.From != p.Primary {
		t.Errorf("primary move: got %+v, %v", m, err)
	}
	if m, err := ManualMove(sim.topo, p.ID, follower, nonHolder); err != nil ||
		m.RoleOnly || m.From != follower || m.To != nonHolder {
		t.Errorf("replica move: got %+v, %v", m, err)
	}
	for _, tc := range []struct{ partition, from, to, want string }{
		{"partition-8", "", nonHolder, "partition-0 to partition-7"},
		{p.ID, nonHolder, follower, "holds no replica"},
		{p.ID, "", "unknown", "there is no node"},
		{p.ID, "", p.Primary, "also the source"},
		{p.ID, follower, p.Primary, "already"},
	} {
		if _, err := ManualMove(sim.topo, tc.partition, tc.from, tc.to); err == nil ||
			!strings.Contains(err.Error(), tc.want) {
			t.Errorf("%+v: got error %v, want one that contains %q", tc, err, tc.want)
		}
	}
	sim.apply(fsm.SetIntent{Node: nonHolder, Intent: topology.IntentCordon})
	_, err := ManualMove(sim.topo, p.ID, "", nonHolder)
	if err == nil || !strings.Contains(err.Error(), "accepts no new replicas") {
		t.Errorf("move to a cordoned node: got error %v", err)
	}
}

func TestPreview_Scenarios(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 64, 3, 4)
	before := sim.topo
	p, err := Preview(sim.topo, topology.Scenario{Add: []topology.Node{{ID: "new", Weight: 1}}}, sim.settings)
	if err != nil {
		t.Fatal(err)
	}
	if (p.Copies != 38 && p.Copies != 39) || p.After["new"].Replicas < 38 || len(p.Violations) != 0 {
		t.Errorf("adding a node: got %d copies, loads %+v, violations %v; want 38 or 39 copies",
			p.Copies, p.After, p.Violations)
	}
	p, err = Preview(sim.topo, topology.Scenario{Remove: []string{nodeID(1), nodeID(2)}}, sim.settings)
	if err != nil {
		t.Fatal(err)
	}
	if p.After[nodeID(1)].Replicas != 0 || p.After[nodeID(0)].Replicas != 64 ||
		!slices.ContainsFunc(p.Violations, func(s string) bool { return strings.Contains(s, "2") }) {
		t.Errorf("removing two of four nodes: got loads %+v, violations %v", p.After, p.Violations)
	}
	p, err = Preview(sim.topo, topology.Scenario{Weights: map[string]int{nodeID(0): 3}}, sim.settings)
	if err != nil || p.After[nodeID(0)].Replicas <= p.Before[nodeID(0)].Replicas || p.Before[nodeID(0)].Replicas != 48 {
		t.Errorf("raising a weight: got %+v, %v; want more replicas on that node", p, err)
	}
	for want, s := range map[string]topology.Scenario{
		"already":      {Add: []topology.Node{{ID: nodeID(0)}}},
		"node ID":      {Add: []topology.Node{{ID: "a b"}}},
		"there is no":  {Remove: []string{"unknown"}},
		"out of range": {Weights: map[string]int{nodeID(0): 0}},
	} {
		if _, err := Preview(sim.topo, s, sim.settings); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("scenario %+v: got error %v, want one that contains %q", s, err, want)
		}
	}
	if sim.topo != before {
		t.Error("Preview modified the topology")
	}
}
