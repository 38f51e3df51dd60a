package engine

import (
	"bytes"
	"container/heap"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

const (
	// maxPageRecords is the maximum number of records in one response.
	maxPageRecords = 4096
	// maxBufferedValueBytes is the size of the largest value that a scan reads ahead.
	maxBufferedValueBytes = 1 << 10
)

func (e *Engine) startScan(op *Operation) {
	p := op.partition
	if op.PrimaryOnly && !op.awaitedWrites && p.applied.Index < p.lastIndex() {
		// The scan reads only storage, and must include the writes that the primary has acknowledged early.
		op.awaitedWrites = true
		e.await(op, operationRetrying, p.lastIndex())
		return
	}
	s := &scanLookup{Range: op.Request.Range, span: e.layout.span(p.index), stateKey: e.layout.stateKey(p.index)}
	if s.Limit <= 0 || s.Limit > maxPageRecords {
		s.Limit = maxPageRecords
	}
	s.firstOrdinal, s.lastOrdinal = e.layout.ordinals(p.index)
	if _, tagged := protocol.HashTag(s.Prefix); tagged {
		partition, ordinal := e.layout.locate(e.hash, s.Prefix)
		if partition != p.index {
			e.fail(op, protocol.StatusInvalid, "the prefix does not belong to the partition")
			return
		}
		s.firstOrdinal = ordinal
		s.lastOrdinal = ordinal
	}
	e.startLookup(p, &Lookup{op: op, scan: s})
}

func (e *Engine) finishScan(op *Operation, s *scanLookup) {
	if e.retryAfterExpiry(op, s.keys, s.records) {
		return
	}
	e.setRecords(op, s.records, s.state.Index, op.partition.primary.clock)
	response := &op.Response
	nameOffset := keyPrefixBytes + len(s.Table) + 1
	for i, key := range s.keys {
		response.Records[i].Name = string(key[nameOffset:])
	}
	response.More = s.more
	response.Position = s.state.Position
	response.Revision = s.state.revision
	e.complete(op)
}

// scanLookup reads one page of a range. Each bucket is sorted, so it merges the buckets.
type scanLookup struct {
	protocol.Range
	span                      kv.Span
	stateKey                  []byte
	firstOrdinal, lastOrdinal int

	state   appliedState
	keys    [][]byte
	records []record
	more    bool
}

// bucketCursor holds the next records of one bucket. All buckets share one iterator, so each reads ahead.
type bucketCursor struct {
	prefix   []byte
	buffered []bufferedRecord
	// resume is the first key that is not buffered, or nil if there is none.
	resume []byte
	// readAhead is the number of records to buffer next. It doubles with each refill.
	readAhead int
}

type bufferedRecord struct {
	key []byte
	record
	// valueOmitted means that the value was too large to buffer.
	valueOmitted bool
}

// cursorHeap orders non-empty cursors by their first key.
type cursorHeap []*bucketCursor

func (h cursorHeap) Len() int      { return len(h) }
func (h cursorHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *cursorHeap) Push(c any)   { *h = append(*h, c.(*bucketCursor)) }

func (h cursorHeap) Less(i, j int) bool {
	return bytes.Compare(h[i].buffered[0].key[keyPrefixBytes:], h[j].buffered[0].key[keyPrefixBytes:]) < 0
}

func (h *cursorHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}

func (s *scanLookup) run(iterator kv.Iterator) (err error) {
	encodedState, _ := seekExact(iterator, s.stateKey)
	if s.state, err = decodeAppliedState(encodedState); err != nil {
		if encodedState == nil {
			return nil // The replica was dropped, so the primary's role has ended and the result is unused.
		}
		return err
	}

	var cursors cursorHeap
	buckets := s.lastOrdinal - s.firstOrdinal + 1
	for ordinal := s.firstOrdinal; ordinal <= s.lastOrdinal; ordinal++ {
		c := &bucketCursor{
			prefix:    dataKey(ordinal, s.Table, s.Prefix),
			resume:    dataKey(ordinal, s.Table, max(s.Prefix, s.Start)),
			readAhead: s.Limit/buckets + 1,
		}
		if err := s.refill(iterator, c); err != nil {
			return err
		}
		if len(c.buffered) > 0 {
			heap.Push(&cursors, c)
		}
	}
	return s.merge(iterator, cursors)
}

func (s *scanLookup) merge(iterator kv.Iterator, cursors cursorHeap) (err error) {
	size := 0
	for len(cursors) > 0 && len(s.records) < s.Limit && size < maxPageBytes {
		c := cursors[0]
		next := c.buffered[0]
		c.buffered = c.buffered[1:]
		if next.valueOmitted {
			value, _ := seekExact(iterator, next.key)
			if next.record, err = decodeRecord(bytes.Clone(value)); err != nil {
				return err
			}
		}
		s.keys = append(s.keys, next.key)
		s.records = append(s.records, next.record)
		size += len(next.key) + len(next.value)

		if len(c.buffered) == 0 && c.resume != nil {
			c.readAhead = min(c.readAhead, s.Limit-len(s.records)+1)
			if err := s.refill(iterator, c); err != nil {
				return err
			}
		}
		if len(c.buffered) == 0 {
			heap.Pop(&cursors)
		} else {
			heap.Fix(&cursors, 0)
		}
	}
	s.more = len(cursors) > 0
	return nil
}

// refill buffers the next records of a bucket.
func (s *scanLookup) refill(iterator kv.Iterator, c *bucketCursor) error {
	valid := iterator.SeekGE(c.resume)
	c.resume = nil
	for ; valid && bytes.HasPrefix(iterator.Key(), c.prefix); valid = iterator.Next() {
		key := iterator.Key()
		if len(c.buffered) == c.readAhead {
			c.resume = bytes.Clone(key)
			break
		}
		r, err := decodeRecord(iterator.Value())
		if err != nil {
			return err
		}
		omitted := !s.KeysOnly && len(r.value) > maxBufferedValueBytes
		if omitted || s.KeysOnly {
			r.value = nil
		}
		// One allocation holds both the key and the value.
		copied := append(append(make([]byte, 0, len(key)+len(r.value)), key...), r.value...)
		r.value = copied[len(key):]
		key = copied[:len(key):len(key)]
		c.buffered = append(c.buffered, bufferedRecord{key: key, record: r, valueOmitted: omitted})
	}
	c.readAhead *= 2
	return nil
}
