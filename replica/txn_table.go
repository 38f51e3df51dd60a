package replica

import (
	"cmp"
	"fmt"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// TxnTable is a table as a transaction sees it. Its reads include the transaction's own writes.
//
// The function of the transaction may handle [ErrNotFound], [ErrConditionFailed], and an [ErrTypeMismatch] of
// a read. Any other error ends the attempt, even if the function ignores it. That includes [ErrCrossPartition]
// for a key or a prefix without the transaction's tag.
type TxnTable[V any] struct {
	table *Table[V]
	txn   *Txn
}

// In returns the table's view for a transaction. The table must belong to the node or the client that was passed
// to [Transact]. Otherwise the methods of the view fail with [ErrInvalid].
func (t *Table[V]) In(txn *Txn) TxnTable[V] { return TxnTable[V]{table: t, txn: txn} }

// check returns an error unless the transaction may use the key or prefix.
func (v TxnTable[V]) check(name string) error {
	t, txn := v.table, v.txn
	if err := cmp.Or(txn.err, t.err, tableerr.CheckKey(name)); err != nil {
		return txn.fail(err)
	}
	if t.db != txn.db {
		return txn.fail(fmt.Errorf("%w: table %q belongs to another node or client: pass that one to Transact",
			ErrInvalid, t.name))
	}
	if tag, tagged := protocol.HashTag(name); !tagged || tag != txn.tag {
		return txn.fail(fmt.Errorf("%w: %q does not have the tag {%s}", ErrCrossPartition, name, txn.tag))
	}
	if t.verified.Load() {
		return nil
	}
	return txn.fail(t.verify(txn.ctx, name))
}

// Get returns the value of a key, or [ErrNotFound]. Only the first read of a key uses the network.
func (v TxnTable[V]) Get(key string) (V, error) {
	entry, err := v.GetEntry(key)
	return entry.Value, err
}

// GetEntry is like Get, but also returns the key's revision and TTL. Both are 0 if the transaction has
// written the key.
func (v TxnTable[V]) GetEntry(key string) (Entry[V], error) {
	record, err := v.record(key)
	if err != nil {
		return Entry[V]{}, err
	}
	return v.table.entry(key, &record)
}

func (v TxnTable[V]) record(key string) (protocol.Record, error) {
	if err := v.check(key); err != nil {
		return protocol.Record{}, err
	}
	err := v.txn.load(v.table.key(key))
	return v.txn.records[v.table.key(key)], err
}

// GetMany returns the values of the keys that exist. It needs one round trip unless the values are large.
func (v TxnTable[V]) GetMany(keys ...string) (map[string]V, error) {
	qualified := make([]protocol.Key, len(keys))
	for i, key := range keys {
		if err := v.check(key); err != nil {
			return nil, err
		}
		qualified[i] = v.table.key(key)
	}
	if err := v.txn.load(qualified...); err != nil {
		return nil, err
	}
	values := make(map[string]V, len(keys))
	for _, key := range qualified {
		record := v.txn.records[key]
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

// Set stores a value when the transaction commits. The options may be [WithTTL], [IfAbsent] and [IfRevision].
// A condition reads the key, and Set returns [ErrConditionFailed] immediately if it does not hold.
//
// If the transaction has read the key, Set preserves the fields of the stored value that V lacks, like Update.
func (v TxnTable[V]) Set(key string, value V, options ...WriteOption) error {
	if err := v.check(key); err != nil {
		return err
	}
	o := collectWriteOptions(options)
	qualified := v.table.key(key)
	if err := v.txn.checkCondition(qualified, &o); err != nil {
		return err
	}
	var encoded []byte
	var err error
	if stored := v.txn.records[qualified]; stored.Exists {
		encoded, err = v.table.codec.Reencode(stored.Value, value)
	} else {
		encoded, err = v.table.codec.Encode(value)
	}
	if err := cmp.Or(err, tableerr.CheckSize("value", encoded)); err != nil {
		return v.txn.fail(fmt.Errorf("replica: write key %q of table %q: %w", key, v.table.name, err))
	}
	return v.txn.buffer(protocol.Mutation{Key: qualified, Value: encoded, TTL: o.ttl})
}

// Delete removes a key when the transaction commits. Conditions work as in Set.
func (v TxnTable[V]) Delete(key string, options ...WriteOption) error {
	if err := v.check(key); err != nil {
		return err
	}
	o := collectWriteOptions(options)
	if err := v.txn.checkCondition(v.table.key(key), &o); err != nil {
		return err
	}
	return v.txn.buffer(protocol.Mutation{Key: v.table.key(key), Delete: true})
}
