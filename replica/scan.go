package replica

import (
	"context"
	"iter"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
)

// A ScanOption selects a part of the keys of [Table.Scan], [Table.Keys] or [TxnTable.Scan], or their order. The order
// of the options does not matter. The zero value changes nothing.
type ScanOption struct{ apply func(*rawtable.ScanOptions) }

// After skips the keys up to and including key, in the order of the scan. Pass the last key of a page to get the next
// page, and an empty key to get the first. Any other key must start with the prefix of the scan, or the error is
// [ErrInvalid]. The key need not exist.
func After(key string) ScanOption {
	return ScanOption{func(o *rawtable.ScanOptions) { o.After = key }}
}

// Limit ends a scan after n keys. Zero means no limit, and a negative n is [ErrInvalid].
func Limit(n int) ScanOption {
	return ScanOption{func(o *rawtable.ScanOptions) { o.Limit = n }}
}

// Reverse makes a scan begin with the greatest key, and go down. If the keys end with a time or a counter of a fixed
// width, Reverse and Limit(50) return the latest 50 rows without reading the others. [After] then continues with
// the older ones.
func Reverse() ScanOption {
	return ScanOption{func(o *rawtable.ScanOptions) { o.Reverse = true }}
}

func collectScanOptions(options []ScanOption) rawtable.ScanOptions {
	var collected rawtable.ScanOptions
	for _, option := range options {
		if option.apply != nil {
			option.apply(&collected)
		}
	}
	return collected
}

// Scan returns the entries whose keys start with prefix, in the byte order of the keys, or with [Reverse] in the
// opposite order. It fetches them in pages, and its memory does not depend on the size of the table. If the prefix
// contains a complete hash tag, Scan reads only one partition.
//
// A scan is not a snapshot. A key that exists during the whole scan appears exactly once, with a value that it
// had during the scan. Other keys appear at most once.
//
// If a value cannot be decoded, Scan yields the error with an entry that has no Value, and the caller may continue.
// Any other error comes with the zero Entry and ends the scan; [After] resumes it. Options.Timeout applies
// to each page.
func (t *Table[V]) Scan(ctx context.Context, prefix string, options ...ScanOption) iter.Seq2[Entry[V], error] {
	return func(yield func(Entry[V], error) bool) {
		keys, err := collectScanOptions(options).Range(prefix)
		if err != nil {
			yield(Entry[V]{}, err)
			return
		}
		for record, err := range t.raw.Scan(ctx, keys) {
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
		keys, err := collectScanOptions(options).Range(prefix)
		if err != nil {
			yield("", err)
			return
		}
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
