package replica

import (
	"cmp"
	"context"
	"iter"

	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/internal/watch"
)

// MaxWatches is the number of watches that one node or client can run, on all tables together: 200,000. A watch
// of a prefix without a hash tag counts once for each partition. The watches that a node runs for its clients
// count toward clusterkit.ClientLimits instead.
const MaxWatches = watch.MaxWatches

// ErrTooManyWatches means that a watch would exceed [MaxWatches] or a node's clusterkit.ClientLimits.
// A watch of Dial reports the latter as the cause of ErrUnavailable, and continues when the node has room.
const ErrTooManyWatches = tableerr.ErrTooManyWatches

// EventType is the kind of an [Event].
type EventType uint8

// The types of events. An event that comes with an error has the type 0, unless only its value is unreadable.
const (
	// EventPut reports the value of a key.
	EventPut = EventType(watch.Put)
	// EventDelete reports that a key does not exist. The event has no value.
	EventDelete = EventType(watch.Delete)
	// EventExpire reports that the TTL of a key has ended. The event has no value.
	EventExpire = EventType(watch.Expire)
	// EventSynced ends a listing. The events so far add up to the entries of the prefix.
	EventSynced = EventType(watch.Synced)
	// EventResync means that changes were missed. The consumer must drop its state. A new listing follows.
	EventResync = EventType(watch.Resync)
)

// String returns "put", "delete", "expire", "synced" or "resync".
func (t EventType) String() string { return watch.Kind(t).String() }

// Event is what a watch delivers.
type Event[V any] struct {
	Type EventType
	// Entry is zero in EventSynced and EventResync.
	Entry[V]
	// Cursor is the place after this event. [Table.WatchPrefix] sets it from EventSynced on, until an EventResync.
	Cursor Cursor
}

// Watch follows one key. The first event is its current state: EventPut, or EventDelete if it does not exist.
// Each later event is a newer committed state. Watch may skip states, but never the latest one. It reports an
// expiry as EventDelete. It repeats EventDelete if the key has existed in between, and may do so after
// a failover. To get every change, use [Table.WatchPrefix].
//
// The caller may continue after two kinds of errors. [ErrUnavailable] repeats every few seconds while the
// key's primary is unreachable. A value that cannot be decoded comes as an EventPut without a Value.
// Any other error is the last one: the cause of ctx, clusterkit.ErrStopped, client.ErrClosed,
// [ErrTooManyWatches], [ErrIncompatible], [ErrDamaged], [ErrTableDropped], client.ErrClusterChanged, or an error about
// the table or the key.
//
// The watch runs while the caller ranges over it. Leaving the loop releases everything.
func (t *Table[V]) Watch(ctx context.Context, key string) iter.Seq2[Event[V], error] {
	return t.decodeEvents(t.raw.Watch(ctx, key))
}

func (t *Table[V]) decodeEvents(events iter.Seq2[watch.Event, error]) iter.Seq2[Event[V], error] {
	return func(yield func(Event[V], error) bool) {
		for raw, err := range events {
			event := Event[V]{Type: EventType(raw.Kind), Cursor: Cursor{raw.Cursor}}
			if raw.Kind == watch.Put {
				event.Entry, err = t.namedEntry(&raw.Record)
			} else {
				event.Entry = Entry[V]{Key: raw.Record.Name, Revision: raw.Record.Revision}
			}
			if !yield(event, err) {
				return
			}
		}
	}
}

// A WatchOption changes where [Table.WatchPrefix] starts. The zero value changes nothing.
type WatchOption struct{ from watch.Cursor }

// ResumeFrom continues with the event after the one that had the cursor, without a listing or an EventSynced.
// If the cursor is too old or belongs to another cluster, the first event is EventResync. A cursor of another
// table or prefix is [ErrInvalid]. The zero Cursor has no effect: start with an empty state.
// A cursor from before a drop of the table gets [ErrTableDropped], unless it is too old.
func ResumeFrom(cursor Cursor) WatchOption { return WatchOption{from: cursor.raw} }

// WatchPrefix follows the keys that start with prefix. It lists the current entries as EventPut, in no particular
// order, and then delivers EventSynced. Once a key is listed, each committed change to it follows exactly once
// and in order, even before EventSynced. Changes to keys in different partitions have no order.
//
// A slow consumer never delays writers. It gets EventResync and a new listing if it falls behind by more changes of
// this table than NodeOptions.RetainBytes allows, if the primary has restarted or copied the partition and lacks the
// changes, or if the cluster has lost data. Writes to other tables do not count toward the table's share.
// It never misses a change silently.
//
// The errors are those of [Table.Watch]. An unreachable partition does not delay the changes of the others.
// It may delay the start of their listings by a few seconds.
func (t *Table[V]) WatchPrefix(ctx context.Context, prefix string, options ...WatchOption) iter.Seq2[Event[V], error] {
	var from watch.Cursor
	for _, option := range options {
		from = cmp.Or(option.from, from)
	}
	return t.decodeEvents(t.raw.WatchPrefix(ctx, prefix, from))
}

// Cursor is a place in the events of [Table.WatchPrefix], from which [ResumeFrom] continues. It stays valid
// through failovers, moves and splits, and in other processes. It is immutable and cheap to copy. Its text
// grows with the number of partitions, and may contain keys.
//
// The zero Cursor is the place before the listing. Its text is empty.
type Cursor struct{ raw watch.Cursor }

// IsZero reports whether c is the zero Cursor.
func (c Cursor) IsZero() bool { return c.raw.IsZero() }

// String returns the text of MarshalText.
func (c Cursor) String() string { return c.raw.String() }

// MarshalText implements encoding.TextMarshaler. The text is safe in a URL. The error is always nil.
func (c Cursor) MarshalText() ([]byte, error) { return []byte(c.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler. The error is [ErrInvalid] if the text is malformed.
func (c *Cursor) UnmarshalText(text []byte) error { return c.raw.UnmarshalText(text) }
