package topology

import "slices"

// Change is one partition that differs between two topologies. Before is nil if the partition is new.
type Change struct {
	Before, After *Partition
}

// Diff returns the partitions that differ between two topologies, in index order. A nil topology has no partitions.
//
// Successive versions share unchanged partitions, so Diff usually costs one pointer comparison per partition. A
// topology that was decoded from a snapshot shares nothing, and Diff compares it by value.
func Diff(before, after *Topology) []Change {
	if after == nil {
		return nil
	}
	var changes []Change
	for i, next := range after.Partitions {
		var prev *Partition
		if before != nil && i < len(before.Partitions) {
			prev = before.Partitions[i]
		}
		if prev != next && (prev == nil || !prev.equal(next)) {
			changes = append(changes, Change{Before: prev, After: next})
		}
	}
	return changes
}

// equal reports whether p and q have the same committed state.
func (p *Partition) equal(q *Partition) bool {
	if p.Lost != q.Lost || p.Losses != q.Losses || p.ID != q.ID || p.Index != q.Index || p.Version != q.Version ||
		p.Epoch != q.Epoch || p.Primary != q.Primary || p.PrimaryIncarnation != q.PrimaryIncarnation ||
		p.Recovered != q.Recovered || p.LossIndex != q.LossIndex || p.FormerPrimary != q.FormerPrimary ||
		!slices.Equal(p.Absentees, q.Absentees) || !slices.Equal(p.Replicas, q.Replicas) {
		return false
	}
	if p.Move == nil || q.Move == nil {
		return p.Move == q.Move
	}
	return *p.Move == *q.Move
}
