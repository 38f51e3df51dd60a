package tablestate

import (
	"bytes"
	"cmp"
	"container/heap"
	"math"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate/rowcache"
)

const (
	// maxPageRecords is the maximum number of records in one response.
	maxPageRecords = 4096
	// maxBufferedValueBytes is the size of the largest value that a scan reads before it knows that it needs it.
	maxBufferedValueBytes = 2 << 10
	// prefetchPerBucket is how many further records a scan may read per seek while the cache has room for them.
	prefetchPerBucket = 8
	// maxScanRestarts is the value of Operation.scanRestarts from which a scan skips nothing.
	maxScanRestarts = 3
)

// namesOf returns the names that a scan covers.
func namesOf(r protocol.Range) rowcache.NameRange {
	// The loop stops at the latest at the NUL after the table.
	last := format.AppendQualifiedName(nil, r.Table, r.Prefix)
	for last[len(last)-1] == math.MaxUint8 {
		last = last[:len(last)-1]
	}
	last[len(last)-1]++
	names := rowcache.NameRange{Start: format.QualifiedName(r.Table, r.Prefix), End: string(last)}
	if r.Start != "" {
		_, names = names.Divide(format.QualifiedName(r.Table, r.Start), r.Reverse)
	}
	return names
}

func (e *Evaluator) startScan(op *Operation) {
	p := op.partition
	needsAllWrites := op.PrimaryOnly || e.sealed.in(e.node.Topology())[op.Request.Range.Table]
	if needsAllWrites && !op.awaitedWrites && p.Applied().Index < p.LastIndex() {
		// The scan reads only applied entries, and must include the writes that the primary has acknowledged early.
		// A restore must also see those that are not acknowledged yet.
		op.awaitedWrites = true
		e.await(op, operationRetrying, p.LastIndex())
		return
	}
	s := newScanLookup(op.Request.Range)
	s.firstOrdinal, s.lastOrdinal = e.node.Layout().Ordinals(p.Index())
	if _, tagged := protocol.HashTag(op.Request.Range.Prefix); tagged {
		partition, ordinal := e.node.Layout().Locate(e.hash, op.Request.Range.Prefix)
		if partition != p.Index() {
			e.fail(op, protocol.StatusInvalid, "the prefix does not belong to the partition")
			return
		}
		s.firstOrdinal = ordinal
		s.lastOrdinal = ordinal
	}
	rows := p.usableRows()
	if op.Request.Range.OfLog {
		s.log, rows = new(p.commandLog(op.Request.Range.Table)), nil
	}
	if rows != nil && op.scanRestarts < maxScanRestarts && p.readCachedPage(rows, s) {
		e.finishPage(op, s)
		return
	}
	s.span = e.node.Layout().Span(p.Index())
	s.stateKey = e.node.Layout().StateKey(p.Index())
	if s.limit > shortPageRecords || !e.cache.HasRoom() {
		s.prefetch = rowcache.NameRange{}
	}
	p.startLookup(&lookup{op: op, scan: s, rows: rows})
}

func (e *Evaluator) finishScan(op *Operation, l *lookup) {
	s := l.scan
	maxBytes := e.node.Config().MaxBatchBytes()
	if !s.skipped.IsEmpty() && op.partition.mayHaveChanged(l.index, s.state.Index, maxBytes, s.skipped.Contains) {
		// Storage has the change, so the cache has it too after a short wait.
		op.scanRestarts++
		e.await(op, operationRetrying, s.state.Index)
		return
	}
	s.cutToPage()
	e.finishPage(op, s)
}

// finishPage responds with a page, unless it has overdue records.
func (e *Evaluator) finishPage(op *Operation, s *scanLookup) {
	var overdueKeys [][]byte
	var overdue []format.Record
	table := op.Request.Range.Table
	for _, r := range s.records {
		if r.IsOverdue(op.startedAt) {
			name := r.Name[len(table)+1:]
			_, ordinal := e.node.Layout().Locate(e.hash, name)
			overdueKeys = append(overdueKeys, format.DataKey(ordinal, table, name))
			overdue = append(overdue, r.Record)
		}
	}
	if !e.retryAfterExpiry(op, overdueKeys, overdue) {
		e.completeScan(op, s)
	}
}

func (e *Evaluator) completeScan(op *Operation, s *scanLookup) {
	clock := op.partition.primary.clock
	e.setReadPosition(op, s.state.Index, clock)
	response := &op.Response
	response.Records = make([]protocol.Record, len(s.records))
	for i, r := range s.records {
		response.Records[i] = r.Export(e.clocks(clock))
		response.Records[i].Name = r.Name[len(op.Request.Range.Table)+1:]
	}
	response.More = s.more
	response.Position = s.state.Position
	response.Revision = s.state.Revision
	e.complete(op)
}

// scanLookup reads one page of a range. Each bucket is sorted, so it merges the buckets.
type scanLookup struct {
	// names is the range to read. If more records follow, run shortens it to exclude them.
	names rowcache.NameRange
	// reverse means that the scan goes from the end of names to their start. Words such as "first" and "next" refer to
	// the order of the scan.
	reverse bool
	// skipped precedes names. It had no records when the lookup started.
	skipped rowcache.NameRange
	// limit is the size of the page. The lookup tries to read one more record, from which the cache learns that the
	// range continues.
	limit int
	// prefetch is the first part of names, whose records the scan prefetches for the cache. They cost little once the
	// scan has done its seeks.
	prefetch                  rowcache.NameRange
	keysOnly                  bool
	span                      kv.Span
	stateKey                  []byte
	firstOrdinal, lastOrdinal int
	// log is nil unless the scan has protocol.Range.OfLog.
	log *format.CommandLog
	// bucketSpan is a buffer of refill.
	bucketSpan kv.Span

	state   format.AppliedState
	records []rowcache.NamedRecord
	more    bool
	// wastedSteps is the result of kv.SkippingIterator.WastedSteps.
	wastedSteps int64
}

func newScanLookup(r protocol.Range) *scanLookup {
	s := &scanLookup{names: namesOf(r), reverse: r.Reverse, limit: r.Limit, keysOnly: r.KeysOnly}
	if s.limit <= 0 || s.limit > maxPageRecords {
		s.limit = maxPageRecords
	}
	return s
}

func (s *scanLookup) buckets() int { return s.lastOrdinal - s.firstOrdinal + 1 }

// cutToPage removes the records that the lookup has read only for the cache.
func (s *scanLookup) cutToPage() {
	if len(s.records) > s.limit {
		s.records = s.records[:s.limit]
		s.more = true
	}
}

// ascendingRecords returns the records in the order of their names.
func (s *scanLookup) ascendingRecords() []rowcache.NamedRecord {
	if !s.reverse {
		return s.records
	}
	records := slices.Clone(s.records)
	slices.Reverse(records)
	return records
}

// bucketCursor holds the next records of one bucket. All buckets share one iterator, so each reads ahead.
type bucketCursor struct {
	ordinal  int
	buffered []rowcache.NamedRecord
	// resume is the name of the first record that is not buffered, or "" if there is none. It is also "" before the
	// first refill.
	resume string
	// rivals is the number of buckets that the next refill expects to share the rest of the page. It halves with each
	// refill, because one bucket may have most of the records.
	rivals int
}

// nextName returns the name of the cursor's first record, or "" if there is none.
func (c *bucketCursor) nextName() string {
	if len(c.buffered) > 0 {
		return c.buffered[0].Name
	}
	return c.resume
}

// cursorHeap orders non-empty cursors by their first name.
type cursorHeap struct {
	cursors []*bucketCursor
	reverse bool
}

func (h *cursorHeap) Len() int      { return len(h.cursors) }
func (h *cursorHeap) Swap(i, j int) { h.cursors[i], h.cursors[j] = h.cursors[j], h.cursors[i] }
func (h *cursorHeap) Push(c any)    { h.cursors = append(h.cursors, c.(*bucketCursor)) }

func (h *cursorHeap) Less(i, j int) bool {
	if h.reverse {
		i, j = j, i
	}
	return h.cursors[i].nextName() < h.cursors[j].nextName()
}

func (h *cursorHeap) Pop() any {
	last := h.cursors[h.Len()-1]
	h.cursors = h.cursors[:h.Len()-1]
	return last
}

func (s *scanLookup) run(iterator kv.Iterator) (err error) {
	encodedState, _ := kv.SeekExact(iterator, s.stateKey)
	if s.state, err = format.DecodeAppliedState(encodedState); err != nil {
		if encodedState == nil {
			return nil // The replica was dropped, so the primary's role has ended and the result is unused.
		}
		return err
	}
	if s.log != nil {
		isUsed, err := s.log.IsUsed(iterator)
		if isUsed {
			s.records = []rowcache.NamedRecord{{Name: s.names.Start}}
		}
		return err
	}
	cursors := &cursorHeap{cursors: make([]*bucketCursor, 0, s.buckets()), reverse: s.reverse}
	// Pebble would mistake ascending seeks for a sequential read, and read ahead after each of them.
	for ordinal := s.lastOrdinal; ordinal >= s.firstOrdinal; ordinal-- {
		c := &bucketCursor{ordinal: ordinal, rivals: s.buckets()}
		if err := s.refill(iterator, c, false); err != nil {
			return err
		}
		if c.nextName() != "" {
			heap.Push(cursors, c)
		}
	}
	err = s.merge(iterator, cursors)
	if skipping, ok := iterator.(kv.SkippingIterator); ok {
		s.wastedSteps = skipping.WastedSteps()
	}
	return err
}

func (s *scanLookup) merge(iterator kv.Iterator, h *cursorHeap) error {
	size := 0
	for h.Len() > 0 && size < maxPageBytes {
		c := h.cursors[0]
		if len(c.buffered) == 0 {
			if len(s.records) > s.limit {
				break // A prefetch is not worth another seek.
			}
			if err := s.refill(iterator, c, true); err != nil || len(c.buffered) == 0 {
				return err // The record exists, so the iterator has failed. Close returns its error.
			}
		}
		s.records = append(s.records, c.buffered[0])
		size += c.buffered[0].Size()
		c.buffered = c.buffered[1:]
		if c.nextName() == "" {
			heap.Pop(h)
		} else {
			heap.Fix(h, 0)
		}
	}
	s.more = h.Len() > 0
	if s.more {
		s.names, _ = s.names.Cut(h.cursors[0].nextName(), s.reverse)
	}
	return nil
}

// refill buffers the next records of a bucket. It stops before a large value, unless that is the first one and
// needsFirst is true.
func (s *scanLookup) refill(iterator kv.Iterator, c *bucketCursor, needsFirst bool) error {
	count, room := (s.limit-len(s.records))/c.rivals+1, maxPageBytes/c.rivals
	c.rivals = max(c.rivals/2, 1)
	names := s.names
	if c.resume != "" {
		_, names = names.Cut(c.resume, s.reverse)
	}
	c.resume = ""
	span := &s.bucketSpan
	span.Start = append(format.AppendKeyPrefix(span.Start[:0], c.ordinal, format.KindData), names.Start...)
	span.End = append(format.AppendKeyPrefix(span.End[:0], c.ordinal, format.KindData), names.End...)
	var decodeErr error
	err := kv.Walk(iterator, *span, s.reverse, func() bool {
		var r format.Record
		if r, decodeErr = format.DecodeRecord(iterator.Value()); decodeErr != nil {
			return false
		}
		if s.keysOnly {
			r.Value = nil
		}
		name := format.QualifiedNameOf(iterator.Key())
		isNeeded := needsFirst && len(c.buffered) == 0
		fits := (len(c.buffered) < count && room > 0) ||
			(len(c.buffered) < count+prefetchPerBucket && s.prefetch.Contains(name))
		if !isNeeded && (!fits || len(r.Value) > maxBufferedValueBytes) {
			c.resume = string(name)
			// The merge could not use later records without another seek.
			s.prefetch, _ = s.prefetch.Cut(c.resume, s.reverse)
			return false
		}
		room -= len(name) + len(r.Value)
		r.Value = bytes.Clone(r.Value)
		c.buffered = append(c.buffered, rowcache.NamedRecord{Name: string(name), Record: r})
		return true
	})
	return cmp.Or(err, decodeErr)
}
