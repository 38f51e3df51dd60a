package engine

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestSpace_ReportsRarelyAndBeforeTheDiskIsFull(t *testing.T) {
	const capacity, step int64 = 1 << 40, 64 << 20
	self := &topology.Node{ID: "a", State: topology.NodeActive}
	topo := &topology.Topology{
		Nodes:          []*topology.Node{self},
		Partitions:     []*topology.Partition{{Replicas: []topology.Replica{{Node: "a"}}}},
		PartitionBytes: []int64{0},
	}
	reports := 0
	for size := int64(0); size < capacity*92/100; size += step {
		otherProgram := size % (1 << 30)
		measured := DiskMeasurement{CapacityBytes: capacity - otherProgram, PartitionBytes: map[int]int64{0: size}}
		if report, needed := measured.Report(topo, self); needed {
			reports++
			self.CapacityBytes = report.CapacityBytes
			topo.PartitionBytes[0] = report.PartitionBytes[0]
		}
	}
	if room := topo.DiskUsage().Room(self, topology.WatermarkHigh); room >= 0 || reports > 50 {
		t.Errorf("got %d reports and room for %d bytes, want at most 50 and no room", reports, room)
	}

	topo.PartitionBytes[0] = step
	emptied := DiskMeasurement{CapacityBytes: self.CapacityBytes, PartitionBytes: map[int]int64{0: 0}}
	if _, needed := emptied.Report(topo, self); !needed {
		t.Error("the deletion of all data causes no report")
	}
}
