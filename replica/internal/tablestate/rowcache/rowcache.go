package rowcache

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/google/btree"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

const (
	// rowOverhead is about the memory of a row and of its entries in a Set, without its strings and its value.
	rowOverhead = 176
	// maxSmallValueBytes is the size of the largest value that Put keeps. A larger one enters only through Offer,
	// because it evicts many rows, and copying it from a write costs more than a lookup.
	maxSmallValueBytes = 64 << 10
	// maxSecondChances limits the rows that the eviction of one row skips.
	maxSecondChances = 64
	// MaxUnreadSplits is how often puts may divide a range that no scan uses. After that, a put shortens the range. One
	// scan of an empty table would otherwise make the cache keep all later writes.
	MaxUnreadSplits = 8
	// maxUnlinkedRows limits the discarded rows that one tick frees.
	maxUnlinkedRows = 4096
	rowTreeDegree   = 16
)

// Row is what the cache knows about one key, and optionally about the names that follow it.
type Row struct {
	// Name is the QualifiedName of the key.
	Name string
	// End, unless it is empty, says that the partition has no record after name and before end.
	End string
	// Record is zero for an absent key. Responses share its value, so the value is replaced and never modified.
	format.Record
	// ValueOmitted means that only storage has the value.
	ValueOmitted bool
	// Used means that a read has used the row since it last entered the eviction queue. The caller of Get sets it.
	Used bool
	// unreadSplits counts the puts that have divided the range since a scan has last used it.
	unreadSplits uint8
	// size is the row's part of Cache.bytes.
	size int32

	set          *Set
	older, newer *Row
}

// Cache limits the memory of all rows of a node. It evicts in FIFO order, and gives a used row a second chance.
// That is the CLOCK algorithm (Corbató, 1968). It is deterministic, and a hit only sets a flag.
type Cache struct {
	bytes, limit int64
	// queue is the sentinel of a circular list. queue.newer is the oldest row.
	queue Row
	// discarded are the sets whose rows are still in the queue, although they no longer count.
	discarded []*Set
	offered   doorkeeper
}

// New returns an empty cache for limit bytes. With 0, the cache is disabled.
func New(limit int64) *Cache {
	offered := newDoorkeeper(min(limit/offeredShare, maxWindowBytes))
	c := &Cache{limit: limit - offered.bytes(), offered: offered}
	c.queue.older = &c.queue
	c.queue.newer = &c.queue
	return c
}

// Bytes returns about how much memory the rows use. It is at most the limit after Evict.
func (c *Cache) Bytes() int64 { return c.bytes }

func (c *Cache) enqueue(r *Row) {
	r.older = c.queue.older
	r.newer = &c.queue
	r.older.newer = r
	r.newer.older = r
}

func (r *Row) dequeue() {
	r.older.newer = r.newer
	r.newer.older = r.older
	r.older = nil
	r.newer = nil
}

// Evict removes rows until the cache is within its limit.
func (c *Cache) Evict() { c.evictTo(c.limit) }

func (c *Cache) evictTo(limit int64) {
	skipped := 0
	for c.bytes > limit {
		oldest := c.queue.newer
		if oldest.set.isDiscarded {
			oldest.set.unlink(oldest)
			continue
		}
		if oldest.Used && skipped < maxSecondChances {
			skipped++
			oldest.Used = false
			oldest.dequeue()
			c.enqueue(oldest)
			continue
		}
		skipped = 0
		oldest.set.remove(oldest)
	}
}

// FreeDiscarded frees a limited number of discarded rows. Their order has no effect on the engine.
func (c *Cache) FreeDiscarded() {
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

// HasRoom reports whether the cache can take more than a few rows without an eviction.
func (c *Cache) HasRoom() bool { return c.bytes < c.limit-c.limit/64 }

// IsSmall reports whether Set.Put keeps a value.
func (c *Cache) IsSmall(value []byte) bool {
	return int64(len(value)) <= min(maxSmallValueBytes, c.limit/8)
}

// Set holds the cached rows of one partition. After a change, the caller must call Cache.Evict.
//
// A row with an end describes the range from its name to its end. Invariants:
//
//   - Each row is valid independently of the others, so an eviction changes only one row.
//   - Ranges do not overlap. A scan follows them for as long as each starts at the end of the previous one.
//   - A range that follows another starts with a record. Any number of deleted keys thus takes at most one row.
type Set struct {
	cache  *Cache
	byName map[string]*Row
	// bytes is the sum of the sizes of the rows.
	bytes       int64
	isDiscarded bool
	// peak is the highest length that byName has had. A map does not shrink by itself.
	peak int
	// ranges has the rows with an end.
	ranges *btree.BTreeG[*Row]
	// pivot is the argument of searches in ranges.
	pivot Row
}

// NewSet returns an empty set for one partition, or nil if the cache is disabled.
func (c *Cache) NewSet() *Set {
	if c.limit <= 0 {
		return nil
	}
	byName := func(a, b *Row) bool { return a.Name < b.Name }
	return &Set{cache: c, byName: make(map[string]*Row), ranges: btree.NewG(rowTreeDegree, byName)}
}

// Len returns the number of rows.
func (s *Set) Len() int { return len(s.byName) }

// Get returns the row that has the whole record of a qualified name, or nil. It changes nothing.
func (s *Set) Get(name []byte) *Row {
	r := s.byName[string(name)]
	if r == nil || r.ValueOmitted {
		return nil
	}
	return r
}

// Put sets the record of a key, and returns its row. The set keeps the value, if that is small.
func (s *Set) Put(name string, current format.Record, valueOmitted bool) *Row {
	return s.put(name, current, valueOmitted || !s.cache.IsSmall(current.Value))
}

func (s *Set) put(name string, current format.Record, valueOmitted bool) *Row {
	r := s.byName[name]
	if r == nil {
		r = &Row{Name: name, set: s}
		s.byName[name] = r
		s.peak = max(s.peak, len(s.byName))
		s.cache.enqueue(r)
	}
	r.Record = current
	r.ValueOmitted = valueOmitted
	if r.ValueOmitted {
		r.Value = nil
	}
	s.updateSize(r)
	return r
}

// setEnd sets the end of a row's range. The caller ensures that no ranges overlap.
func (s *Set) setEnd(r *Row, end string) {
	if r.End == "" {
		s.ranges.ReplaceOrInsert(r)
	}
	r.End = end
	s.updateSize(r)
}

func (s *Set) updateSize(r *Row) {
	size := int32(rowOverhead + len(r.Name) + len(r.End) + cap(r.Value)) //#nosec G115 -- keys and values are limited
	s.addBytes(int64(size - r.size))
	r.size = size
}

func (s *Set) addBytes(delta int64) {
	s.bytes += delta
	s.cache.bytes += delta
}

func (s *Set) unlink(r *Row) {
	delete(s.byName, r.Name)
	r.dequeue()
}

func (s *Set) remove(r *Row) {
	s.unlink(r)
	if r.End != "" {
		s.ranges.Delete(r)
	}
	s.addBytes(-int64(r.size))
	if len(s.byName) < s.peak/4 {
		s.shrinkMap()
	}
}

func (s *Set) shrinkMap() {
	smaller := make(map[string]*Row, len(s.byName))
	maps.Copy(smaller, s.byName)
	s.byName = smaller
	s.peak = len(smaller)
}

// Discard removes all rows from the cache in constant time. The set must not be used afterwards.
func (s *Set) Discard() {
	s.addBytes(-s.bytes)
	s.isDiscarded = true
	s.ranges = nil
	s.cache.discarded = append(s.cache.discarded, s)
}

// rangeBefore returns the last range that starts before a name, or nil.
func (s *Set) rangeBefore(name string) (found *Row) {
	s.pivot.Name = name
	s.ranges.DescendLessOrEqual(&s.pivot, func(r *Row) bool {
		if r.Name == name {
			return true
		}
		found = r
		return false
	})
	return found
}

// rangeAt returns the range that starts at a name, or nil.
func (s *Set) rangeAt(name string) *Row {
	if r := s.byName[name]; r != nil && r.End != "" {
		return r
	}
	return nil
}

// rangeAround returns the range that has a name and starts before it, or nil.
func (s *Set) rangeAround(name string) *Row {
	if r := s.rangeBefore(name); r != nil && name < r.End {
		return r
	}
	return nil
}

// split divides a range at a name. The caller must then give the new row a record, remove it, or call mergeAt.
func (s *Set) split(first *Row, name string) {
	second := s.Put(name, format.Record{}, false)
	second.unreadSplits = first.unreadSplits
	s.setEnd(second, first.End)
	s.setEnd(first, name)
}

// prepareInsert ends the range that would hide a new record.
func (s *Set) prepareInsert(name string) {
	switch around := s.rangeAround(name); {
	case around == nil:
	case around.unreadSplits < MaxUnreadSplits:
		around.unreadSplits++
		s.split(around, name)
	default:
		s.setEnd(around, name)
	}
}

// mergeAt adds the range at a name to the previous range, if it follows that range and has no record.
func (s *Set) mergeAt(name string) {
	r := s.rangeAt(name)
	if r == nil || r.Exists() {
		return
	}
	if previous := s.rangeBefore(name); previous != nil && previous.End == name {
		s.setEnd(previous, r.End)
		s.remove(r)
	}
}

// Apply applies a change of a table's record, if the set knows the state of its key.
func (s *Set) Apply(c format.Change) {
	name := format.QualifiedNameOf(c.Key)
	r := s.byName[string(name)]
	startsRange := r != nil && r.End != ""
	if c.Kind == format.ChangePut && !startsRange && s.ranges.Len() > 0 {
		s.prepareInsert(string(name))
		r = s.byName[string(name)]
	}
	if r == nil {
		return
	}
	next := c.Record()
	if s.cache.IsSmall(next.Value) {
		next.Value = bytes.Clone(next.Value) // The original would keep its whole entry in memory.
	}
	s.Put(r.Name, next, false)
	if !next.Exists() {
		s.mergeAt(r.Name)
	}
}

// PutRange replaces what the set knows about a range, whose start must precede its end. The arguments are all
// records of the range, in order. The set keeps their values.
func (s *Set) PutRange(names NameRange, records []NamedRecord, valuesOmitted bool) {
	for _, bound := range []string{names.Start, names.End} {
		if around := s.rangeAround(bound); around != nil {
			s.split(around, bound)
		}
	}
	s.removeOtherRanges(names, records)
	end := names.End
	for _, stored := range slices.Backward(records) {
		r := s.byName[stored.Name]
		if r == nil || r.Revision != stored.Revision || r.ValueOmitted {
			r = s.Put(stored.Name, stored.Record, valuesOmitted)
		}
		s.setEnd(r, end)
		end = r.Name
	}
	if names.Start < end {
		s.setEnd(s.Put(names.Start, format.Record{}, false), end)
	}
	s.mergeAt(names.End)
	s.mergeAt(names.Start)
}

// removeOtherRanges removes the rows whose ranges start within names, but not at one of the records.
func (s *Set) removeOtherRanges(names NameRange, records []NamedRecord) {
	var others []*Row
	s.pivot.Name = names.Start
	s.ranges.AscendGreaterOrEqual(&s.pivot, func(r *Row) bool {
		if r.Name >= names.End {
			return false
		}
		for len(records) > 0 && records[0].Name < r.Name {
			records = records[1:]
		}
		if len(records) == 0 || records[0].Name != r.Name {
			others = append(others, r)
		}
		return true
	})
	for _, r := range others {
		s.remove(r)
	}
}

// Scan passes the rows of the records in a range to accept, in ascending order or in reverse. It stops at a row that
// accept refuses, or at the first name that the set does not know. The partition has only the accepted records in
// passed, and rest has the other names. accept must not change the set.
func (s *Set) Scan(names NameRange, reverse bool, accept func(*Row) bool) (passed, rest NameRange) {
	if reverse {
		return names.Divide(s.descend(names, accept), reverse)
	}
	return names.Divide(s.ascend(names, accept), reverse)
}

// ascend is Scan in ascending order. It returns the end of the names that it has passed.
func (s *Set) ascend(names NameRange, accept func(*Row) bool) string {
	at := names.Start
	r := s.rangeAt(at)
	if r == nil {
		r = s.rangeBefore(at)
	}
	for r != nil && at < r.End && at < names.End {
		r.markScanned()
		if r.Name == at && r.Exists() && !accept(r) {
			break
		}
		at = r.End
		r = s.rangeAt(at)
	}
	return at
}

// descend is Scan in reverse. It returns the start of the names that it has passed.
func (s *Set) descend(names NameRange, accept func(*Row) bool) string {
	at := names.End
	s.pivot.Name = at
	s.ranges.DescendLessOrEqual(&s.pivot, func(r *Row) bool {
		if r.Name == at {
			return true // This range starts at the end of names.
		}
		if r.End < at || at <= names.Start {
			return false
		}
		r.markScanned()
		if r.Name >= names.Start && r.Exists() && !accept(r) {
			at = protocol.KeyAfter(r.Name)
			return false
		}
		at = r.Name
		return true
	})
	return at
}

func (r *Row) markScanned() {
	r.Used = true
	r.unreadSplits = 0
}

// EndOfUnknown returns the bound at which a scan of names reaches a range of the set, or else leaves names. The scan
// must begin at a name that the set does not know.
func (s *Set) EndOfUnknown(names NameRange, reverse bool) string {
	if reverse {
		if r := s.rangeBefore(names.End); r != nil {
			return max(names.Start, r.End)
		}
		return names.Start
	}
	s.pivot.Name = names.Start
	s.ranges.AscendGreaterOrEqual(&s.pivot, func(r *Row) bool {
		names.End = min(names.End, r.Name)
		return false
	})
	return names.End
}

// Check returns an error if the cache violates an invariant, or differs from the values in storage, which are given by
// their qualified names. It is for tests with one partition, and takes quadratic time.
func (c *Cache) Check(stored map[string]string) error {
	var size int64
	var ranges []*Row
	for r := c.queue.newer; r != &c.queue; r = r.newer {
		if r.set.isDiscarded {
			continue
		}
		size += int64(r.size)
		if err := r.check(stored); err != nil {
			return err
		}
		if r.End != "" {
			ranges = append(ranges, r)
		}
	}
	if size != c.bytes || size > c.limit {
		return fmt.Errorf("the rows have %d bytes, and the cache counts %d of %d", size, c.bytes, c.limit)
	}
	slices.SortFunc(ranges, func(a, b *Row) int { return strings.Compare(a.Name, b.Name) })
	for i := 1; i < len(ranges); i++ {
		previous, r := ranges[i-1], ranges[i]
		if previous.End > r.Name || (previous.End == r.Name && !r.Exists()) {
			return fmt.Errorf("the range at %q overlaps or continues that at %q", r.Name, previous.Name)
		}
	}
	return nil
}

func (r *Row) check(stored map[string]string) error {
	value, exists := stored[r.Name]
	if r.Exists() != exists || (!r.ValueOmitted && string(r.Value) != value) || r.set.byName[r.Name] != r {
		return fmt.Errorf("the row %q has %+v, want %q", r.Name, r.Record, value)
	}
	for name := range stored {
		if r.Name < name && name < r.End {
			return fmt.Errorf("the range from %q to %q hides %q", r.Name, r.End, name)
		}
	}
	return nil
}
