package stats

import (
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/reconcile"
)

// Collect sends the current metrics. Their help texts are their documentation.
func (r *Reporter) Collect(out chan<- prometheus.Metric) {
	var status engine.Status
	r.server.Inspect(func(e *engine.Engine) {
		status = engine.Status{Status: e.Replication.AwakeStatus(), Tables: e.Tables.Status()}
	})
	r.collectTables(out, &status)
	r.collectReplication(out, &status)
	collectCopies(out, &status)
	r.localMachines().collect(out)
	r.collectStorage(out)
	for table, backlog := range r.backlogs() {
		collectBacklog(out, table, backlog)
	}
}

func (r *Reporter) engineStatus() (status engine.Status) {
	r.server.Inspect(func(e *engine.Engine) { status = e.Status() })
	return status
}

// replicationLag returns the longest current wait of a local primary for an in-sync replica.
func replicationLag(status *engine.Status) (lag time.Duration) {
	for _, partition := range status.Partitions {
		for _, follower := range partition.Followers {
			if follower.InSync {
				lag = max(lag, follower.Lag)
			}
		}
	}
	return lag
}

func (r *Reporter) collectTables(out metricWriter, status *engine.Status) {
	partitions, _ := r.partitionSizes()
	sizes := sumByTable(partitions)
	tables := r.counters.latestTables()
	for name, table := range tables.byName {
		label := []string{"table", name}
		for op := range operationCount {
			collectOperation(out, name, op, &table.operations[op])
		}
		if name == "" {
			continue
		}
		out.gauge("table_keys", "Estimated keys in the partitions that this node is the primary of.",
			float64(sizes[table.id].Keys), label...)
		out.gauge("table_bytes", "Estimated size of the keys and values in the partitions that this node is the "+
			"primary of.", float64(sizes[table.id].Bytes), label...)
		out.gauge("table_watchers", "Watch requests that wait on this node.", float64(table.watchers.Load()), label...)
		out.counter("table_expirations_total", "Keys that this node has expired as their primary.",
			status.Tables.Expirations[tables.topology.Table(name).StorageName()], label...)
		out.counter("table_conflicts_total", "Updates and transactions that had to run again, because their reads "+
			"had changed.", table.conflicts.Load(), label...)
		out.counter("table_failed_conditions_total", "Writes that were refused because of their condition.",
			table.failedConditions.Load(), label...)
		const help = "Calls of this process that gave up with ErrUnavailable or ErrUnknown, after their retries."
		out.counter("table_failed_calls_total", help, table.unavailableCalls.Load(),
			"table", name, "outcome", "unavailable")
		out.counter("table_failed_calls_total", help, table.unknownCalls.Load(),
			"table", name, "outcome", "unknown")
	}
}

// collectBacklog sends the state of the Reconcile calls of a table.
func collectBacklog(out metricWriter, table string, backlog reconcile.Backlog) {
	full := 0.0
	if backlog.PoolFull() {
		full = 1
	}
	out.gauge("replica_parked_keys", "Keys that this node is the primary of, and whose Reconcile "+
		"function crashes the process.", float64(backlog.Parked), "table", table)
	out.gauge("replica_reconcile_running_calls", "Reconcile calls that run on this node.",
		float64(backlog.Running), "table", table)
	out.gauge("replica_reconcile_queued_keys", "Keys that are due for a Reconcile call on this node, and wait for a "+
		"worker. Above about 30,000, it is an estimate.", float64(backlog.Queued), "table", table)
	out.gauge("replica_reconcile_oldest_wait_seconds", "How long the oldest queued key on this node has waited for "+
		"its Reconcile call, or 0.", backlog.OldestWait.Seconds(), "table", table)
	out.gauge("replica_reconcile_pool_full", "1 if keys wait because of the limit on concurrent Reconcile calls.",
		full, "table", table)
}

// collectOperation writes nothing for an operation without requests. Most tables use only a few operations.
func collectOperation(out metricWriter, table string, op operation, counters *operationCounters) {
	requests := counters.latency.counts().total()
	if requests == 0 {
		return
	}
	name := operationNames[op]
	out.counter("table_requests_total", "Requests that this node has completed, including errors.",
		requests, "table", table, "operation", name)
	for reason := failureNone + 1; reason < failureCount; reason++ {
		out.counter("table_errors_total", "Requests that this node could not serve.",
			counters.failures[reason].Load(), "table", table, "operation", name, "reason", failureNames[reason])
	}
	if op != operationWatch {
		out.histogram("table_request_duration_seconds", "Time from the arrival of a request until its response.",
			&counters.latency, "table", table, "operation", name)
	}
}

func (r *Reporter) collectReplication(out metricWriter, status *engine.Status) {
	out.histogram("replica_fsync_duration_seconds", "Duration of a durable write to the log.", &r.counters.logWrites)
	out.gauge("replica_lag_seconds", "Longest current wait of a primary on this node for an in-sync replica.",
		replicationLag(status).Seconds())
	out.gauge("replica_requests_in_flight", "Requests that the primaries on this node work on, including watches.",
		float64(status.Tables.Operations))
	out.gauge("replica_queue_bytes", "Size of the writes that wait for admission.", float64(status.Tables.QueuedBytes))
	out.gauge("replica_unapplied_bytes", "Size of the log entries that wait for their commit or for storage.",
		float64(status.UnappliedBytes))
	out.gauge("replica_row_cache_bytes", "Size of the cached records and key ranges.",
		float64(status.Tables.CachedBytes))
	out.gauge("replica_log_bytes", "Size of the log entries in memory.",
		float64(status.RetainedBytes+status.UnappliedBytes))
	out.gauge("replica_possible_losses", "Failovers to this node that may have lost writes of a PrimaryOnly table, "+
		"counted once per table and partition since the node started.", float64(r.counters.possibleLosses.Load()))
}

func (r *Reporter) collectStorage(out metricWriter) {
	storage := r.server.Storage()
	stats := storage.Stats()
	full := 0.0
	if storage.Full() {
		full = 1
	}
	out.gauge("replica_storage_full", "1 if the storage refuses writes that add data.", full)
	out.gauge("replica_disk_bytes", "Size of the table files.", float64(stats.DiskBytes))
	if stats.FreeBytes >= 0 {
		out.gauge("replica_disk_free_bytes", "Free space of the file system, or the rest of the memory budget.",
			float64(stats.FreeBytes))
	}
	out.gauge("replica_memtable_bytes", "Size of pebble's memtables.", float64(stats.MemtableBytes))
	out.gauge("replica_l0_sublevels", "Sublevels in level 0 of pebble. Writes slow down above 8.",
		float64(stats.L0Sublevels))
	out.gauge("replica_compaction_debt_bytes", "Estimated size of the data that pebble has yet to compact.",
		float64(stats.CompactionDebtBytes))
	out.counter("replica_write_stalls_total", "Writes to storage that waited for a flush or a compaction.",
		stats.WriteStalls)
	out.counter("replica_cache_hits_total", "Reads of a block that was in the cache.", stats.CacheHits)
	out.counter("replica_cache_misses_total", "Reads of a block that was not in the cache.", stats.CacheMisses)
}

// metricWriter emits the samples of one scrape. Its methods add the prefix "clusterkit_" to the name.
// Their labels are alternating names and values.
type metricWriter chan<- prometheus.Metric

func (w metricWriter) gauge(name, help string, value float64, labels ...string) {
	w <- prometheus.MustNewConstMetric(describeMetric(name, help, labels), prometheus.GaugeValue, value)
}

func (w metricWriter) counter(name, help string, value int64, labels ...string) {
	w <- prometheus.MustNewConstMetric(describeMetric(name, help, labels), prometheus.CounterValue, float64(value))
}

func (w metricWriter) histogram(name, help string, h *histogram, labels ...string) {
	cumulative := make(map[float64]uint64, boundedBuckets)
	total := uint64(0)
	for bucket, count := range h.counts() {
		total += uint64(count) //#nosec G115 -- not negative
		if bucket < boundedBuckets {
			cumulative[bucketBound(bucket)] = total
		}
	}
	w <- prometheus.MustNewConstHistogram(describeMetric(name, help, labels), total, h.sumSeconds(), cumulative)
}

func describeMetric(name, help string, labels []string) *prometheus.Desc {
	values := make(prometheus.Labels, len(labels)/2)
	for pair := range slices.Chunk(labels, 2) {
		values[pair[0]] = pair[1]
	}
	return prometheus.NewDesc("clusterkit_"+name, help, nil, values)
}
