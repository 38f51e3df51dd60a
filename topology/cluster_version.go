package topology

// maxClusterVersion is the upper limit of a cluster version. Raft entries and snapshots store it in one byte.
const maxClusterVersion = 255

// HighestClusterVersion returns the highest cluster version that every node supports, including the nodes that are
// down. An operator can raise ClusterVersion up to it. Without nodes, the result is ClusterVersion.
func (t *Topology) HighestClusterVersion() int {
	if len(t.Nodes) == 0 {
		return t.ClusterVersion
	}
	highest := maxClusterVersion
	for _, n := range t.Nodes {
		highest = min(highest, max(n.MaxClusterVersion, 1))
	}
	return highest
}
