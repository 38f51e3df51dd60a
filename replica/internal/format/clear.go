package format

import (
	"bytes"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// Applying a clear
//
// A table has a span of keys in every bucket for each of three kinds, and most of these spans are empty. Suppose that a
// restore replaces 27 tables in 16,384 buckets. With their suspects tables they have 2.6 million spans, and a range
// delete takes about 500 bytes of memory. A replica therefore looks which spans have keys, and deletes only those.
//
// It deletes all spans without looking in two cases:
//
//   - The keys are in a damaged file.
//   - The partition has a block of data for each span. The range deletes are then in proportion to what is stored, and
//     looking would make the node's writes wait for thousands of blocks that no cache has.
//
// The remaining keys are the same either way. So replicas stay equal, also with the release 0.1.0, which never looks.

// tableKinds are the kinds of keys that start with the name of a table, in ascending order.
var tableKinds = [...]byte{KindData, KindIdempotency, KindCommandLog}

const (
	// blockBytes is how much storage reads from a file to find a key.
	blockBytes = 4 << 10
	// rangeDeleteBytes is about the size of a range delete in a batch.
	rangeDeleteBytes = 32
)

// LimitClears returns the longest prefix of the entries whose clears fit in a budget, but at least one entry. It also
// returns the cost of those clears in a partition of the layout. Both count bytes. The cost is a block for each
// bucket and a range delete for each span, but at most the budget.
func (l Layout) LimitClears(entries []replog.Entry, budget int) (prefix []replog.Entry, cost int) {
	for i, entry := range entries {
		tables := len(clearedTables(entry.Data))
		if tables == 0 {
			continue
		}
		perBucket := blockBytes + int64(tables*len(tableKinds)*rangeDeleteBytes)
		total := int64(cost) + perBucket*int64(l.Buckets/l.Partitions)
		if total > int64(budget) && i > 0 {
			return entries[:i], cost
		}
		cost = int(min(total, int64(budget)))
	}
	return entries, cost
}

// clearedTables returns the names in storage of the tables that an entry clears.
func clearedTables(data []byte) (tables []string) {
	r := ReadEntry(data)
	for c, ok := r.NextDropChange(); ok && c.Kind == ChangeClear; c, ok = r.NextDropChange() {
		tables = append(tables, c.Drop().Name)
	}
	return tables
}

// tableSet has the names of tables in ascending order. It is not empty.
type tableSet []string

// clear deletes the records, the remembered calls and the CommandLogs that the tables have in a span. An error means
// that storage has failed. Damage is not an error.
func (s tableSet) clear(w kv.ReadWriter, span kv.Span) error {
	first, last := OrdinalsOf(span)
	if spans := int64(last-first+1) * int64(len(s)*len(tableKinds)); kv.SpanBytes(w, span) >= spans*blockBytes {
		s.deleteAllSpans(w, span)
		return nil
	}
	ranges, err := s.findRanges(w, span)
	damage, err := kv.SplitDamage(err)
	if damage == nil {
		for _, keys := range ranges {
			w.DeleteRange(keys)
		}
		return err
	}
	unreadable := span.Intersect(damage.Span)
	if unreadable.IsEmpty() {
		unreadable = span
	}
	s.deleteAllSpans(w, unreadable)
	for _, rest := range span.Subtract(unreadable) {
		if err := s.clear(w, rest); err != nil {
			return err
		}
	}
	return nil
}

// findRanges returns ranges that contain all keys of the tables in a span, and no other stored key. It seeks over the
// keys of a table, over those of other tables, and over empty buckets.
func (s tableSet) findRanges(store kv.ReadWriter, span kv.Span) ([]kv.Span, error) {
	iterator, err := store.NewIterator(span)
	if err != nil {
		return nil, err
	}
	var ranges []kv.Span
	isAdjacent := false // No stored key lies between the last range and the iterator.
	for valid := iterator.SeekGE(span.Start); valid; {
		keys := span.Intersect(s.spanFrom(iterator.Key()))
		switch {
		case keys.IsEmpty():
			valid = false
		case !keys.Contains(iterator.Key()):
			isAdjacent = false
			valid = iterator.SeekGE(keys.Start)
		default:
			if !isAdjacent {
				ranges = append(ranges, keys)
			}
			ranges[len(ranges)-1].End = keys.End
			isAdjacent = true
			valid = iterator.SeekGE(keys.End)
		}
	}
	if err := iterator.Close(); err != nil {
		return nil, err
	}
	return ranges, nil
}

// spanFrom returns the first span of one of the tables that contains or follows a storage key. It is empty if the last
// possible bucket has none.
func (s tableSet) spanFrom(key []byte) kv.Span {
	ordinal := OrdinalOf(key)
	for _, kind := range tableKinds {
		if kind > key[OrdinalBytes] {
			return ownedSpan(ordinal, kind, s[0])
		}
		if kind < key[OrdinalBytes] {
			continue
		}
		if i, _ := slices.BinarySearch(s, string(OwnerOf(key))); i < len(s) {
			return ownedSpan(ordinal, kind, s[i])
		}
	}
	if ordinal == topology.MaxBuckets-1 {
		return kv.Span{}
	}
	return ownedSpan(ordinal+1, tableKinds[0], s[0])
}

// deleteAllSpans is clear without reading anything.
func (s tableSet) deleteAllSpans(w kv.Writer, span kv.Span) {
	first, last := OrdinalsOf(span)
	for ordinal := first; ordinal <= last; ordinal++ {
		for _, kind := range tableKinds {
			for _, table := range s {
				if keys := span.Intersect(ownedSpan(ordinal, kind, table)); !keys.IsEmpty() {
					w.DeleteRange(keys)
				}
			}
		}
	}
}

// ownedSpan returns the keys of one kind that a table has in a bucket.
func ownedSpan(ordinal int, kind byte, table string) kv.Span {
	name := append(AppendKeyPrefix(nil, ordinal, kind), table...)
	return kv.Span{Start: append(bytes.Clone(name), 0), End: append(name, 1)}
}
