package topology

import "github.com/skshohagmiah/clusterkit/internal/version"

// maxClusterVersion is the upper limit of a cluster version. Raft entries and snapshots store it in one byte.
const maxClusterVersion = 255

// clusterVersions returns the range of cluster versions that the node supports.
func (n *Node) clusterVersions() version.Range {
	return version.Range{Min: max(n.MinClusterVersion, 1), Max: max(n.MaxClusterVersion, 1)}
}

// SupportsClusterVersion reports whether the node's release can be a member of a cluster that has version v.
func (n *Node) SupportsClusterVersion(v int) bool { return n.clusterVersions().Contains(v) }

// HighestClusterVersion returns the highest cluster version that every node supports, including the nodes that are
// down. An operator can raise ClusterVersion up to it. Without nodes, the result is ClusterVersion.
func (t *Topology) HighestClusterVersion() int {
	if len(t.Nodes) == 0 {
		return t.ClusterVersion
	}
	highest := maxClusterVersion
	for _, n := range t.Nodes {
		highest = min(highest, n.clusterVersions().Max)
	}
	return highest
}
