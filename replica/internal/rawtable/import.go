package rawtable

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/skshohagmiah/clusterkit/internal/util/guard"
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
		change := func(m *protocol.Mutation, stored combiner.State) error {
			value, write := resolve(m.Key.Name, stored.Exists, stored.Value)
			if !write {
				return errLeft
			}
			m.Value = value
			return nil
		}
		batch.WriteGroup = func(ctx context.Context, group []protocol.Mutation, send router.SendFunc) {
			for i := range group {
				group[i].Condition = protocol.IfAbsent
			}
			if refused := send(group); len(refused) > 0 {
				t.changeGroup(ctx, batch, refused, send, change)
			}
		}
	}
	batch.WriteMutations(ctx, mutations)
	if err := batch.Err(); err != nil && batch.Failed() < len(mutations) {
		return tableerr.Outcome(true, err)
	}
	return batch.Err()
}

// UpdateMany stores under each of some valid and distinct keys what replace returns for its stored value. As with
// Update, the result is stored only if the key is unchanged since the read. The key keeps its TTL setting unless the
// options have a TTL. No other option applies. replace is called like a Resolve, and its error fails only its key.
//
// It is not atomic, but a key that the caller may not write fails all. The error is a tableerr.KeyErrors.
func (t *Table) UpdateMany(
	ctx context.Context, keys []string, o WriteOptions,
	replace func(key string, exists bool, stored []byte) ([]byte, error),
) (err error) {
	ctx, span := t.router.Tracer().StartCall(ctx, "UpdateMany", t.name)
	defer span.End(&err)
	ctx, cancel := withDefaultTimeout(ctx, t.timeout)
	defer cancel()
	mutations := make([]protocol.Mutation, len(keys))
	for i, key := range keys {
		mutations[i].Key = t.Key(key)
	}
	change := func(m *protocol.Mutation, stored combiner.State) (err error) {
		m.TTL = cmp.Or(o.ttl, stored.TTL)
		m.Value, err = replace(m.Key.Name, stored.Exists, stored.Value)
		return err
	}
	batch := router.NewBatch(t.router)
	batch.Verify = t.verifyMutations(mutations)
	batch.WriteGroup = func(ctx context.Context, group []protocol.Mutation, send router.SendFunc) {
		t.changeGroup(ctx, batch, group, send, change)
	}
	batch.WriteMutations(ctx, mutations)
	return batch.Err()
}

// changeFunc completes the mutation of a key that has the state stored.
type changeFunc func(m *protocol.Mutation, stored combiner.State) error

// errLeft is the error of a changeFunc that leaves its key as it is. It is no failure.
var errLeft = errors.New("the key keeps its value")

// changeGroup reads the keys of one partition, and writes them together on the condition that they are unchanged. If
// that fails, each gets an Update of its own, which waits for its turn and thus succeeds even on a busy key.
func (t *Table) changeGroup(
	ctx context.Context, batch *router.Batch, group []protocol.Mutation, send router.SendFunc, change changeFunc,
) {
	var updates errgroup.Group
	updates.SetLimit(concurrentMerges)
	for _, m := range send(t.prepareGroup(ctx, batch, group, change)) {
		updates.Go(func() error {
			_, err := t.Update(ctx, m.Key.Name, WriteOptions{}, func(state *combiner.State) error {
				err := change(&m, *state)
				if err == nil {
					state.Set(m.Value, cmp.Or(m.Remaining, m.TTL)) // An Update has one duration for both.
				}
				return err
			})
			if err != nil && !errors.Is(err, errLeft) {
				batch.Fail(m.Key.Name, err)
			}
			return nil
		})
	}
	_ = updates.Wait() // The batch has the errors.
}

// prepareGroup reads the keys of a group. It returns the conditional mutations that remain to be sent, and reuses the
// memory of group.
func (t *Table) prepareGroup(
	ctx context.Context, batch *router.Batch, group []protocol.Mutation, change changeFunc,
) []protocol.Mutation {
	const dropped = protocol.Always // This condition marks a mutation for removal.
	keys := make([]protocol.Key, len(group))
	byName := make(map[string]*protocol.Mutation, len(group))
	for i := range group {
		group[i].Condition = protocol.IfAbsent
		keys[i], byName[group[i].Key.Name] = group[i].Key, &group[i]
	}
	dropIf := func(m *protocol.Mutation, err error) {
		if err != nil {
			m.Condition = dropped
		}
		if err != nil && !errors.Is(err, errLeft) {
			batch.Fail(m.Key.Name, err)
		}
	}
	reads := router.NewBatch(t.router)
	reads.ReadKeys(ctx, keys, func(name string, stored *protocol.Record) {
		m := byName[name]
		m.Condition, m.Revision = protocol.IfRevision, stored.Revision
		dropIf(m, change(m, combiner.State{Exists: true, Value: stored.Value, TTL: stored.TTLSetting()}))
	})
	failures, _ := errors.AsType[tableerr.KeyErrors](reads.Err())
	for name, err := range failures {
		dropIf(byName[name], err)
	}
	fault := guard.Run(func() { // change runs the application's marshalers.
		for i := range group {
			if m := &group[i]; m.Condition == protocol.IfAbsent {
				dropIf(m, change(m, combiner.State{}))
			}
		}
	})
	if fault != nil {
		for i := range group {
			dropIf(&group[i], tableerr.FromFault(fault))
		}
	}
	return slices.DeleteFunc(group, func(m protocol.Mutation) bool { return m.Condition == dropped })
}
