// Package ipfsstore implements the Datastore and Batching interfaces of github.com/ipfs/go-datastore
// on a replicated table.
package ipfsstore

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"strings"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"

	"github.com/skshohagmiah/clusterkit/replica"
)

// Datastore stores each value under the string of its key. Values are limited to replica.MaxValueBytes.
// The methods may be called concurrently, and return the table's errors.
type Datastore struct {
	table *replica.Table[[]byte]
}

var _ datastore.Batching = (*Datastore)(nil)

// New returns a datastore that uses the table. The table must not be PrimaryOnly if you rely on Sync.
func New(table *replica.Table[[]byte]) *Datastore {
	return &Datastore{table: table}
}

// Get returns the value of a key, or datastore.ErrNotFound.
func (d *Datastore) Get(ctx context.Context, key datastore.Key) ([]byte, error) {
	value, err := d.table.Get(ctx, key.String())
	if errors.Is(err, replica.ErrNotFound) {
		return nil, datastore.ErrNotFound
	}
	return value, err
}

// Has reports whether a key exists. It costs as much as Get.
func (d *Datastore) Has(ctx context.Context, key datastore.Key) (bool, error) {
	return datastore.GetBackedHas(ctx, d, key)
}

// GetSize returns the length of a value in bytes, or datastore.ErrNotFound. It costs as much as Get.
func (d *Datastore) GetSize(ctx context.Context, key datastore.Key) (int, error) {
	return datastore.GetBackedSize(ctx, d, key)
}

// Put stores a value.
func (d *Datastore) Put(ctx context.Context, key datastore.Key, value []byte) error {
	return d.table.Set(ctx, key.String(), value)
}

// Delete removes a key. Deleting a key that does not exist is not an error.
func (d *Datastore) Delete(ctx context.Context, key datastore.Key) error {
	return d.table.Delete(ctx, key.String())
}

// Query scans the prefix in pages, and filters the entries in this process. The result is not a snapshot.
// Any order other than query.OrderByKey holds all matching entries in memory. With KeysOnly, filters and
// orders see no values. The caller must close the results or read them to the end.
func (d *Datastore) Query(ctx context.Context, q query.Query) (query.Results, error) {
	next, stop := iter.Pull(d.scan(ctx, q))
	results := query.ResultsFromIterator(q, query.Iterator{
		Next: next,
		Close: func() error {
			stop()
			return nil
		},
	})
	// The scan has applied the prefix, and it yields the keys in order.
	q.Prefix = ""
	if len(q.Orders) > 0 && q.Orders[0] == (query.OrderByKey{}) {
		q.Orders = nil
	}
	return query.NaiveQueryApply(q, results), nil
}

// scan yields the entries below the prefix of q.
func (d *Datastore) scan(ctx context.Context, q query.Query) iter.Seq[query.Result] {
	prefix := strings.TrimSuffix(datastore.NewKey(q.Prefix).String(), "/") + "/"
	return func(yield func(query.Result) bool) {
		if q.KeysOnly && !q.ReturnsSizes {
			for key, err := range d.table.Keys(ctx, prefix) {
				if !yield(result(query.Entry{Key: key, Size: -1}, err)) {
					return
				}
			}
			return
		}
		for stored, err := range d.table.Scan(ctx, prefix) {
			entry := query.Entry{Key: stored.Key, Size: len(stored.Value)}
			if !q.KeysOnly {
				entry.Value = stored.Value
			}
			if !yield(result(entry, err)) {
				return
			}
		}
	}
}

func result(entry query.Entry, err error) query.Result {
	if err != nil {
		return query.Result{Error: err}
	}
	return query.Result{Entry: entry}
}

// Sync does nothing, because a write is durable when it returns.
func (d *Datastore) Sync(context.Context, datastore.Key) error {
	return nil
}

// Close does nothing. The caller owns the table's node or client.
func (d *Datastore) Close() error {
	return nil
}

// Batch returns a batch that sends its puts to all partitions concurrently.
// The batch is not atomic, and is not safe for concurrent use. After an error, Commit may be repeated.
func (d *Datastore) Batch(context.Context) (datastore.Batch, error) {
	return &batch{table: d.table, puts: make(map[string][]byte), deletes: make(map[string]struct{})}, nil
}

// batch holds the last operation on each key.
type batch struct {
	table   *replica.Table[[]byte]
	puts    map[string][]byte
	deletes map[string]struct{}
}

func (b *batch) Put(_ context.Context, key datastore.Key, value []byte) error {
	delete(b.deletes, key.String())
	b.puts[key.String()] = bytes.Clone(value)
	return nil
}

func (b *batch) Delete(_ context.Context, key datastore.Key) error {
	delete(b.puts, key.String())
	b.deletes[key.String()] = struct{}{}
	return nil
}

func (b *batch) Commit(ctx context.Context) error {
	for key := range b.deletes {
		if err := b.table.Delete(ctx, key); err != nil {
			return err
		}
		delete(b.deletes, key)
	}
	if err := b.table.SetMany(ctx, b.puts); err != nil {
		return err
	}
	clear(b.puts)
	return nil
}
