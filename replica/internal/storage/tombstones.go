package storage

import (
	"maps"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// Compactions for scans
//
// An iterator steps over every deleted key and every old version that no compaction has removed. Small deleted records
// take little space, so their compaction may be far off. The store therefore counts these steps for each scanned
// span. It compacts a span when they have cost as much as the compaction will. Scans thus waste a bounded amount of
// time on a deletion, and the compactions take about as much time as the scans have wasted.
//
// Suppose that a partition has 16 MiB on disk, and is used as a queue, so that each scan passes 10,000 deleted entries.
// A compaction would write those 16 MiB and a memtable of 16 MiB. At 32 bytes for a step, that is worth about a million
// steps, so the store compacts the partition after 105 scans.

const (
	// ordinarySteps is how many entries one move may pass without counting as waste.
	ordinarySteps = 2
	// compactedBytesPerStep is roughly how much a compaction rewrites in the time of one step.
	compactedBytesPerStep = 32
)

// wasteCounter counts the wasted steps of scans. The zero value is empty. Its methods may be called concurrently.
type wasteCounter struct {
	mu sync.Mutex
	// steps has one entry for each span, which is a partition.
	steps map[spanKey]int64

	// nextCompaction is the end of the pause after a compaction. Only reclaimLoop uses it.
	nextCompaction time.Time
}

type spanKey struct{ start, end string }

func (c *wasteCounter) add(span kv.Span, steps int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.steps == nil {
		c.steps = make(map[spanKey]int64)
	}
	c.steps[spanKey{start: string(span.Start), end: string(span.End)}] += steps
}

// candidates returns the counts that have reached a minimum.
func (c *wasteCounter) candidates(minimum int64) map[spanKey]int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	found := maps.Clone(c.steps)
	maps.DeleteFunc(found, func(_ spanKey, steps int64) bool { return steps < minimum })
	return found
}

func (c *wasteCounter) reset(span spanKey) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.steps, span)
}

// WastedSteps implements kv.SkippingIterator.
func (it *iterator) WastedSteps() int64 {
	if it.iter == nil || it.db.beginCall() != nil {
		return 0
	}
	defer it.db.calls.Done()
	return max(byteCount(it.iter.Stats().InternalStats.PointCount)-ordinarySteps*it.moves, 0)
}

// countWaste counts the steps of a scan. Snapshots, exports and the scrub set no limit.
func (it *iterator) countWaste() {
	if it.limit == nil {
		return
	}
	if steps := it.WastedSteps(); steps > 0 {
		it.db.waste.add(it.span, steps)
	}
}

// compactForScans compacts one span in which scans have wasted enough steps. The cost includes a flush.
func (db *DB) compactForScans() {
	started := time.Now()
	if started.Before(db.waste.nextCompaction) || db.Full() || db.healer.IsBlocked() {
		return
	}
	for key, steps := range db.waste.candidates(db.memtableSize / compactedBytesPerStep) {
		span := kv.Span{Start: []byte(key.start), End: []byte(key.end)}
		size, err := db.SpanBytes(span) // An error means that the store has stopped, or that the span is damaged.
		if err != nil || steps*compactedBytesPerStep < size+db.memtableSize {
			continue
		}
		if db.Flush(db.ctx) != nil {
			return
		}
		if err := db.compactSpan(span); err != nil {
			db.backgroundError(err)
		}
		db.waste.reset(key)
		// The pause leaves most of the disk's time to other work.
		db.waste.nextCompaction = time.Now().Add(4 * time.Since(started))
		return
	}
}
