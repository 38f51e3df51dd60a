package node

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/topology"
)

// TestReady_NewNodeWaitsForReplicas checks that a new node is not ready until every partition has
// enough live replicas. A node that restarts with its data does not wait for that.
func TestReady_NewNodeWaitsForReplicas(t *testing.T) {
	t.Parallel()
	topo := &topology.Topology{
		Config: topology.Config{PartitionCount: 1, ReplicationFactor: 2},
		Nodes: []*topology.Node{
			{ID: "back", State: topology.NodeActive}, {ID: "lost", State: topology.NodeDown},
			{ID: "new", State: topology.NodeActive},
		},
		Partitions: []*topology.Partition{{ID: "partition-0", Primary: "back", Replicas: []topology.Replica{
			{Node: "back", State: topology.ReplicaInSync}, {Node: "lost", State: topology.ReplicaInSync},
		}}},
	}
	if reason := pendingReplicaWork(topo, "back", false); reason != "" {
		t.Errorf("a restarted node with its data is not ready: %s", reason)
	}
	if pendingReplicaWork(topo, "new", true) == "" {
		t.Error("a new node is ready while a partition has a single live copy")
	}
	topo.Partitions[0].Replicas = append(topo.Partitions[0].Replicas,
		topology.Replica{Node: "new", State: topology.ReplicaLearner})
	if pendingReplicaWork(topo, "new", false) == "" {
		t.Error("a node is ready while it copies")
	}
	topo.Partitions[0].Replicas[2].State = topology.ReplicaInSync
	if reason := pendingReplicaWork(topo, "new", true); reason != "" {
		t.Errorf("the new node is not ready despite two live replicas: %s", reason)
	}
}

// TestReady_UnaffectedByWeightOverride checks that a node stays ready, and does not register again,
// when an operator sets a weight that differs from its options.
func TestReady_UnaffectedByWeightOverride(t *testing.T) {
	simulate(t, func(t *testing.T, sim *simulation) {
		n := sim.cluster(t, 3)[1]
		if err := n.Operate(t.Context(), fsm.SetWeight{Node: n.ID(), Weight: 2}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second) // lets the rebalance finish
		before := n.Consensus().LastLogIndex
		time.Sleep(10 * time.Second)
		if grown := n.Consensus().LastLogIndex - before; grown != 0 {
			t.Errorf("the Raft log of an idle cluster grew by %d entries", grown)
		}
		for _, check := range n.Ready() {
			if !check.OK {
				t.Errorf("not ready: %+v", check)
			}
		}
	})
}

// TestReady_NewNodeWaitsForFaultTolerantQuorum checks that a new node is not ready until the quorum
// can survive another failure. Otherwise replacing the next machine could lose the quorum permanently.
func TestReady_NewNodeWaitsForFaultTolerantQuorum(t *testing.T) {
	t.Parallel()
	topo := &topology.Topology{Nodes: []*topology.Node{{ID: "lost", UUID: "lost", State: topology.NodeDown}}}
	for _, id := range []string{"new", "x", "y", "z"} {
		topo.Nodes = append(topo.Nodes, &topology.Node{ID: id, UUID: id, State: topology.NodeActive})
	}
	for _, tc := range []struct {
		voters []string
		waits  bool
	}{
		{[]string{"x", "y"}, true},
		{[]string{"x", "y", "wiped"}, true},
		{[]string{"x", "y", "lost"}, true},
		{[]string{"x", "y", "new"}, false},
		{[]string{"x", "y", "z"}, false},
	} {
		if got := mustWaitForVote(topo, "new", tc.voters); got != tc.waits {
			t.Errorf("voters %v: waits = %v, want %v", tc.voters, got, tc.waits)
		}
	}
	topo.Settings.MaxVoters = 1
	if mustWaitForVote(topo, "new", []string{"x"}) {
		t.Error("the node waits to become a voter although MaxVoters is 1")
	}
}
