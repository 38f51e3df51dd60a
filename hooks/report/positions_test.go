package report

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestPositions_OmitsAPartitionWhoseCallbackPanics(t *testing.T) {
	var source Positions
	position := func(partition int) (epoch, sequence uint64) {
		if partition == 0 {
			panic("a bug")
		}
		return 1, 2
	}
	source.Callback.Store(&position)
	offline := &topology.Partition{Replicas: []topology.Replica{
		{Node: "a", State: topology.ReplicaInSync}, {Node: "b", State: topology.ReplicaInSync},
	}}
	view := &topology.Topology{Partitions: []*topology.Partition{offline, offline}}
	positions, err := source.collect(t.Context(), view, "a")
	if err == nil || len(positions) != 1 || positions[1].Last.Sequence != 2 {
		t.Errorf("got %v, %v; want the position of partition 1 and the panic", positions, err)
	}
}
