package workload

import "github.com/skshohagmiah/clusterkit"

// SetBytesInTransit changes the limit for the checkpoints that a node has in transit to one follower.
func SetBytesInTransit(node *clusterkit.ClusterKit, limit int64) {
	setOf(node).inTransit.SetLimit(limit)
}
