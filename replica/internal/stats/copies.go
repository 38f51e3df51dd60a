package stats

import (
	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/topology"
)

// copiesOf returns the progress of the learners of the local primaries.
func copiesOf(status *engine.Status) (copies []api.CopyStats) {
	for _, partition := range status.Partitions {
		for _, follower := range partition.Followers {
			if follower.InSync {
				continue
			}
			copies = append(copies, api.CopyStats{
				Partition:      topology.PartitionID(partition.Index),
				Node:           follower.Node,
				BytesLeft:      follower.Copy.BytesLeft,
				BytesPerSecond: follower.Copy.BytesPerSecond,
				SecondsLeft:    follower.Copy.SecondsLeft,
				FallingBehind:  follower.Copy.FallingBehind,
			})
		}
	}
	return copies
}

// mergeCopies returns the copies that the current primaries report, in the order of the partitions.
func mergeCopies(t *topology.Topology, responses []reportResponse) []api.CopyStats {
	type source struct{ node, partition string }
	reported := make(map[source][]api.CopyStats)
	for _, response := range responses {
		for _, progress := range response.report.Copies {
			key := source{node: response.node.ID, partition: progress.Partition}
			reported[key] = append(reported[key], progress)
		}
	}
	copies := []api.CopyStats{}
	for _, p := range t.Partitions {
		copies = append(copies, reported[source{node: p.Primary, partition: p.ID}]...)
	}
	return copies
}

// collectCopies sends one series per receiving node, because there may be thousands of learners.
func collectCopies(out metricWriter, status *engine.Status) {
	out.gauge("replica_catch_up_log_bytes", "Size of the older log entries that this node keeps for other replicas.",
		float64(status.ArchiveBytes))
	totals := make(map[string]api.CopyStats)
	for _, progress := range copiesOf(status) {
		progress.BytesLeft += totals[progress.Node].BytesLeft
		progress.BytesPerSecond += totals[progress.Node].BytesPerSecond
		totals[progress.Node] = progress
	}
	for node, total := range totals {
		out.gauge("replica_copy_remaining_bytes", "Estimated data and log that a node's learners need from this node.",
			float64(total.BytesLeft), "node", node)
		out.gauge("replica_copy_bytes_per_second", "Recent rate of the copies to a node.",
			total.BytesPerSecond, "node", node)
		if total.SecondsLeft >= 0 {
			out.gauge("replica_copy_remaining_seconds", "Estimated time until the copies to a node finish.",
				total.SecondsLeft, "node", node)
		}
	}
}
