package report

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestPositions_PanicAffectsOnlyItsPartition(t *testing.T) {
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
	slots := make(chan struct{}, 1)
	if got := source.read(t.Context(), view, 0, slots); got.err == nil {
		t.Errorf("got %v for partition 0, want the panic", got)
	}
	if got := source.read(t.Context(), view, 1, slots); got.err != nil || got.report.Last.Sequence != 2 {
		t.Errorf("got %v for partition 1, want its position", got)
	}
}
