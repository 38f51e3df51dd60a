package topology

import "slices"

// IsLastOutsideZone reports whether a node is outside the zone of p's primary, and no other in-sync replica of p is.
// Its replica must then stay in the in-sync set, or join it, even if it is slow. The loss of the primary's zone would
// otherwise take p offline.
//
// Suppose that the primary and node b are in one zone, and node c is in another. The result is true for c, whether
// or not c is in-sync, and false for b. If b is in-sync in a third zone instead, it is false for c.
//
// isLeaving, which may be nil, reports whether the caller has already asked for the removal of a node's replica. Such a
// replica does not count, so two slow ones cannot each leave because of the other. Nodes without a zone form one zone.
// The result is false for an unknown node, and while p is offline.
func (t *Topology) IsLastOutsideZone(p *Partition, nodeID string, isLeaving func(nodeID string) bool) bool {
	standsIn := func(r Replica) bool {
		return r.Node != nodeID && r.State == ReplicaInSync && t.InDifferentZones(p.Primary, r.Node) &&
			(isLeaving == nil || !isLeaving(r.Node))
	}
	return t.InDifferentZones(p.Primary, nodeID) && !slices.ContainsFunc(p.Replicas, standsIn)
}

// InDifferentZones reports whether both nodes exist, and have different values of Node.Zone.
func (t *Topology) InDifferentZones(nodeID, otherID string) bool {
	n, other := t.Node(nodeID), t.Node(otherID)
	return n != nil && other != nil && n.Zone != other.Zone
}
