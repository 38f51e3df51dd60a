package stats

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/skshohagmiah/clusterkit/replica/internal/scrub"
)

// CollectScrub sends the metrics of a node's scrub.
func CollectScrub(metrics chan<- prometheus.Metric, stats scrub.Stats) {
	out := metricWriter(metrics)
	out.counter("replica_scrub_bytes_total", "Bytes that scrubs have read on this node, or have compared on all "+
		"replicas of its primaries.", stats.Bytes)
	const help = "Ranges in which this node, as the primary, has found different checksums."
	out.counter("replica_scrub_mismatches_total", help, stats.Outvoted, "verdict", "outvoted")
	out.counter("replica_scrub_mismatches_total", help, stats.NoMajority, "verdict", "no_majority")
	if stats.Interval > 0 {
		out.gauge("replica_scrub_age_seconds", "Age of this node's last complete pass: the longest time that one of "+
			"its replicas has gone without a scrub.", stats.Age.Seconds())
	}
}
