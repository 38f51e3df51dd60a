package topology

// PrimaryCounts returns the number of primaries on each node, by node ID. Nodes without a primary are omitted.
func (t *Topology) PrimaryCounts() map[string]int {
	counts := make(map[string]int, len(t.Nodes))
	for _, p := range t.Partitions {
		if p.Primary != "" {
			counts[p.Primary]++
		}
	}
	return counts
}

// BestPrimary returns the best primary for p among the replicas that eligible accepts, or nil if it accepts none.
// primaryCounts is the number of primaries on each node, as returned by [Topology.PrimaryCounts].
//
// The criteria, in order, are:
//
//  1. The most advanced Position.
//  2. A node that is not impaired.
//  3. A node for which [Node.CanBecomePrimary] is true.
//  4. The fewest primaries relative to the node's weight.
//  5. Replica order, rotated by the partition's index. The rotation spreads a failed node's partitions evenly.
func (t *Topology) BestPrimary(p *Partition, primaryCounts map[string]int, eligible func(*Replica, *Node) bool) *Node {
	var best *Node
	var bestPosition Position
	for k := range p.Replicas {
		r := &p.Replicas[(k+p.Index)%len(p.Replicas)]
		n := t.Node(r.Node)
		if n == nil || !eligible(r, n) {
			continue
		}
		order := r.Position.Compare(bestPosition)
		if best == nil || order > 0 || (order == 0 && isBetterPrimary(n, best, primaryCounts)) {
			best = n
			bestPosition = r.Position
		}
	}
	return best
}

// isBetterPrimary reports whether a is a strictly better primary than b, given equally up-to-date replicas.
func isBetterPrimary(a, b *Node, primaryCounts map[string]int) bool {
	if a.Impaired() != b.Impaired() {
		return b.Impaired()
	}
	if a.CanBecomePrimary() != b.CanBecomePrimary() {
		return a.CanBecomePrimary()
	}
	// Compare (primaries+1)/weight by cross-multiplying. MaxPartitions * MaxWeight needs 36 bits, hence int64.
	return int64(primaryCounts[a.ID]+1)*int64(b.Weight) < int64(primaryCounts[b.ID]+1)*int64(a.Weight)
}
