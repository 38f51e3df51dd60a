package membership

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// RecallTargets returns the nodes that a voter recalls, so that none of them bootstraps a second cluster
// after losing its DataDir. They are the missing members, and the bootstrap node even after it has left.
// A retired node is omitted once Raft has stopped calling it, unless it is the bootstrap node.
//
// isAlive reports the state of a node in gossip, and isRaftServer whether it is in the Raft configuration.
func RecallTargets(t *topology.Topology, isAlive, isRaftServer func(uuid string) bool) []topology.NodeAddress {
	var targets []topology.NodeAddress
	retired := t.RetiredNodes()
	for _, n := range t.Nodes {
		present := n.State == topology.NodeActive && isAlive(n.UUID)
		forgotten := retired[n.ID] && n.ID != t.BootstrapNode.ID && !isRaftServer(n.UUID)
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
