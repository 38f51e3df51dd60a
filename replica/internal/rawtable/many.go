package rawtable

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"sync"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

const (
	// DeleteRange deletes its keys together when it has deleteBatchKeys keys or deleteBatchBytes of them.
	deleteBatchKeys  = 4096
	deleteBatchBytes = 1 << 20
)

// SetMany stores values under their keys, which is not atomic. An error of encode fails only its key.
func SetMany[V any](
	ctx context.Context, t *Table, values map[string]V, o WriteOptions, encode func(V) ([]byte, error),
) (err error) {
	ctx, span := t.router.Tracer().StartCall(ctx, "SetMany", t.name)
	defer span.End(&err)
	if o.condition != protocol.Always || o.idempotencyKey != "" || o.RevisionOut != nil {
		return fmt.Errorf("%w: SetMany has an option other than WithTTL: use Set or Transact", tableerr.ErrInvalid)
	}
	if err := cmp.Or(o.Err, t.err); err != nil {
		return err
	}
	ctx, cancel := withDefaultTimeout(ctx, t.timeout)
	defer cancel()
	batch := router.NewBatch(t.router)
	mutations := make([]protocol.Mutation, 0, len(values))
	for key, value := range values {
		encoded, err := encode(value)
		if err := cmp.Or(err, tableerr.CheckKey(key), tableerr.CheckSize("value", encoded)); err != nil {
			batch.Fail(key, err)
			continue
		}
		mutations = append(mutations, protocol.Mutation{Key: t.Key(key), Value: encoded, TTL: o.ttl})
	}
	batch.Verify = t.verifyMutations(mutations)
	if t.values != nil {
		batch.WriteGroup = t.replaceGroup(batch, o)
	}
	batch.WriteMutations(ctx, mutations)
	return tableerr.AfterChanges(len(values)-batch.Failed(), batch.Err())
}

// GetMany returns the values of the keys that exist. It calls decode concurrently. An error there fails only its key.
func GetMany[V any](
	ctx context.Context, t *Table, keys []string, decode func(key string, stored []byte) (V, error),
) (_ map[string]V, err error) {
	if t.err != nil {
		return nil, t.err
	}
	var mu sync.Mutex
	values := make(map[string]V, len(keys))
	err = t.ReadMany(ctx, keys, func(key string, record *protocol.Record) error {
		value, err := decode(key, record.Value)
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		values[key] = value
		return nil
	})
	return values, err
}

// ReadMany is GetMany for a valid table, and calls found with each record that exists. The records have no names.
// The error is a tableerr.KeyErrors.
func (t *Table) ReadMany(
	ctx context.Context, keys []string, found func(key string, record *protocol.Record) error,
) (err error) {
	ctx, span := t.router.Tracer().StartCall(ctx, "GetMany", t.name)
	defer span.End(&err)
	ctx, cancel := withDefaultTimeout(ctx, t.timeout)
	defer cancel()
	batch := router.NewBatch(t.router)
	batch.Verify = t.verify
	valid := make([]protocol.Key, 0, len(keys))
	for _, key := range keys {
		if err := tableerr.CheckKey(key); err != nil {
			batch.Fail(key, err)
			continue
		}
		valid = append(valid, t.Key(key))
	}
	batch.ReadKeys(ctx, valid, func(key string, record *protocol.Record) {
		if err := found(key, record); err != nil {
			batch.Fail(key, err)
		}
	})
	return batch.Err()
}

// Scan returns the records of a range in its order, as Router.Scan does. It sets the table of the range.
func (t *Table) Scan(ctx context.Context, keys protocol.Range) iter.Seq2[*protocol.Record, error] {
	keys.Table = t.name
	return func(yield func(*protocol.Record, error) bool) {
		var err error
		ctx, span := t.router.Tracer().StartCall(ctx, "Scan", t.name)
		defer span.End(&err)
		err = t.Check(ctx, keys.Prefix, t.timeout)
		if err != nil {
			yield(nil, err)
			return
		}
		t.router.Scan(ctx, keys, t.timeout)(func(record *protocol.Record, scanErr error) bool {
			err = scanErr
			return yield(record, scanErr)
		})
	}
}

// DeleteRange deletes the keys that Scan finds. It returns how many are known to be deleted, and the last one found.
func (t *Table) DeleteRange(ctx context.Context, keys protocol.Range) (deleted int, lastKey string, err error) {
	ctx, span := t.router.Tracer().StartCall(ctx, "DeletePrefix", t.name)
	defer span.End(&err)
	if t.err != nil {
		return 0, "", t.err
	}
	if err := t.authorizePrefix(ctx, keys.Prefix); err != nil {
		return 0, "", err
	}
	var pending []protocol.Mutation
	pendingBytes := 0
	flush := func() error {
		ctx, cancel := context.WithTimeout(ctx, t.timeout)
		defer cancel()
		batch := router.NewBatch(t.router)
		batch.WriteMutations(ctx, pending)
		deleted += len(pending) - batch.Failed()
		pending = nil
		pendingBytes = 0
		return batch.Err()
	}
	keys.KeysOnly = true
	for record, err := range t.Scan(ctx, keys) {
		if err != nil {
			return deleted, lastKey, tableerr.AfterChanges(deleted, err)
		}
		lastKey = record.Name
		pending = append(pending, protocol.Mutation{Key: t.Key(lastKey), Delete: true})
		pendingBytes += len(lastKey)
		if len(pending) < deleteBatchKeys && pendingBytes < deleteBatchBytes {
			continue
		}
		if err := flush(); err != nil {
			return deleted, lastKey, tableerr.AfterChanges(deleted, err)
		}
	}
	err = flush()
	return deleted, lastKey, tableerr.AfterChanges(deleted, err)
}
