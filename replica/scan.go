package replica

import (
	"context"
	"iter"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// A ScanOption selects a part of the keys of [Table.Scan] or [Table.Keys]. The zero value changes nothing.
type ScanOption struct{ apply func(*protocol.Range) }

// After skips the keys up to and including key. Pass the last key of a page to get the next page.
func After(key string) ScanOption {
	return ScanOption{func(r *protocol.Range) { r.Start = protocol.KeyAfter(key) }}
}

// Limit ends a scan after n keys. Zero means no limit, and a negative n is [ErrInvalid].
func Limit(n int) ScanOption {
	return ScanOption{func(r *protocol.Range) { r.Limit = n }}
}

func rangeOf(prefix string, options []ScanOption) protocol.Range {
	keys := protocol.Range{Prefix: prefix}
	for _, option := range options {
		if option.apply != nil {
			option.apply(&keys)
		}
	}
	return keys
}

// Scan returns the entries whose keys start with prefix, in the byte order of the keys. It fetches them in
// pages, and its memory does not depend on the size of the table. If the prefix contains a complete hash tag,
// Scan reads only one partition.
//
// A scan is not a snapshot. A key that exists during the whole scan appears exactly once, with a value that it
// had during the scan. Other keys appear at most once.
//
// If a value cannot be decoded, Scan yields the error with an entry that has no Value, and the caller may continue.
// Any other error comes with the zero Entry and ends the scan; [After] resumes it. Options.Timeout applies
// to each page.
func (t *Table[V]) Scan(ctx context.Context, prefix string, options ...ScanOption) iter.Seq2[Entry[V], error] {
	return func(yield func(Entry[V], error) bool) {
		for record, err := range t.raw.Scan(ctx, rangeOf(prefix, options)) {
			var entry Entry[V]
			if err == nil {
				entry, err = t.namedEntry(record)
			}
			if !yield(entry, err) {
				return
			}
		}
	}
}

// namedEntry decodes a record that has a name. After an error the entry still has its key and revision.
func (t *Table[V]) namedEntry(record *protocol.Record) (Entry[V], error) {
	entry, err := t.entry(record.Name, record)
	if err != nil {
		return Entry[V]{Key: record.Name, Revision: record.Revision, TTL: record.Remaining}, err
	}
	return entry, nil
}

// Keys is like [Table.Scan], but does not fetch the values. Every error ends it.
func (t *Table[V]) Keys(ctx context.Context, prefix string, options ...ScanOption) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		keys := rangeOf(prefix, options)
		keys.KeysOnly = true
		for record, err := range t.raw.Scan(ctx, keys) {
			if err != nil {
				yield("", err)
				return
			}
			if !yield(record.Name, nil) {
				return
			}
		}
	}
}

// DeletePrefix deletes the keys that [Table.Keys] finds for the prefix, and returns their number. An empty prefix
// deletes all keys. It is not atomic: a key that is written during the call may remain. After an error, which
// may have a [KeyErrors], the number counts the keys that are known to be deleted, and the call may be repeated.
// Options.Timeout applies to each batch of keys. A role must be allowed to write the whole prefix.
func (t *Table[V]) DeletePrefix(ctx context.Context, prefix string) (deleted int, err error) {
	deleted, _, err = t.raw.DeleteRange(ctx, protocol.Range{Prefix: prefix})
	return deleted, err
}
