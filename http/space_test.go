package http

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/topology"
)

func TestTimeline_ShowsTheHighWatermark(t *testing.T) {
	withSize := func(bytes int64) *topology.Topology {
		return &topology.Topology{
			Nodes:          []*topology.Node{{ID: "a", CapacityBytes: 100}},
			Partitions:     []*topology.Partition{{Replicas: []topology.Replica{{Node: "a"}}}},
			PartitionBytes: []int64{bytes},
		}
	}
	for sizes, want := range map[[2]int64]string{{0, 90}: "", {90, 91}: "bad", {91, 99}: "", {99, 90}: "good"} {
		got := ""
		for _, entry := range watermarkEntries(withSize(sizes[0]), withSize(sizes[1])) {
			got += entry.Severity
		}
		if got != want {
			t.Errorf("sizes %v: got %q, want %q", sizes, got, want)
		}
	}
}
