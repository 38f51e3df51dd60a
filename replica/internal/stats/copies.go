package stats

import (
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// copiesOf returns the progress of the learners of the local primaries.
func copiesOf(status *engine.Status) (copies []tableapi.CopyStats) {
	for _, partition := range status.Partitions {
		for _, follower := range partition.Followers {
			if !follower.Copying {
				continue
			}
			copies = append(copies, tableapi.CopyStats{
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

// mergeCopies returns the copies that the current primaries report, and the snapshots of state machines, in the order
// of the partitions.
func mergeCopies(t *topology.Topology, responses []reportResponse) []tableapi.CopyStats {
	type source struct{ node, partition string }
	reported := make(map[source][]tableapi.CopyStats)
	snapshots := make(map[string][]tableapi.CopyStats)
	for _, response := range responses {
		for _, progress := range response.report.Copies {
			if progress.Machine != "" {
				snapshots[progress.Partition] = append(snapshots[progress.Partition], progress)
				continue
			}
			key := source{node: response.node.ID, partition: progress.Partition}
			reported[key] = append(reported[key], progress)
		}
	}
	copies := []tableapi.CopyStats{}
	for _, p := range t.Partitions {
		copies = append(copies, reported[source{node: p.Primary, partition: p.ID}]...)
		copies = append(copies, snapshots[p.ID]...)
	}
	return copies
}

// collectCopies sends totals, because there may be thousands of learners.
func collectCopies(out metricWriter, status *engine.Status) {
	out.gauge("replica_catch_up_log_bytes", "Size of the older log entries that this node keeps for other replicas.",
		float64(status.CatchUpLogBytes))
	var total tableapi.CopyStats
	for _, progress := range copiesOf(status) {
		total.BytesLeft += progress.BytesLeft
		total.BytesPerSecond += progress.BytesPerSecond
		if total.SecondsLeft < 0 || progress.SecondsLeft < 0 {
			total.SecondsLeft = -1
		} else {
			total.SecondsLeft = max(total.SecondsLeft, progress.SecondsLeft)
		}
	}
	out.gauge("replica_copy_remaining_bytes", "Estimated data and log that learners need from this node.",
		float64(total.BytesLeft))
	out.gauge("replica_copy_bytes_per_second", "Recent rate of the copies from this node.", total.BytesPerSecond)
	out.gauge("replica_copy_remaining_seconds", "Estimated time until the copies from this node finish, or -1.",
		total.SecondsLeft)
}
