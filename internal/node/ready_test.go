package node

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

// TestWhatReadinessWaitsFor: with two copies of each partition and one machine lost, a
// new node waits until there are two again; those that are back after a power cut do not.
func TestWhatReadinessWaitsFor(t *testing.T) {
	t.Parallel()
	top := &topology.Topology{
		Config: topology.Config{PartitionCount: 1, ReplicationFactor: 2},
		Nodes: []*topology.Node{
			{ID: "back", State: topology.NodeActive}, {ID: "lost", State: topology.NodeDown},
			{ID: "new", State: topology.NodeActive},
		},
		Partitions: []*topology.Partition{{ID: "partition-0", Primary: "back", Replicas: []topology.Replica{
			{Node: "back", State: topology.ReplicaInSync}, {Node: "lost", State: topology.ReplicaInSync},
		}}},
	}
	if why := unsettled(top, "back", false); why != "" {
		t.Errorf("a node that is back with its data waits: %s", why)
	}
	if unsettled(top, "new", true) == "" {
		t.Error("a new node is ready while a partition has a single live copy")
	}
	top.Partitions[0].Replicas = append(top.Partitions[0].Replicas,
		topology.Replica{Node: "new", State: topology.ReplicaLearner})
	if unsettled(top, "new", false) == "" {
		t.Error("a node is ready while it copies")
	}
	top.Partitions[0].Replicas[2].State = topology.ReplicaInSync
	if why := unsettled(top, "new", true); why != "" {
		t.Errorf("two live copies are there, and the new node waits: %s", why)
	}
}

// TestAWeightOfAnOperatorLeavesANodeReady: its record differs from its options then, and is its own all the same.
func TestAWeightOfAnOperatorLeavesANodeReady(t *testing.T) {
	virtual(t, func(t *testing.T, l *lab) {
		n := l.cluster(t, 3)[1]
		if err := n.Operate(t.Context(), topology.SetWeight{Node: n.ID(), Weight: 2}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second) // roles move
		before := n.Consensus().LastLogIndex
		time.Sleep(10 * time.Second)
		if grown := n.Consensus().LastLogIndex - before; grown != 0 {
			t.Errorf("the log of a cluster at rest has grown by %d entries", grown)
		}
		for _, check := range n.Ready() {
			if !check.OK {
				t.Errorf("not ready: %+v", check)
			}
		}
	})
}

// TestANewNodeIsReadyWhenTheQuorumCanSpareOne: or replacing the next machine would end the quorum for good.
func TestANewNodeIsReadyWhenTheQuorumCanSpareOne(t *testing.T) {
	t.Parallel()
	top := &topology.Topology{Nodes: []*topology.Node{{ID: "lost", UUID: "lost", State: topology.NodeDown}}}
	for _, id := range []string{"new", "x", "y", "z"} {
		top.Nodes = append(top.Nodes, &topology.Node{ID: id, UUID: id, State: topology.NodeActive})
	}
	for _, c := range []struct {
		voters []string
		waits  bool
	}{
		{[]string{"x", "y"}, true},
		{[]string{"x", "y", "wiped"}, true},
		{[]string{"x", "y", "lost"}, true},
		{[]string{"x", "y", "new"}, false},
		{[]string{"x", "y", "z"}, false},
	} {
		if got := lacksVote(top, "new", c.voters); got != c.waits {
			t.Errorf("voters %v: waits is %v", c.voters, got)
		}
	}
	top.Settings.MaxVoters = 1
	if lacksVote(top, "new", []string{"x"}) {
		t.Error("it waits for a vote that it will never get")
	}
}
