package replica

import (
	"cmp"
	"context"
	"iter"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

const (
	// DeletePrefix deletes its keys together when it has deleteBatchKeys keys or deleteBatchBytes of them.
	deleteBatchKeys  = 4096
	deleteBatchBytes = 1 << 20
)

// A ScanOption selects a part of the keys of [Table.Scan] or [Table.Keys].
type ScanOption func(*protocol.Range)

// After skips the keys up to and including key. Pass the last key of a page to get the next page.
func After(key string) ScanOption {
	return func(r *protocol.Range) { r.Start = protocol.KeyAfter(key) }
}

// Limit ends a scan after n keys. Zero means no limit, and a negative n is [ErrInvalid].
func Limit(n int) ScanOption {
	return func(r *protocol.Range) { r.Limit = n }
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
		for record, err := range t.scanRecords(ctx, protocol.Range{Prefix: prefix}, options) {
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
		for record, err := range t.scanRecords(ctx, protocol.Range{Prefix: prefix, KeysOnly: true}, options) {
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

func (t *Table[V]) scanRecords(
	ctx context.Context, keys protocol.Range, options []ScanOption,
) iter.Seq2[*protocol.Record, error] {
	keys.Table = t.name
	for _, option := range options {
		option(&keys)
	}
	return func(yield func(*protocol.Record, error) bool) {
		var err error
		ctx, span := t.router.Tracer().StartCall(ctx, "Scan", t.name)
		defer span.End(&err)
		err = t.check(ctx, keys.Prefix, t.options.Timeout)
		if err != nil {
			yield(nil, err)
			return
		}
		t.router.Scan(ctx, keys, t.options.Timeout)(func(record *protocol.Record, scanErr error) bool {
			err = scanErr
			return yield(record, scanErr)
		})
	}
}

// check is begin for a call that outlasts its timeout.
func (t *Table[V]) check(ctx context.Context, name string, timeout time.Duration) error {
	if err := policy.Authorize(ctx, protocol.OpScan, t.key(name)); err != nil {
		return err
	}
	if t.err != nil || t.verified.Load() {
		return cmp.Or(t.err, tableerr.CheckKey(name))
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	select {
	case t.checking <- struct{}{}:
		defer func() { <-t.checking }()
	case <-ctx.Done(): // The request reports it.
	}
	var err error
	if !t.verified.Load() {
		err = t.verifyOnAnyNode(ctx, name)
	}
	return cmp.Or(err, tableerr.CheckKey(name))
}

// DeletePrefix deletes the keys that [Table.Keys] finds for the prefix, and returns their number. An empty prefix
// deletes all keys. It is not atomic: a key that is written during the call may remain. After an error, which
// may be a [KeyErrors], the number counts the keys that are known to be deleted, and the call may be repeated.
// Options.Timeout applies to each batch of keys. A role must be allowed to write the whole prefix.
func (t *Table[V]) DeletePrefix(ctx context.Context, prefix string) (deleted int, err error) {
	ctx, span := t.router.Tracer().StartCall(ctx, "DeletePrefix", t.name)
	defer span.End(&err)
	if t.err != nil {
		return 0, t.err
	}
	deleted, _, err = t.deleteKeys(ctx, prefix)
	return deleted, err
}

// deleteKeys is DeletePrefix for the keys that the options select. It also returns the last of them.
func (t *Table[V]) deleteKeys(
	ctx context.Context, prefix string, options ...ScanOption,
) (deleted int, lastKey string, err error) {
	if err := t.authorizePrefix(ctx, prefix); err != nil {
		return 0, "", err
	}
	var batch []protocol.Mutation
	batchBytes := 0
	flush := func() error {
		ctx, cancel := context.WithTimeout(ctx, t.options.Timeout)
		defer cancel()
		run := router.NewBatch(t.router)
		run.WriteMutations(ctx, batch)
		deleted += len(batch) - run.Failed()
		batch = nil
		batchBytes = 0
		return run.Err()
	}
	for key, err := range t.Keys(ctx, prefix, options...) {
		if err != nil {
			return deleted, lastKey, err
		}
		lastKey = key
		batch = append(batch, protocol.Mutation{Key: t.key(key), Delete: true})
		batchBytes += len(key)
		if len(batch) < deleteBatchKeys && batchBytes < deleteBatchBytes {
			continue
		}
		if err := flush(); err != nil {
			return deleted, lastKey, err
		}
	}
	err = flush()
	return deleted, lastKey, err
}
