package topology

// IsValidImpairment reports whether i is one of the constants of its type.
func IsValidImpairment(i Impairment) bool {
	return i == ImpairmentNone || i == ImpairmentDiskFull || i == ImpairmentDiskSlow || i == ImpairmentDiskStuck
}

// Impaired reports whether the node is active and has reported an impairment.
func (n *Node) Impaired() bool { return n.State == NodeActive && n.Impairment != ImpairmentNone }

// ImpairedNode names an active node and the impairment that it has reported.
type ImpairedNode struct {
	// Node is the node's ID.
	Node string `json:"node"`
	// Reason is the reported impairment.
	Reason Impairment `json:"reason"`
}

// ImpairedNodes returns the active nodes that have reported an impairment, sorted by ID.
func (t *Topology) ImpairedNodes() []ImpairedNode {
	var nodes []ImpairedNode
	for _, n := range t.Nodes {
		if n.Impaired() {
			nodes = append(nodes, ImpairedNode{Node: n.ID, Reason: n.Impairment})
		}
	}
	return nodes
}
