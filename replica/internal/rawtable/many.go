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
	if o.Err != nil {
		return o.Err
	}
	if t.err != nil {
		return t.err
	}
	ctx, cancel := t.withTimeout(ctx)
	defer cancel()
	run := router.NewBatch(t.router)
	mutations := make([]protocol.Mutation, 0, len(values))
	for key, value := range values {
		encoded, err := encode(value)
		if err := cmp.Or(err, tableerr.CheckKey(key), tableerr.CheckSize("value", encoded)); err != nil {
			run.Fail(key, err)
			continue
		}
		mutations = append(mutations, protocol.Mutation{Key: t.Key(key), Value: encoded, TTL: o.ttl})
	}
	run.Verify = t.verifyMutations(mutations)
	run.WriteMutations(ctx, mutations)
	return run.Err()
}

// GetMany returns the values of the keys that exist. It calls decode concurrently. An error there fails only its key.
func GetMany[V any](
	ctx context.Context, t *Table, keys []string, decode func(key string, stored []byte) (V, error),
) (_ map[string]V, err error) {
	ctx, span := t.router.Tracer().StartCall(ctx, "GetMany", t.name)
	defer span.End(&err)
	if t.err != nil {
		return nil, t.err
	}
	ctx, cancel := t.withTimeout(ctx)
	defer cancel()
	run := router.NewBatch(t.router)
	run.Verify = t.verify
	valid := make([]protocol.Key, 0, len(keys))
	for _, key := range keys {
		if err := tableerr.CheckKey(key); err != nil {
			run.Fail(key, err)
			continue
		}
		valid = append(valid, t.Key(key))
	}
	var mu sync.Mutex
	values := make(map[string]V, len(keys))
	run.ReadKeys(ctx, valid, func(key string, record *protocol.Record) {
		value, err := decode(key, record.Value)
		if err != nil {
			run.Fail(key, err)
			return
		}
		mu.Lock()
		defer mu.Unlock()
		values[key] = value
	})
	return values, run.Err()
}

// Scan returns the records of a range in key order, as Router.Scan does. It sets the table of the range.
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
	var batch []protocol.Mutation
	batchBytes := 0
	flush := func() error {
		ctx, cancel := context.WithTimeout(ctx, t.timeout)
		defer cancel()
		run := router.NewBatch(t.router)
		run.WriteMutations(ctx, batch)
		deleted += len(batch) - run.Failed()
		batch = nil
		batchBytes = 0
		return run.Err()
	}
	keys.KeysOnly = true
	for record, err := range t.Scan(ctx, keys) {
		if err != nil {
			return deleted, lastKey, err
		}
		lastKey = record.Name
		batch = append(batch, protocol.Mutation{Key: t.Key(lastKey), Delete: true})
		batchBytes += len(lastKey)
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
