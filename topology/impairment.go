package topology

// Impairment is a fault that a running node has reported about itself.
type Impairment string

const (
	// ImpairmentNone means normal operation.
	ImpairmentNone Impairment = ""
	// ImpairmentDiskFull means that the node has too little disk space to accept writes.
	ImpairmentDiskFull Impairment = "disk full"
	// ImpairmentDiskSlow means that the node's disk completes writes, but too slowly.
	ImpairmentDiskSlow Impairment = "disk slow"
	// ImpairmentDiskStuck means that a write to the node's disk does not return.
	ImpairmentDiskStuck Impairment = "disk stuck"
)

// Valid reports whether i is one of the constants of this package.
func (i Impairment) Valid() bool {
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
