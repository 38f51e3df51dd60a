package membership

import (
	"slices"
	"testing"

	"github.com/skshohagmiah/clusterkit/topology"
)

// stoppingTopology returns one partition with in-sync replicas on a and b. Node a is its primary in epoch 3, and is
// stopping. Node c is empty.
func stoppingTopology() *topology.Topology {
	return &topology.Topology{
		Config: topology.Config{PartitionCount: 1, ReplicationFactor: 2},
		Nodes: []*topology.Node{
			{ID: "a", State: topology.NodeActive, RestartTTL: 1},
			{ID: "b", State: topology.NodeActive},
			{ID: "c", State: topology.NodeActive},
		},
		Partitions: []*topology.Partition{{ID: "partition-0", Epoch: 3, Primary: "a", Replicas: []topology.Replica{
			{Node: "a", State: topology.ReplicaInSync}, {Node: "b", State: topology.ReplicaInSync},
		}}},
	}
}

// An aborted move gives the primary a new epoch, which may end before the node looks at the topology again.
func TestHandover_AcceptsAReleaseInALaterEpoch(t *testing.T) {
	before, after := stoppingTopology(), stoppingTopology()
	after.Partitions[0].Primary, after.Partitions[0].Epoch = "b", 5
	h := NewHandover(before, before.Node("a"))
	for epoch, want := range map[uint64][]string{2: {"partition-0"}, 3: nil, 4: nil} {
		if got := h.Unreleased(after, map[int]Release{0: {Epoch: epoch}}); !slices.Equal(got, want) {
			t.Errorf("with a release in epoch %d, got %v, want %v", epoch, got, want)
		}
	}
}

func TestHandover_LeavesTheCopyToANodeThatStopsLater(t *testing.T) {
	onlyA, both := stoppingTopology(), stoppingTopology()
	onlyA.Partitions[0].Primary, both.Partitions[0].Primary = "b", "b"
	both.Node("b").RestartTTL = 1

	waiting := NewHandover(both, both.Node("a"))
	action := waiting.Next(HandoverObservation{Topology: both, HasLease: true})
	if uncopied := waiting.Uncopied(both); action != HandoverWait || len(uncopied) != 1 {
		t.Errorf("when both stop: got action %v and uncopied %v, want to wait for the partition", action, uncopied)
	}

	finished := NewHandover(onlyA, onlyA.Node("a"))
	action = finished.Next(HandoverObservation{Topology: onlyA, HasLease: true})
	if uncopied := finished.Uncopied(both); action != HandoverEnd || len(uncopied) != 0 {
		t.Errorf("when b stops later: got action %v and uncopied %v, want a complete handover", action, uncopied)
	}
}
