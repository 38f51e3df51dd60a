package stats

import (
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// A node samples its counters every sampleInterval and keeps maxSamples. The recent load is the difference
// between the counters and the oldest sample, so it covers 8 to 10 s.
const (
	sampleInterval = 2 * time.Second
	maxSamples     = 5
)

// activity is the work that a node has done during a period.
type activity struct {
	period      time.Duration
	tables      map[tableID]tableLoad
	logWrites   bucketCounts
	writeStalls int64
}

// tableLoad excludes watches, except in failures.
type tableLoad struct {
	reads, writes, failures int64
	latency                 bucketCounts
}

// perSecond returns the rate of events that were counted during the period.
func (l *activity) perSecond(count int64) float64 {
	if l.period <= 0 {
		return 0
	}
	return float64(count) / l.period.Seconds()
}

// subtract removes the load of an earlier period with the same start.
func (l *activity) subtract(earlier *activity) {
	l.period -= earlier.period
	for id, table := range l.tables {
		before := earlier.tables[id]
		l.tables[id] = tableLoad{
			reads: table.reads - before.reads, writes: table.writes - before.writes,
			failures: table.failures - before.failures, latency: table.latency.minus(before.latency),
		}
	}
	l.logWrites = l.logWrites.minus(earlier.logWrites)
	l.writeStalls -= earlier.writeStalls
}

// totalLoad returns the load since the node has started.
func (r *Reporter) totalLoad() *activity {
	c := r.counters
	tables := c.latestTables().byName
	total := &activity{
		period:      r.server.Now(),
		tables:      make(map[tableID]tableLoad, len(tables)),
		logWrites:   c.logWrites.counts(),
		writeStalls: r.server.Storage().Stats().WriteStalls,
	}
	for _, table := range tables {
		total.tables[table.id] = table.load()
	}
	return total
}

func (t *tableCounters) load() (l tableLoad) {
	for op := range operationCount {
		counters := &t.operations[op]
		for reason := range counters.failures {
			l.failures += counters.failures[reason].Load()
		}
		if op == operationWatch {
			continue
		}
		counts := counters.latency.counts()
		l.latency = l.latency.plus(counts)
		if op.isWrite() {
			l.writes += counts.total()
		} else {
			l.reads += counts.total()
		}
	}
	return l
}

// loadSamples holds recent results of totalLoad, oldest first. They are immutable.
type loadSamples struct {
	mu      sync.Mutex
	samples []*activity
}

// SampleLoad takes samples until the tasks are closed.
func (r *Reporter) SampleLoad() {
	h := &r.loadSamples
	for {
		sample := r.totalLoad()
		h.mu.Lock()
		h.samples = append(h.samples[max(0, len(h.samples)-maxSamples+1):], sample)
		h.mu.Unlock()
		if !wakeup.Sleep(r.tasks.Context(), sampleInterval) {
			return
		}
	}
}

// recentLoad returns the load since the oldest sample. The caller owns the result.
func (r *Reporter) recentLoad() *activity {
	h := &r.loadSamples
	oldest := &activity{}
	h.mu.Lock()
	if len(h.samples) > 0 {
		oldest = h.samples[0]
	}
	h.mu.Unlock()
	recent := r.totalLoad()
	recent.subtract(oldest)
	return recent
}
