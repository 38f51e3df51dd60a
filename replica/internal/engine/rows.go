package engine

import (
	"bytes"
	"maps"
	"slices"

	"github.com/google/btree"
)

// This file has the data structure of the row cache. cache.go explains how the engine uses it.

const (
	// rowOverhead is about the memory of a row and of its entries in a rowSet, without its strings and its value.
	rowOverhead = 176
	// maxCachedValueBytes is the size of the largest value in the cache. Copying a larger one costs more than a lookup.
	maxCachedValueBytes = 64 << 10
	// maxSecondChances limits the rows that the eviction of one row skips.
	maxSecondChances = 64
	// maxUnreadSplits is how often puts may divide a range that no scan uses. After that, a put shortens the range. One
	// scan of an empty table would otherwise make the cache keep all later writes.
	maxUnreadSplits = 8
	// maxUnlinkedRows limits the discarded rows that one tick frees.
	maxUnlinkedRows = 4096
	rowTreeDegree   = 16
)

// row is what the cache knows about one key, and optionally about the names that follow it.
type row struct {
	// name is the qualifiedName of the key.
	name string
	// end, unless it is empty, says that the partition has no record after name and before end.
	end string
	// record is zero for an absent key. Responses share its value, so the value is replaced and never modified.
	record
	// valueOmitted means that only storage has the value.
	valueOmitted bool
	// used means that a read has used the row since it last entered the eviction queue.
	used bool
	// unreadSplits counts the puts that have divided the range since a scan has last used it.
	unreadSplits uint8
	// size is the row's part of rowCache.bytes.
	size int32

	set          *rowSet
	older, newer *row
}

// rowCache limits the memory of all rows of a node. It evicts in FIFO order, and gives a used row a second chance.
// That is the CLOCK algorithm (Corbató, 1968). It is deterministic, and a hit only sets a flag.
type rowCache struct {
	bytes, limit int64
	// queue is the sentinel of a circular list. queue.newer is the oldest row.
	queue row
	// discarded are the sets whose rows are still in the queue, although they no longer count.
	discarded []*rowSet
}

func newRowCache(limit int64) *rowCache {
	c := &rowCache{limit: limit}
	c.queue.older = &c.queue
	c.queue.newer = &c.queue
	return c
}

func (c *rowCache) enqueue(r *row) {
	r.older = c.queue.older
	r.newer = &c.queue
	r.older.newer = r
	r.newer.older = r
}

func (r *row) dequeue() {
	r.older.newer = r.newer
	r.newer.older = r.older
	r.older = nil
	r.newer = nil
}

// evict removes rows until the cache is within its limit.
func (c *rowCache) evict() {
	skipped := 0
	for c.bytes > c.limit {
		oldest := c.queue.newer
		if oldest.set.isDiscarded {
			oldest.set.unlink(oldest)
			continue
		}
		if oldest.used && skipped < maxSecondChances {
			skipped++
			oldest.used = false
			oldest.dequeue()
			c.enqueue(oldest)
			continue
		}
		skipped = 0
		oldest.set.remove(oldest)
	}
}

// freeDiscarded frees a limited number of discarded rows. Their order has no effect on the engine.
func (c *rowCache) freeDiscarded() {
	freed := 0
	for len(c.discarded) > 0 {
		set := c.discarded[0]
		for _, r := range set.byName {
			if freed == maxUnlinkedRows {
				return
			}
			set.unlink(r)
			freed++
		}
		c.discarded[0] = nil
		c.discarded = c.discarded[1:]
	}
}

// hasRoom reports whether the cache can take more than a few rows without an eviction.
func (c *rowCache) hasRoom() bool { return c.bytes < c.limit-c.limit/64 }

// acceptsValue reports whether a value is small enough to be cached.
func (c *rowCache) acceptsValue(value []byte) bool {
	return int64(len(value)) <= min(maxCachedValueBytes, c.limit/8)
}

// rowSet holds the cached rows of one partition. After a change, the caller must call rowCache.evict.
//
// A row with an end describes the range from its name to its end. Invariants:
//
//   - Each row is valid independently of the others, so an eviction changes only one row.
//   - Ranges do not overlap. A scan follows them for as long as each starts at the end of the previous one.
//   - A range that follows another starts with a record. Any number of deleted keys thus takes at most one row.
type rowSet struct {
	cache  *rowCache
	byName map[string]*row
	// bytes is the sum of the sizes of the rows.
	bytes       int64
	isDiscarded bool
	// peak is the highest length that byName has had. A map does not shrink by itself.
	peak int
	// ranges has the rows with an end.
	ranges *btree.BTreeG[*row]
	// pivot is the argument of searches in ranges.
	pivot row
}

func newRowSet(cache *rowCache) *rowSet {
	byName := func(a, b *row) bool { return a.name < b.name }
	return &rowSet{cache: cache, byName: make(map[string]*row), ranges: btree.NewG(rowTreeDegree, byName)}
}

// put sets the record of a key, and returns its row. The set keeps the value.
func (s *rowSet) put(name string, current record, valueOmitted bool) *row {
	r := s.byName[name]
	if r == nil {
		r = &row{name: name, set: s}
		s.byName[name] = r
		s.peak = max(s.peak, len(s.byName))
		s.cache.enqueue(r)
	}
	r.record = current
	r.valueOmitted = valueOmitted || !s.cache.acceptsValue(current.value)
	if r.valueOmitted {
		r.value = nil
	}
	s.updateSize(r)
	return r
}

// setEnd sets the end of a row's range. The caller ensures that no ranges overlap.
func (s *rowSet) setEnd(r *row, end string) {
	if r.end == "" {
		s.ranges.ReplaceOrInsert(r)
	}
	r.end = end
	s.updateSize(r)
}

func (s *rowSet) updateSize(r *row) {
	size := int32(rowOverhead + len(r.name) + len(r.end) + cap(r.value)) //#nosec G115 -- keys and values are limited
	s.addBytes(int64(size - r.size))
	r.size = size
}

func (s *rowSet) addBytes(delta int64) {
	s.bytes += delta
	s.cache.bytes += delta
}

func (s *rowSet) unlink(r *row) {
	delete(s.byName, r.name)
	r.dequeue()
}

func (s *rowSet) remove(r *row) {
	s.unlink(r)
	if r.end != "" {
		s.ranges.Delete(r)
	}
	s.addBytes(-int64(r.size))
	if len(s.byName) < s.peak/4 {
		s.shrinkMap()
	}
}

func (s *rowSet) shrinkMap() {
	smaller := make(map[string]*row, len(s.byName))
	maps.Copy(smaller, s.byName)
	s.byName = smaller
	s.peak = len(smaller)
}

// discard removes all rows from the cache in constant time. The set must not be used afterwards.
func (s *rowSet) discard() {
	s.addBytes(-s.bytes)
	s.isDiscarded = true
	s.ranges = nil
	s.cache.discarded = append(s.cache.discarded, s)
}

// rangeBefore returns the last range that starts before a name, or nil.
func (s *rowSet) rangeBefore(name string) (found *row) {
	s.pivot.name = name
	s.ranges.DescendLessOrEqual(&s.pivot, func(r *row) bool {
		if r.name == name {
			return true
		}
		found = r
		return false
	})
	return found
}

// rangeAt returns the range that starts at a name, or nil.
func (s *rowSet) rangeAt(name string) *row {
	if r := s.byName[name]; r != nil && r.end != "" {
		return r
	}
	return nil
}

// rangeAround returns the range that has a name and starts before it, or nil.
func (s *rowSet) rangeAround(name string) *row {
	if r := s.rangeBefore(name); r != nil && name < r.end {
		return r
	}
	return nil
}

// split divides a range at a name. The caller must then give the new row a record, remove it, or call mergeAt.
func (s *rowSet) split(first *row, name string) {
	second := s.put(name, record{}, false)
	second.unreadSplits = first.unreadSplits
	s.setEnd(second, first.end)
	s.setEnd(first, name)
}

// prepareInsert ends the range that would hide a new record.
func (s *rowSet) prepareInsert(name string) {
	switch around := s.rangeAround(name); {
	case around == nil:
	case around.unreadSplits < maxUnreadSplits:
		around.unreadSplits++
		s.split(around, name)
	default:
		s.setEnd(around, name)
	}
}

// mergeAt adds the range at a name to the previous range, if it follows that range and has no record.
func (s *rowSet) mergeAt(name string) {
	r := s.rangeAt(name)
	if r == nil || r.exists() {
		return
	}
	if previous := s.rangeBefore(name); previous != nil && previous.end == name {
		s.setEnd(previous, r.end)
		s.remove(r)
	}
}

// apply applies a change of a table's record, if the set knows the state of its key.
func (s *rowSet) apply(c change) {
	name := qualifiedNameOf(c.key)
	r := s.byName[string(name)]
	startsRange := r != nil && r.end != ""
	if c.kind == changePut && !startsRange && s.ranges.Len() > 0 {
		s.prepareInsert(string(name))
		r = s.byName[string(name)]
	}
	if r == nil {
		return
	}
	next := c.record()
	if s.cache.acceptsValue(next.value) {
		next.value = bytes.Clone(next.value) // The original would keep its whole entry in memory.
	}
	s.put(r.name, next, false)
	if !next.exists() {
		s.mergeAt(r.name)
	}
}

// putRange replaces what the set knows about a range, whose start must precede its end. The arguments are all
// records of the range, in order. The set keeps their values.
func (s *rowSet) putRange(names nameRange, records []namedRecord, valuesOmitted bool) {
	for _, bound := range []string{names.start, names.end} {
		if around := s.rangeAround(bound); around != nil {
			s.split(around, bound)
		}
	}
	s.removeOtherRanges(names, records)
	end := names.end
	for _, stored := range slices.Backward(records) {
		r := s.byName[stored.name]
		if r == nil || r.revision != stored.revision || r.valueOmitted {
			r = s.put(stored.name, stored.record, valuesOmitted)
		}
		s.setEnd(r, end)
		end = r.name
	}
	if names.start < end {
		s.setEnd(s.put(names.start, record{}, false), end)
	}
	s.mergeAt(names.end)
	s.mergeAt(names.start)
}

// removeOtherRanges removes the rows whose ranges start within names, but not at one of the records.
func (s *rowSet) removeOtherRanges(names nameRange, records []namedRecord) {
	var others []*row
	s.pivot.name = names.start
	s.ranges.AscendGreaterOrEqual(&s.pivot, func(r *row) bool {
		if r.name >= names.end {
			return false
		}
		for len(records) > 0 && records[0].name < r.name {
			records = records[1:]
		}
		if len(records) == 0 || records[0].name != r.name {
			others = append(others, r)
		}
		return true
	})
	for _, r := range others {
		s.remove(r)
	}
}

// firstRecord returns the row of the first record in a range. If the set does not have that row, it returns nil.
// In both cases, the partition has no record from the start of the range to the returned name.
func (s *rowSet) firstRecord(names nameRange) (first *row, emptyUntil string) {
	at := names.start
	r := s.rangeAt(at)
	if r == nil {
		r = s.rangeBefore(at)
	}
	for r != nil && at < r.end && at < names.end {
		r.used = true
		r.unreadSplits = 0
		if r.name == at && r.exists() {
			return r, at
		}
		at = r.end
		r = s.rangeAt(at)
	}
	return nil, min(at, names.end)
}

// endOfUnknown returns the start of the first range within names, or the end of names if there is none.
func (s *rowSet) endOfUnknown(names nameRange) string {
	s.pivot.name = names.start
	s.ranges.AscendGreaterOrEqual(&s.pivot, func(r *row) bool {
		names.end = min(names.end, r.name)
		return false
	})
	return names.end
}
