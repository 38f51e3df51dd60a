package fsm

import (
	"cmp"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// PrimaryCounts returns the number of primaries on each node, by node ID. Nodes without a primary are omitted.
func PrimaryCounts(t *topology.Topology) map[string]int {
	counts := make(map[string]int, len(t.Nodes))
	for _, p := range t.Partitions {
		if p.Primary != "" {
			counts[p.Primary]++
		}
	}
	return counts
}

// BestPrimary returns the best primary for p among the replicas that eligible accepts, or nil if it accepts none.
// counts comes from [PrimaryCounts]. A caller that makes several choices updates it.
//
// The criteria, in order, are:
//
//  1. The newest position. Positions are known only in an election.
//  2. A disk that responds, and then a replica that is not damaged.
//  3. The fitter node, if one of them is [topology.Unfit] or worse.
//  4. A node for which [topology.Node.CanBecomePrimary] is true.
//  5. The node that can do the most of the partition's work; see [topology.Penalty].
//  6. The fewest primaries relative to the node's weight.
//  7. Replica order, rotated by the partition's index. The rotation spreads a failed node's partitions evenly.
func BestPrimary(
	t *topology.Topology, p *topology.Partition, counts map[string]int,
	eligible func(*topology.Replica, *topology.Node) bool,
) *topology.Node {
	var best *topology.Node
	var bestPosition topology.Position
	for k := range p.Replicas {
		r := &p.Replicas[(k+p.Index)%len(p.Replicas)]
		n := t.Node(r.Node)
		if n == nil || !eligible(r, n) {
			continue
		}
		order := r.Position.Compare(bestPosition)
		isBetter := best == nil || order > 0 || (order == 0 && IsBetterPrimary(t, p, counts, n, best))
		if order == 0 && best != nil && r.Damaged() != p.Replica(best.ID).Damaged() &&
			min(n.Suspension.Fitness(), best.Suspension.Fitness()) > topology.Stuck {
			isBetter = !r.Damaged()
		}
		if isBetter {
			best = n
			bestPosition = r.Position
		}
	}
	return best
}

// IsBetterPrimary reports whether a is a strictly better primary of p than b, given equally up-to-date replicas.
// If counts is nil, it ignores their shares of the primaries.
func IsBetterPrimary(t *topology.Topology, p *topology.Partition, counts map[string]int, a, b *topology.Node) bool {
	if IsRefuge(a, b) || IsRefuge(b, a) {
		return IsRefuge(a, b)
	}
	if a.CanBecomePrimary() != b.CanBecomePrimary() {
		return a.CanBecomePrimary()
	}
	if order := cmp.Compare(t.Penalty(p, a), t.Penalty(p, b)); order != 0 {
		return order < 0
	}
	// Compare (primaries+1)/weight by cross-multiplying. MaxPartitions * MaxWeight needs 36 bits, hence int64.
	return counts != nil && int64(counts[a.ID]+1)*int64(b.Weight) < int64(counts[b.ID]+1)*int64(a.Weight)
}

// IsRefuge reports whether from is unfit, and n is fitter. Even a cordoned or stopping n is then the better primary.
func IsRefuge(n, from *topology.Node) bool {
	return from.Suspension.IsUnfit() && n.Suspension.Fitness() > from.Suspension.Fitness()
}

// MustHandOver reports whether the primary role of p has to leave n, so that its move is not optional.
func MustHandOver(t *topology.Topology, p *topology.Partition, n *topology.Node) bool {
	return !n.CanStayPrimary() || t.Penalty(p, n) > 0
}

// Placeable reports whether p can be given a new set of empty replicas. The partition must have no replicas. If it
// had data before, it must be marked as Lost.
func Placeable(t *topology.Topology, p *topology.Partition) bool {
	return len(p.Replicas) == 0 && (p.Epoch == 0 || p.Lost)
}
