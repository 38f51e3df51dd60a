package tablestate

import (
	"bytes"
	"math"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate/rowcache"
)

// Row cache
//
// A lookup changes goroutines twice. A scan also seeks in every bucket, and steps over every deleted key. The row cache
// avoids all that for recently read data. Package rowcache has its data structure, and this file keeps it correct.
// Suppose a caller reads "alice" again and again:
//
//  1. The first read finds no row, and starts a lookup when storage has applied entry 900.
//  2. The lookup ends at entry 903. It does not know which of 901 to 903 it has seen, so cacheKeys adds the row only if
//     none of them changes "alice". The next reads complete within their input.
//  3. Entry 950 changes "alice". applyToCache updates the row before the write is acknowledged.
//
// Invariant: the rows of a partition match storage at its applied index. They hold only committed data, so they remain
// valid when the replica's role changes. The engine discards them whenever storage changes other than by a put or a
// delete: by a snapshot, a patch, a split, a dropped table or a dropped replica. A lookup adds its result only to the
// Set that the partition had when the lookup started.
//
// A storage batch in flight is visible to lookups before the cache has it. A linearizable read must not return an
// older state than such a lookup. During the batch, the primary therefore looks up the changed keys. Once a lookup
// may have responded with a part of the batch, the primary also looks up all scans.
//
// A read of many keys is atomic. It takes the rows that the cache has, and looks up the other keys. If one of those
// rows may have changed before that lookup, it looks up all keys instead.
//
// The cache never decides that a record has expired. A read of an overdue record waits for the entry that expires it.

const (
	// shortPageRecords is the highest limit of a short page. It equals router.FirstPageRecords.
	shortPageRecords = 128
	// shortPageBytes is the size of the largest short page.
	shortPageBytes = 256 << 10
	// maxComparedBytes limits the entries that step 2 reads for one key.
	maxComparedBytes = 32 << 10
	// inlineKeyBytes is the size up to which a cached read builds its key without an allocation.
	inlineKeyBytes = 256
)

// CachedBytes returns the memory of the row cache. It is at most Config.CacheBytes.
func (e *Evaluator) CachedBytes() int64 { return e.cache.Bytes() }

// usableRows returns the cached rows of a partition, or nil while its storage may differ from the applied entries.
func (p *partition) usableRows() *rowcache.Set {
	if !p.IsActive() || p.Repair().IsPatching() || p.Applied().IsReplaying() || p.IsDamaged() {
		return nil
	}
	if p.rows == nil {
		p.rows = p.evaluator.cache.NewSet()
	}
	return p.rows
}

func (p *partition) discardRows() {
	if p.rows != nil {
		p.rows.Discard()
		p.rows = nil
	}
}

// applyToCache applies entries to the cached rows of a partition.
func (p *partition) applyToCache(entries []replog.Entry) {
	if p.rows == nil || p.rows.Len() == 0 {
		return
	}
	first, last := p.evaluator.node.Layout().Ordinals(p.Index())
	for c := range format.RecordChanges(entries) {
		// An entry from before a split also has keys of the other child.
		if ordinal := format.OrdinalOf(c.Key); first <= ordinal && ordinal <= last {
			p.rows.Apply(c)
		}
	}
	p.evaluator.cache.Evict()
}

// recentEntries returns the entries with indexes in (after, through]. It reports false if the log no longer has
// all of them, or if they exceed maxBytes.
func (p *partition) recentEntries(after, through uint64, maxBytes int) ([]replog.Entry, bool) {
	if after >= through {
		return nil, true
	}
	if after < p.Log().Base().Index || p.Log().Bytes(after, through) > maxBytes {
		return nil, false
	}
	return p.Log().Entries(after, through, math.MaxInt), true
}

// mayHaveChanged reports false if no entry with an index in (after, through] changes a record that matches.
func (p *partition) mayHaveChanged(after, through uint64, maxBytes int, matches func(name []byte) bool) bool {
	entries, ok := p.recentEntries(after, through, maxBytes)
	for c := range format.RecordChanges(entries) {
		if matches(format.QualifiedNameOf(c.Key)) {
			return true
		}
	}
	return !ok
}

// cacheResult adds the result of a usable lookup to the cache.
func (e *Evaluator) cacheResult(l *lookup) {
	if l.rows == nil || l.skipped || l.rows != l.partition.usableRows() {
		return
	}
	if l.scan != nil {
		l.partition.cacheRange(l.scan)
	} else if l.keys.tooLarge == 0 {
		e.cacheKeys(l)
	}
	e.cache.Evict()
}

// cacheKeys adds the records that a lookup has read from storage.
//
// The cache saves most of the time of a local read of one key, so one such read is enough to add a small record. It
// saves a smaller part of the other reads, which only offer their records.
func (e *Evaluator) cacheKeys(l *lookup) {
	isSingleLocal := len(l.op.keys) == 1 && !l.op.Remote
	for i, stored := range l.keys.records {
		switch key := l.keys.keys[i]; {
		case key == nil || l.mayHaveSeenChange(key):
		case isSingleLocal && e.cache.IsSmall(stored.Value):
			l.rows.Put(string(format.QualifiedNameOf(key)), stored, false)
		default:
			l.rows.Offer(format.QualifiedNameOf(key), stored)
		}
	}
}

// mayHaveSeenChange reports whether storage may have changed a key since the lookup started.
func (l *lookup) mayHaveSeenChange(key []byte) bool {
	p := l.partition
	if l.primary != nil {
		return l.primary != p.primary || p.mayShowChange(key, l.index)
	}
	isKey := func(changed []byte) bool { return bytes.Equal(changed, format.QualifiedNameOf(key)) }
	return p.mayHaveChanged(l.index, p.lastVisible(), maxComparedBytes, isKey)
}

// lastVisible returns the last entry that a lookup may see.
func (p *partition) lastVisible() uint64 {
	if p.IsApplying() {
		return p.Applicable()
	}
	return p.Applied().Index
}

// mayShowChange reports whether the primary's storage may have a change of a key after an index, which must be the
// applied one or be pinned.
func (p *partition) mayShowChange(key []byte, after uint64) bool {
	if p.lastVisible() <= after {
		return false
	}
	change, _ := p.primary.overlay.get(key)
	return change.index > after
}

// hasOutdatedHits reports whether the records from the cache may be older than those from storage.
func (l *lookup) hasOutdatedHits() bool {
	if l.keys.hits == 0 {
		return false
	}
	p := l.partition
	for i := range l.keys.records {
		if l.keys.keys[i] == nil && p.mayShowChange(l.op.keys[i], l.index) {
			return true
		}
	}
	return l.rows != p.usableRows() || l.index < p.primary.lastClear
}

// mayRevealBatch reports whether the response to a lookup may show a change of the storage batch in flight. The
// response to a write waits for the entries that it depends on.
func (l *lookup) mayRevealBatch() bool {
	if l.scan != nil {
		return l.scan.state.Index > l.partition.Applied().Index
	}
	return l.partition.IsApplying() && l.op != nil && l.op.Request.Op != protocol.OpWrite
}

// isWorthCaching reports whether the page is short, or has more deleted keys than records. The large pages of a long
// scan would evict the rows of other reads.
func (s *scanLookup) isWorthCaching() bool {
	size := 0
	for i := range min(len(s.records), s.limit) {
		size += s.records[i].Size()
	}
	return (s.limit <= shortPageRecords && size <= shortPageBytes) || s.wastedSteps > int64(len(s.records))
}

// cacheRange adds the records of a scan, and applies the entries that the scan has missed. Entries are blind writes, so
// applying them again leaves the other rows as they are.
func (p *partition) cacheRange(s *scanLookup) {
	if !s.isWorthCaching() {
		return
	}
	maxBytes := p.evaluator.node.Config().MaxBatchBytes()
	missed, ok := p.recentEntries(s.state.Index, p.Applied().Index, maxBytes)
	isAhead := p.mayHaveChanged(p.Applied().Index, s.state.Index, maxBytes, s.names.Contains)
	if ok && !isAhead && !s.names.IsEmpty() {
		p.rows.PutRange(s.names, s.ascendingRecords(), s.keysOnly)
		p.applyToCache(missed)
	}
}

// ReadCached performs an OpGet or an OpGetStale of one key, if the cache has the answer. Otherwise it reports false,
// and the driver submits an Operation. The driver must not modify the value.
//
// ReadCached changes nothing, so calls may run in parallel between two inputs. It leaves the first use of a row to an
// Operation, which marks the row. Only for a deadline does it ask clocks for the monotonic time and the wall time.
func (e *Evaluator) ReadCached(read *protocol.CachedRead, clocks func() (_, _ time.Duration)) (protocol.Record, bool) {
	p := e.route(read.Partition, read.PartitionCount)
	if p == nil || e.node.Topology().Version < read.TopologyVersion || p.Applied().ClearedDrop < e.drops.newest {
		return protocol.Record{}, false
	}
	r := p.cachedRow(read.Key)
	if r == nil || !r.Used || (read.ValueLimit > 0 && len(r.Value) > read.ValueLimit) {
		return protocol.Record{}, false
	}
	var now format.Clocks
	clock := *e.clock
	if r.Deadline != 0 {
		monotonic, wall := clocks()
		clock.Advance(monotonic)
		now[format.WallClock] = max(wall, 0)
	}
	if read.Stale {
		now[format.PartitionClock] = p.Applied().Clock
		isPastWallDeadline := r.Deadline.Clock() == format.WallClock && r.IsOverdue(now)
		return r.Export(now), p.hasReached(read.After) && !p.isAheadOfCatalog() && !isPastWallDeadline
	}
	// The lease must be valid after the read. Otherwise a successor may have acknowledged newer writes.
	if !p.IsOpenPrimary() || p.mayHaveRevealedChange(read) || p.primary.IsRevoked() || !p.primary.HasLease() {
		return protocol.Record{}, false
	}
	// advanceClock would add this much, or nothing during an outage. A record that seems overdue is only a miss.
	now[format.PartitionClock] = p.primary.clock + clock.Since(p.primary.clockAt)
	return r.Export(now), !r.IsOverdue(now)
}

// cachedRow returns the row that has the whole record of a key, or nil.
func (p *partition) cachedRow(key protocol.Key) *rowcache.Row {
	if p.rows == nil || p.usableRows() == nil { // The first check keeps usableRows from creating a set.
		return nil
	}
	var buffer [inlineKeyBytes]byte
	return p.rows.Get(format.AppendQualifiedName(buffer[:0], key.Table, key.Name))
}

// mayHaveRevealedChange reports whether a response may have shown a change of the key that the cache lacks.
func (p *partition) mayHaveRevealedChange(read *protocol.CachedRead) bool {
	if p.Applied().Index == p.LastIndex() || (!p.IsApplying() && !read.PrimaryOnly) {
		return false
	}
	var buffer [inlineKeyBytes]byte
	_, ordinal := p.evaluator.node.Layout().Locate(p.evaluator.hash, read.Key.Name)
	prefix := format.AppendKeyPrefix(buffer[:0], ordinal, format.KindData)
	key := format.AppendQualifiedName(prefix, read.Key.Table, read.Key.Name)
	change, _ := p.primary.overlay.get(key)
	return change.index > p.Applied().Index
}

// readCachedKeys returns the lookup for the first page of an OpGet or an OpGetStale, with the records that rows has.
func (p *partition) readCachedKeys(rows *rowcache.Set, op *Operation) keyLookup {
	l := newKeyLookup(op)
	size := 0
	for i, key := range op.keys {
		r := rows.Get(format.QualifiedNameOf(key))
		if r == nil || (op.Request.Op == protocol.OpGet && p.mayShowChange(key, p.Applied().Index)) {
			continue
		}
		if l.hits == 0 {
			l.keys = slices.Clone(op.keys)
			l.records = make([]format.Record, len(op.keys))
		}
		r.Used = true
		l.keys[i], l.records[i] = nil, r.Record
		l.hits++
		l.limitValue(&l.records[i])
		if size += len(l.records[i].Value); size >= maxPageBytes {
			l.keys, l.records = l.keys[:i+1], l.records[:i+1]
			break
		}
	}
	return l
}

// readCachedPage fills a scan from the cache, and reports whether the cache had the whole page. In any case it
// removes the names from the beginning of the scan that are known to be absent.
func (p *partition) readCachedPage(rows *rowcache.Set, s *scanLookup) bool {
	s.skipped, s.names = rows.Scan(s.names, s.reverse, func(*rowcache.Row) bool { return false })
	if p.mayHaveRevealedBatch {
		return false
	}
	records := make([]rowcache.NamedRecord, 0, min(s.limit, shortPageRecords))
	size := 0
	more, lacksValue := false, false
	_, rest := rows.Scan(s.names, s.reverse, func(r *rowcache.Row) bool {
		more = len(records) == s.limit || size >= maxPageBytes
		lacksValue = r.ValueOmitted && !s.keysOnly
		if more || lacksValue {
			return false
		}
		next := rowcache.NamedRecord{Name: r.Name, Record: r.Record}
		if s.keysOnly {
			next.Value = nil
		}
		records = append(records, next)
		size += next.Size()
		return true
	})
	if !more && !rest.IsEmpty() {
		if !lacksValue {
			s.prefetch, _ = s.names.Divide(rows.EndOfUnknown(rest, s.reverse), s.reverse)
		}
		return false
	}
	s.state = *p.Applied()
	s.records = records
	s.more = more
	return true
}
