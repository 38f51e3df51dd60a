package fsm

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// ReportSpace sets Node.CapacityBytes of an active incarnation, and Topology.PartitionBytes of its partitions. It
// ignores the partitions of which the node is not the primary. It changes no Partition, so it runs no hooks.
type ReportSpace struct {
	Node           string
	Incarnation    uint64
	CapacityBytes  int64
	PartitionBytes map[int]int64 `json:",omitempty"` // by partition index
}

func (c ReportSpace) apply(d *draft) Outcome {
	if !d.isActiveIncarnation(c.Node, c.Incarnation) {
		return conflict(reasonInactiveIncarnation)
	}
	if !isValidCapacity(c.CapacityBytes) {
		return invalid("CapacityBytes: use 0 to 2^62")
	}
	sizes := make([]int64, len(d.next.Partitions))
	copy(sizes, d.next.PartitionBytes)
	sizesChanged := false
	for i, size := range c.PartitionBytes {
		if !isValidSize(size) {
			return invalid("PartitionBytes: use 0 to 2^45")
		}
		if p, ok := d.lookupPartition(i); ok && p.Primary == c.Node && sizes[i] != size {
			sizes[i] = size
			sizesChanged = true
		}
	}
	outcome := unchanged("the topology already has these sizes")
	if sizesChanged {
		d.next.PartitionBytes = sizes
		outcome = changed()
	}
	if n := d.next.Node(c.Node); n.CapacityBytes != c.CapacityBytes {
		d.mutableNode(n).CapacityBytes = c.CapacityBytes
		outcome = changed()
	}
	return outcome
}

// clearSize records that a partition is empty.
func (d *draft) clearSize(partition int) {
	if partition < len(d.next.PartitionBytes) && d.next.PartitionBytes[partition] != 0 {
		d.next.PartitionBytes = slices.Clone(d.next.PartitionBytes)
		d.next.PartitionBytes[partition] = 0
	}
}

func isValidCapacity(bytes int64) bool { return bytes >= 0 && bytes <= topology.MaxCapacityBytes }

func isValidSize(bytes int64) bool { return bytes >= 0 && bytes <= topology.MaxPartitionBytes }

// splitSizes returns the sizes after a split. It assumes equal halves until the primaries report again.
func splitSizes(sizes []int64) []int64 {
	halves := slices.Concat(sizes, sizes)
	for i := range halves {
		halves[i] /= 2
	}
	return halves
}

// checkSpace verifies the reported capacities and sizes.
func checkSpace(t *topology.Topology, report reportFunc) {
	if count := len(t.PartitionBytes); count != 0 && count != len(t.Partitions) {
		report("there are %d sizes for %d partitions", count, len(t.Partitions))
	}
	for i, size := range t.PartitionBytes {
		if !isValidSize(size) {
			report("partition %d has size %d", i, size)
		}
	}
	for _, n := range t.Nodes {
		if n != nil && !isValidCapacity(n.CapacityBytes) {
			report("node %s has capacity %d", n.ID, n.CapacityBytes)
		}
	}
}
