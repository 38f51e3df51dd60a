package replica

import (
	"context"
	"fmt"
	"iter"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
	"github.com/skshohagmiah/clusterkit/replica/internal/service"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// ErrCrossPartition means that a transaction has used a key or a prefix without its hash tag.
const ErrCrossPartition = tableerr.ErrCrossPartition

// Txn is one attempt of a transaction; see [Transact] and [Table.In]. It is valid only until the function
// returns, and is not safe for concurrent use.
type Txn struct{ raw *rawtable.Txn }

// Transact runs f as a serializable transaction on keys that have the hash tag, in any tables of the cluster.
// With the tag "acme", those are keys such as "{acme}/ann". The cluster is the node or the client that the
// tables were created with. The function accesses them through [Table.In]. Its writes take effect together when
// it returns nil. If it returns an error or panics, nothing changes, and Transact returns that error or
// [ErrPanicked].
//
// The function runs on the calling goroutine. It runs again if a key or a range that it has read changes before
// the commit, so it must have no other effects. An attempt may see an inconsistent state, but Transact never
// returns the outcome of such an attempt. Transact retries until ctx is done, or for 10 s if ctx has no deadline.
//
// After two conflicts a transaction gets priority: other writers of the keys and ranges that it reads wait until
// it ends or ctx is done. The priority lasts for at most twice the time of the function's previous run plus 250 ms,
// and never more than 4 s. A function that takes 4 s or more gets none. Reads, expiry and writes of other keys do
// not wait, and a write waits for at most half of the remaining TTL of its key. A client gets priority only for
// the keys that its role may write.
//
// A transaction may read 1,024 keys or ranges, of which 64 may be ranges, with 64 MiB in total. It may write
// 1,024 keys with 3 MiB in total. Beyond that it fails with [ErrTooLarge]. The sizes are those of the keys and the
// encoded values. The bytes of a written key after the first 128 count three times, and each entry that is read
// after the first 1,024 counts 96 more bytes.
//
// The options may be [ReturnRevision] and [WithIdempotencyKey]. An idempotency key is scoped to the tag,
// and to the role of a client that may not write all data.
// A repetition runs f, discards its writes and its error, and returns nil.
//
// A transaction that uses only PrimaryOnly tables is acknowledged like their other writes, and a failover can
// lose it as a whole. Any other transaction waits for all in-sync replicas.
func Transact[C *clusterkit.ClusterKit | *client.Client](
	ctx context.Context, cluster C, tag string, f func(*Txn) error, options ...WriteOption,
) error {
	if cluster == nil {
		return fmt.Errorf("%w: the cluster is nil: pass a node or a client", ErrInvalid)
	}
	var db *rawtable.DB
	switch cluster := any(cluster).(type) {
	case *client.Client:
		db = rawtable.ClientDB(cluster)
	case *clusterkit.ClusterKit:
		s := service.Of(attach.Of(cluster))
		if s == nil {
			return fmt.Errorf("%w: the node has no tables: declare them with New", ErrInvalid)
		}
		db = s.DB()
	}
	return db.Transact(ctx, tag, func(txn *rawtable.Txn) error { return f(&Txn{txn}) }, collectWriteOptions(options))
}

// TxnTable is a table as a transaction sees it. Its reads include the transaction's own writes.
//
// The function of the transaction may handle [ErrNotFound], [ErrConditionFailed], and an [ErrTypeMismatch] of
// a read. Any other error ends the attempt, even if the function ignores it. That includes [ErrCrossPartition]
// for a key or a prefix without the transaction's tag.
type TxnTable[V any] struct {
	table *Table[V]
	txn   *rawtable.Txn
}

// In returns the table's view for a transaction. The table must belong to the node or the client that was passed
// to [Transact]. Otherwise the methods of the view fail with [ErrInvalid].
func (t *Table[V]) In(txn *Txn) TxnTable[V] { return TxnTable[V]{table: t, txn: txn.raw} }

// Get returns the value of a key, or [ErrNotFound]. Only the first read of a key uses the network.
func (v TxnTable[V]) Get(key string) (V, error) {
	entry, err := v.GetEntry(key)
	return entry.Value, err
}

// GetEntry is like Get, but also returns the key's revision and TTL. Both are 0 if the transaction has
// written the key.
func (v TxnTable[V]) GetEntry(key string) (Entry[V], error) {
	record, err := v.txn.Read(v.table.raw, key)
	if err != nil {
		return Entry[V]{}, err
	}
	return v.table.entry(key, &record)
}

// GetMany returns the values of the keys that exist. It needs one round trip unless the values are large.
func (v TxnTable[V]) GetMany(keys ...string) (map[string]V, error) {
	qualified := make([]protocol.Key, len(keys))
	for i, key := range keys {
		if err := v.txn.Check(v.table.raw, key); err != nil {
			return nil, err
		}
		qualified[i] = v.table.raw.Key(key)
	}
	if err := v.txn.Load(qualified...); err != nil {
		return nil, err
	}
	values := make(map[string]V, len(keys))
	for _, key := range qualified {
		record := v.txn.Loaded(key)
		if !record.Exists {
			continue
		}
		entry, err := v.table.entry(key.Name, &record)
		if err != nil {
			return nil, err
		}
		values[key.Name] = entry.Value
	}
	return values, nil
}

// Set stores a value when the transaction commits. The options may be [WithTTL], [IfAbsent], [IfExists] and
// [IfRevision]. A condition reads the key, and Set returns [ErrConditionFailed] immediately if it does not hold.
//
// If the transaction has read the key, Set preserves the fields of the stored value that V lacks, like Update.
// Otherwise it keeps those that a node declares, like [Table.Set]. It reads the key only if there are any.
func (v TxnTable[V]) Set(key string, value V, options ...WriteOption) error {
	return v.txn.Set(v.table.raw, key, collectWriteOptions(options), func(known protocol.Record) ([]byte, error) {
		return v.table.values.Encode(key, value, known.Exists, known.Value)
	})
}

// Delete removes a key when the transaction commits. Conditions work as in Set.
func (v TxnTable[V]) Delete(key string, options ...WriteOption) error {
	return v.txn.Delete(v.table.raw, key, collectWriteOptions(options))
}

// Scan returns the entries whose keys start with prefix, in key order or with [Reverse] in the opposite order. The
// prefix must contain the whole tag. The result includes the keys that the transaction has written before the loop
// starts.
//
// The transaction runs again if another write adds, changes or removes a key in the part of the range that was
// fetched. Use [Limit] to keep that part small. A value that cannot be decoded is reported as by [Table.Scan].
func (v TxnTable[V]) Scan(prefix string, options ...ScanOption) iter.Seq2[Entry[V], error] {
	return func(yield func(Entry[V], error) bool) {
		err := v.txn.Scan(v.table.raw, prefix, collectScanOptions(options), func(record *protocol.Record) bool {
			return yield(v.table.namedEntry(record))
		})
		if err != nil {
			yield(Entry[V]{}, err)
		}
	}
}
