package fsm

import (
	"cmp"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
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

// Ranking compares nodes as primaries.
type Ranking struct {
	// Primaries is the number of primaries on each node, by node ID. A caller that makes several choices updates it.
	Primaries map[string]int
	// Suitability says which nodes can do the work of a partition.
	Suitability topology.Suitability
}

// NewRanking returns the ranking of the nodes of t.
func NewRanking(t *topology.Topology) Ranking {
	return Ranking{Primaries: PrimaryCounts(t), Suitability: t.Suitability()}
}

// BestPrimary returns the best primary for p among the replicas that eligible accepts, or nil if it accepts none.
//
// The criteria, in order, are:
//
//  1. The newest position. Positions are known only in an election.
//  2. In a partition with damage, a disk that responds, and then a replica that is not damaged.
//  3. A node that is not impaired.
//  4. A node for which [CanBecomePrimary] is true.
//  5. The node that can do the most of the partition's work; see [topology.Suitability].
//  6. The fewest primaries relative to the node's weight.
//  7. Replica order, rotated by the partition's index. The rotation spreads a failed node's partitions evenly.
func BestPrimary(
	t *topology.Topology, p *topology.Partition, ranking Ranking,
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
		if order == 0 && best != nil && p.HasDamage() {
			order = cmp.Compare(readabilityOf(r, n), readabilityOf(p.Replica(best.ID), best))
		}
		if best == nil || order > 0 || (order == 0 && ranking.IsBetterPrimary(p, n, best)) {
			best = n
			bestPosition = r.Position
		}
	}
	return best
}

// readability orders replicas by how much of their data they can read.
type readability int

const (
	readsNothing readability = iota
	readsSomeKeys
	readsAllKeys
)

func readabilityOf(r *topology.Replica, n *topology.Node) readability {
	switch {
	case n.Impairment == topology.ImpairmentDiskStuck:
		return readsNothing
	case r.Damaged():
		return readsSomeKeys
	}
	return readsAllKeys
}

// IsBetterPrimary reports whether a is a strictly better primary of p than b, given equally up-to-date replicas.
func (r Ranking) IsBetterPrimary(p *topology.Partition, a, b *topology.Node) bool {
	if a.Impaired() != b.Impaired() {
		return b.Impaired()
	}
	if CanBecomePrimary(a) != CanBecomePrimary(b) {
		return CanBecomePrimary(a)
	}
	if order := cmp.Compare(r.Suitability.Shortfall(p, a), r.Suitability.Shortfall(p, b)); order != 0 {
		return order < 0
	}
	// Compare (primaries+1)/weight by cross-multiplying. MaxPartitions * MaxWeight needs 36 bits, hence int64.
	return int64(r.Primaries[a.ID]+1)*int64(b.Weight) < int64(r.Primaries[b.ID]+1)*int64(a.Weight)
}

// CanBecomePrimary reports whether the node should be assigned new primary roles.
func CanBecomePrimary(n *topology.Node) bool { return n.Eligible() && CanStayPrimary(n) }

// CanStayPrimary reports whether the node should keep its current primary roles.
func CanStayPrimary(n *topology.Node) bool {
	return n.InService() && n.RestartTTL == 0 && !n.Flapping && !n.Unreachable && !n.Impaired()
}

// Placeable reports whether p can be given a new set of empty replicas. The partition must have no replicas. If it
// had data before, it must be marked as Lost, or the cluster must allow unclean promotion.
func Placeable(t *topology.Topology, p *topology.Partition) bool {
	return len(p.Replicas) == 0 && (p.Epoch == 0 || p.Lost || t.Config.AllowUncleanPromotion)
}
