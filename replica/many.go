package replica

import (
	"cmp"
	"context"
	"fmt"
	"sync"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// SetMany stores many values. It sends them to all partitions concurrently, so it is much faster than
// calling Set for each. It is not atomic: if the error is a [KeyErrors], the keys that it does not list were
// stored. If the caller's role denies one key, all keys fail. The only option that applies is WithTTL.
func (t *Table[V]) SetMany(ctx context.Context, values map[string]V, options ...WriteOption) (err error) {
	ctx, span := t.router.Tracer().StartCall(ctx, "SetMany", t.name)
	defer span.End(&err)
	o := collectWriteOptions(options)
	if o.condition != protocol.Always || o.idempotencyKey != "" || o.revisionOut != nil {
		return fmt.Errorf("%w: SetMany has an option other than WithTTL: use Set or Transact", ErrInvalid)
	}
	if o.err != nil {
		return o.err
	}
	if t.err != nil {
		return t.err
	}
	ctx, cancel := t.withTimeout(ctx)
	defer cancel()
	run := router.NewBatch(t.router)
	mutations := make([]protocol.Mutation, 0, len(values))
	for key, value := range values {
		encoded, err := t.codec.Encode(value)
		if err := cmp.Or(err, tableerr.CheckKey(key), tableerr.CheckSize("value", encoded)); err != nil {
			run.Fail(key, err)
			continue
		}
		mutations = append(mutations, protocol.Mutation{Key: t.key(key), Value: encoded, TTL: o.ttl})
	}
	run.Verify = t.verifyMutations(mutations)
	run.WriteMutations(ctx, mutations)
	return run.Err()
}

// GetMany returns the values of the keys that exist. It reads all partitions concurrently. Each key is read
// as by Get, but the result is not a snapshot. If the error is a [KeyErrors], the result has the other keys.
func (t *Table[V]) GetMany(ctx context.Context, keys ...string) (_ map[string]V, err error) {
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
		valid = append(valid, t.key(key))
	}
	var mu sync.Mutex
	values := make(map[string]V, len(keys))
	run.ReadKeys(ctx, valid, func(key string, record *protocol.Record) {
		entry, err := t.entry(key, record)
		if err != nil {
			run.Fail(key, err)
			return
		}
		mu.Lock()
		defer mu.Unlock()
		values[key] = entry.Value
	})
	return values, run.Err()
}
