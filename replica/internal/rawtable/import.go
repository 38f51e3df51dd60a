package rawtable

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/skshohagmiah/clusterkit/replica/internal/combiner"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// Resolve decides what becomes of a key that an import finds with the value stored, or does not find. It returns the
// value to write, or false to leave the key. It is called concurrently for different keys. If the key changes before
// the write, it is called again, and the last call counts.
type Resolve func(key string, exists bool, stored []byte) (value []byte, write bool)

// Import applies valid mutations with distinct keys, unless a key exists. It lets resolve decide about such a key, and
// may also ask it about one that is absent. With a nil resolve it overwrites without reading, which only suits values
// without fields. It is not atomic, and ctx must have a deadline.
//
// Most keys of an import are new, so it first writes all keys of a partition on the condition that they are absent. If
// that fails, it reads them, and writes on the condition that they are unchanged. If that fails too, the application is
// busy with these keys, and each gets an Update of its own.
func (t *Table) Import(ctx context.Context, mutations []protocol.Mutation, resolve Resolve) (err error) {
	ctx, span := t.router.Tracer().StartCall(ctx, "Import", t.name)
	defer span.End(&err)
	batch := router.NewBatch(t.router)
	batch.Verify = t.verify
	if resolve != nil {
		batch.WriteGroup = func(ctx context.Context, group []protocol.Mutation, send router.SendFunc) {
			for i := range group {
				group[i].Condition = protocol.IfAbsent
			}
			if refused := send(group); len(refused) > 0 {
				t.resolveEach(ctx, batch, send(t.resolveGroup(ctx, batch, refused, resolve)), resolve)
			}
		}
	}
	batch.WriteMutations(ctx, mutations)
	if err := batch.Err(); err != nil && batch.Failed() < len(mutations) {
		return tableerr.Outcome(true, err)
	}
	return batch.Err()
}

// resolveGroup reads the keys of mutations with the condition IfAbsent. It returns the mutations that remain to be
// sent, and reuses the memory of group.
func (t *Table) resolveGroup(
	ctx context.Context, batch *router.Batch, group []protocol.Mutation, resolve Resolve,
) []protocol.Mutation {
	keys := make([]protocol.Key, len(group))
	byName := make(map[string]*protocol.Mutation, len(group))
	for i := range group {
		keys[i], byName[group[i].Key.Name] = group[i].Key, &group[i]
	}
	reads := router.NewBatch(t.router)
	reads.ReadKeys(ctx, keys, func(name string, stored *protocol.Record) {
		m := byName[name]
		if value, write := resolve(name, true, stored.Value); write {
			m.Value, m.Condition, m.Revision = value, protocol.IfRevision, stored.Revision
		} else {
			m.Condition = protocol.Always // It marks the mutation for removal.
		}
	})
	if failures, ok := errors.AsType[tableerr.KeyErrors](reads.Err()); ok {
		for name, err := range failures {
			batch.Fail(name, err)
			byName[name].Condition = protocol.Always
		}
	}
	return slices.DeleteFunc(group, func(m protocol.Mutation) bool { return m.Condition == protocol.Always })
}

// errLeft ends the Update of a key that Resolve has left.
var errLeft = errors.New("the key keeps its value")

// resolveEach updates the keys one by one. An Update waits for its turn, so it succeeds even on a busy key.
func (t *Table) resolveEach(ctx context.Context, batch *router.Batch, group []protocol.Mutation, resolve Resolve) {
	var updates errgroup.Group
	updates.SetLimit(concurrentMerges)
	for _, m := range group {
		updates.Go(func() error {
			_, err := t.Update(ctx, m.Key.Name, WriteOptions{}, func(state *combiner.State) error {
				value, write := resolve(m.Key.Name, state.Exists, state.Value)
				if !write {
					return errLeft
				}
				state.Set(value, cmp.Or(m.Remaining, m.TTL)) // An Update has one duration for both.
				return nil
			})
			if err != nil && !errors.Is(err, errLeft) {
				batch.Fail(m.Key.Name, err)
			}
			return nil
		})
	}
	_ = updates.Wait() // The batch has the errors.
}
