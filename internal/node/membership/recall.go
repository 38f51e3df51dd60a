package membership

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// RecallTargets returns the nodes that a voter recalls, so that none of them bootstraps a second cluster
// after losing its DataDir. They are the missing members, and the bootstrap node even after it has left.
// A retired node is omitted unless it still votes or is the bootstrap node.
//
// isAlive reports the state of a node in gossip, and voters has the UUIDs of the voters.
func RecallTargets(t *topology.Topology, isAlive func(uuid string) bool, voters []string) []topology.NodeAddress {
	var targets []topology.NodeAddress
	retired := t.RetiredNodes()
	for _, n := range t.Nodes {
		present := n.State == topology.NodeActive && isAlive(n.UUID)
		forgotten := retired[n.ID] && n.ID != t.BootstrapNode.ID && !slices.Contains(voters, n.UUID)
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
