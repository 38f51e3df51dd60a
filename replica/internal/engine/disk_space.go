package engine

import (
	"cmp"
	"maps"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

const (
	// minSpaceTolerance is the error in bytes that never causes a report.
	minSpaceTolerance = 256 << 10
	// minReportedGrowth is the size below which a doubling or halving of the data causes no report.
	minReportedGrowth = 16 << 20
	// maxReportedSizes limits the size of a Raft entry. The next report has the remaining partitions.
	maxReportedSizes = 1024
)

// DiskMeasurement is a node's measurement of its disk. The driver takes one, and asks Report what to tell the cluster.
//
// Each report is a Raft entry, so a node reports only what could change a decision of the planner. Suppose every node
// has 80 GB left below its low watermark. The sizes may then be wrong by an eighth of that, 10 GB, before a primary
// corrects them. With 8 GB left, an error of 1 GB is enough.
type DiskMeasurement struct {
	// CapacityBytes is the current value for topology.Node.CapacityBytes.
	CapacityBytes int64
	// PartitionBytes maps the index of each partition that the node leads to its size.
	PartitionBytes map[int]int64
}

// Report returns what the node self should commit, or false if t is accurate enough for the planner.
//
// The needed accuracy depends on the distance to the watermarks, so a cluster with plenty of room reports almost
// nothing. Any node may receive a partition, so the node with the least room determines the accuracy of the sizes.
// A doubling or halving is always reported, because a small node may join later.
func (s DiskMeasurement) Report(t *topology.Topology, self *topology.Node) (DiskMeasurement, bool) {
	errorOf := func(i int) int64 { return distance(s.PartitionBytes[i], t.SizeOf(t.Partitions[i])) }
	var measured, recorded, sizeError int64
	for i, size := range s.PartitionBytes {
		measured += size
		recorded += t.SizeOf(t.Partitions[i])
		sizeError += errorOf(i)
	}
	usage := t.DiskUsage()
	sizeTolerance := topology.MaxCapacityBytes
	for _, n := range t.Nodes {
		if n.State == topology.NodeActive && !n.ForwardOnly {
			sizeTolerance = min(sizeTolerance, spaceTolerance(n, usage))
		}
	}
	switch {
	case self.CapacityBytes == 0:
	case distance(s.CapacityBytes, self.CapacityBytes) > spaceTolerance(self, usage):
	case sizeError > max(sizeTolerance, recorded/100):
	case measured > 2*recorded+minReportedGrowth, recorded > 2*measured+minReportedGrowth:
	default:
		return DiskMeasurement{}, false
	}
	worstFirst := slices.SortedFunc(maps.Keys(s.PartitionBytes), func(a, b int) int {
		return cmp.Or(cmp.Compare(errorOf(b), errorOf(a)), cmp.Compare(a, b))
	})
	report := DiskMeasurement{CapacityBytes: s.CapacityBytes, PartitionBytes: make(map[int]int64)}
	for _, i := range worstFirst[:min(len(worstFirst), maxReportedSizes)] {
		report.PartitionBytes[i] = s.PartitionBytes[i]
	}
	return report, true
}

// spaceTolerance returns the error in bytes that matters for a node. Several primaries contribute to its usage, so
// each gets an eighth of the room, or of the gap between the watermarks.
func spaceTolerance(n *topology.Node, usage topology.DiskUsage) int64 {
	gap := topology.WatermarkHigh.Limit(n) - topology.WatermarkLow.Limit(n)
	return max(usage.Room(n, topology.WatermarkLow)/8, gap/8, minSpaceTolerance)
}

func distance(a, b int64) int64 { return max(a-b, b-a) }
