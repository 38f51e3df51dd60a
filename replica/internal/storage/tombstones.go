package storage

import (
	"sync"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// Compactions for scans
//
// An iterator steps over every deleted key and every old version that no compaction has removed. Small deleted records
// take little space, so nothing else compacts them. The store therefore counts these steps for each span that is
// scanned. It compacts a span when they have cost as much as the compaction will. Scans thus waste a bounded amount of
// time on a deletion, and the compactions take about as much time as the scans have wasted.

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
	found := make(map[spanKey]int64)
	for span, steps := range c.steps {
		if steps >= minimum {
			found[span] = steps
		}
	}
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

// countWaste counts the steps of a scan. Other iterators have no limit, and rarely read a span twice.
func (it *iterator) countWaste() {
	if it.limit == nil {
		return
	}
	if steps := it.WastedSteps(); steps > 0 {
		it.db.waste.add(it.span, steps)
	}
}

// compactForScans compacts the spans in which scans have wasted enough steps. The cost includes a flush.
func (db *DB) compactForScans() error {
	for key, steps := range db.waste.candidates(db.memtableSize / compactedBytesPerStep) {
		span := kv.Span{Start: []byte(key.start), End: []byte(key.end)}
		size, err := db.SpanBytes(span)
		if err != nil {
			return err
		}
		if steps*compactedBytesPerStep < size+db.memtableSize || db.Full() || db.healer.isBlocked() {
			continue
		}
		if err := db.Flush(db.ctx); err != nil {
			return err
		}
		err = db.compactSpan(span)
		db.waste.reset(key)
		if err != nil {
			return err
		}
	}
	return nil
}
