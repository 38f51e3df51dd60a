package topology

import "slices"

// UnreachableNode describes a node that is alive, but to which primaries cannot replicate their writes.
// Typical causes are a blocked service port and a slow store.
type UnreachableNode struct {
	// Node is the node's ID.
	Node string
	// MissedFrom lists the IDs of the primaries whose writes the node has missed, in sorted order.
	MissedFrom []string
}

// UnreachableNodes returns the active nodes that are marked as unreachable, sorted by ID. It takes
// O(partitions) time for each such node.
//
// A node is marked when a majority of the primaries that replicate to it have removed it from an in-sync set. The mark
// is cleared when all of its replicas have caught up.
func (t *Topology) UnreachableNodes() []UnreachableNode {
	var nodes []UnreachableNode
	for _, n := range t.Nodes {
		if n.Unreachable && n.State == NodeActive {
			missedFrom, _ := t.MissedWrites(n.ID)
			nodes = append(nodes, UnreachableNode{Node: n.ID, MissedFrom: missedFrom})
		}
	}
	return nodes
}

// MissedWrites examines the other nodes that replicate to the given node as primaries. It returns the sorted IDs of
// those whose writes the node has missed (see Replica.Missed), and the total number of such primaries.
func (t *Topology) MissedWrites(nodeID string) (missedFrom []string, total int) {
	missedByPrimary := make(map[string]bool)
	for _, p := range t.Partitions {
		r := p.Replica(nodeID)
		if r != nil && p.Primary != "" && p.Primary != nodeID {
			missedByPrimary[p.Primary] = missedByPrimary[p.Primary] || r.Missed
		}
	}
	for primary, missed := range missedByPrimary {
		if missed {
			missedFrom = append(missedFrom, primary)
		}
	}
	slices.Sort(missedFrom)
	return missedFrom, len(missedByPrimary)
}
