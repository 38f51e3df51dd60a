package cache

import (
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// counters holds the totals of one cache on one node. The help texts in collect describe them.
type counters struct {
	hits, misses, evictions              atomic.Int64
	loads, failedLoads, loadMicroseconds atomic.Int64
	invalidations, failedInvalidations   atomic.Int64
	directLoads                          [statusCount]atomic.Int64 // by the status that caused them
}

var directLoadReasons = map[status]string{
	statusNoOwner:      "no_owner",
	statusIncompatible: "incompatible",
	statusTooLarge:     "too_large",
	statusUnreachable:  "unreachable",
	statusMoving:       "moving",
}

func (c *counters) countLoad(result status, duration time.Duration) {
	c.loads.Add(1)
	c.loadMicroseconds.Add(duration.Microseconds())
	if result == statusLoadFailed {
		c.failedLoads.Add(1)
	}
}

// collect sends the metrics of the cache.
func (s *service) collect(out chan<- prometheus.Metric) {
	describe := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc("clusterkit_cache_"+name, help, labels, prometheus.Labels{"cache": s.name})
	}
	counter := func(name, help string, value float64) {
		out <- prometheus.MustNewConstMetric(describe(name, help), prometheus.CounterValue, value)
	}
	gauge := func(name, help string, value float64) {
		out <- prometheus.MustNewConstMetric(describe(name, help), prometheus.GaugeValue, value)
	}
	c := &s.counters
	counter("hits_total", "Gets that this node served from memory as the owner.", float64(c.hits.Load()))
	counter("misses_total", "Gets that started or joined a load on this node as the owner.", float64(c.misses.Load()))
	counter("evictions_total", "Entries that were evicted to stay within MaxBytes.", float64(c.evictions.Load()))
	counter("loads_total", "Finished loads, including direct loads.", float64(c.loads.Load()))
	counter("load_errors_total", "Loads that failed, panicked or timed out.", float64(c.failedLoads.Load()))
	counter("load_seconds_total", "Total duration of the finished loads.", float64(c.loadMicroseconds.Load())/1e6)
	counter("invalidations_total", "Successful calls of Invalidate.", float64(c.invalidations.Load()))
	counter("invalidation_errors_total", "Calls of Invalidate that no owner confirmed.",
		float64(c.failedInvalidations.Load()))
	running, waiting := s.loader.count()
	gauge("loads_waiting", "Loads that wait because of Options.MaxLoads.", float64(waiting))
	gauge("loads_in_flight", "Running loaders, including those that timed out.", float64(running))
	gauge("entries", "Cached values.", float64(s.shard.entries.EstimatedSize()))
	gauge("bytes", "Memory of the entries.", float64(s.shard.entries.WeightedSize()))
	gauge("max_bytes", "The value of Options.MaxBytes.", float64(s.options.MaxBytes))
	direct := describe("direct_loads_total", "Gets that bypassed the owner and ran the loader.", "reason")
	for cause, reason := range directLoadReasons {
		count := float64(c.directLoads[cause].Load())
		out <- prometheus.MustNewConstMetric(direct, prometheus.CounterValue, count, reason)
	}
}
