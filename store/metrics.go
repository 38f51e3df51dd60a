package store

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
)

// counters has the totals of one node since its start. counterHelp describes them.
type counters struct{ changes, catchUps, copies atomic.Uint64 }

var counterHelp = map[string]string{
	"changes":   "Changes that this node's store has applied, in any role.",
	"catch_ups": "Replicas of this node that have returned by fetching only the changes that they had missed.",
	"copies":    "Whole partitions that this node's store has loaded.",
}

// Counts implements attach.Store.
func (a attachment) Counts() map[string]uint64 {
	c := &a.counters
	return map[string]uint64{"changes": c.changes.Load(), "catch_ups": c.catchUps.Load(), "copies": c.copies.Load()}
}

func (s *Store) collectMetrics(out chan<- prometheus.Metric) {
	for name, count := range (attachment{s}).Counts() {
		description := prometheus.NewDesc("clusterkit_store_"+name+"_total", counterHelp[name], nil, nil)
		out <- prometheus.MustNewConstMetric(description, prometheus.CounterValue, float64(count))
	}
}
