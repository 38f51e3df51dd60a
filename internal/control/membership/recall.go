package membership

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/topology"
)

// RecallObservation is the input of RecallTargets. Its functions take the UUID of a node.
type RecallObservation struct {
	// IsAlive reports whether gossip considers the node alive.
	IsAlive func(uuid string) bool
	// IsRaftServer reports whether the node is in the Raft configuration.
	IsRaftServer func(uuid string) bool
}

// RecallTargets returns the nodes that a voter recalls, so that none of them bootstraps a second cluster
// after losing its DataDir. They are the missing members, and the bootstrap node even after it has left.
// A retired node is omitted once Raft has stopped calling it, unless it is the bootstrap node.
func RecallTargets(t *topology.Topology, o RecallObservation) []topology.NodeAddress {
	var targets []topology.NodeAddress
	retired := t.RetiredNodes()
	for _, n := range t.Nodes {
		present := n.State == topology.NodeActive && o.IsAlive(n.UUID)
		forgotten := retired[n.ID] && n.ID != t.BootstrapNode.ID && !o.IsRaftServer(n.UUID)
		if !present && !forgotten {
			targets = append(targets, topology.NodeAddress{ID: n.ID, RaftAddr: n.RaftAddr})
		}
	}
	former := t.BootstrapNode
	hasAddress := func(n *topology.Node) bool {
		return n.RaftAddr == former.RaftAddr && (n.ID == former.ID || n.State == topology.NodeActive)
	}
	if former.ID != "" && !slices.ContainsFunc(t.Nodes, hasAddress) {
		targets = append(targets, former)
	}
	return targets
}
