package rawtable

import (
	"context"
	"errors"
	"iter"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/watch"
)

// Watch follows one key, as watch.Set.Key does.
func (t *Table) Watch(ctx context.Context, key string) iter.Seq2[watch.Event, error] {
	return func(yield func(watch.Event, error) bool) {
		if t.checkWatch(ctx, key, yield) {
			t.db.watches.Key(ctx, t.Key(key))(yield)
		}
	}
}

// WatchPrefix follows the keys with a prefix, as watch.Set.Prefix does.
func (t *Table) WatchPrefix(ctx context.Context, prefix string, from watch.Cursor) iter.Seq2[watch.Event, error] {
	return func(yield func(watch.Event, error) bool) {
		if t.checkWatch(ctx, prefix, yield) {
			t.db.watches.Prefix(ctx, protocol.Range{Table: t.name, Prefix: prefix}, from)(yield)
		}
	}
}

// checkWatch repeats Check through an outage, and yields its errors. It reports whether the watch may start.
func (t *Table) checkWatch(ctx context.Context, name string, yield func(watch.Event, error) bool) bool {
	if t.err != nil {
		yield(watch.Event{}, t.err)
		return false
	}
	for {
		err := t.Check(ctx, name, watch.UnreachableTimeout)
		if err == nil {
			return true
		}
		if err := t.db.watches.Ended(ctx); err != nil {
			yield(watch.Event{}, err)
			return false
		}
		if !yield(watch.Event{}, err) || !errors.Is(err, context.DeadlineExceeded) {
			return false
		}
	}
}
