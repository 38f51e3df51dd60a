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
