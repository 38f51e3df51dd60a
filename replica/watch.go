package replica

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// MaxWatches is the number of watches that one node or client can run, on all tables together. A watch of a
// prefix without a hash tag counts once for each partition. The watches that a node runs for its clients count
// toward clusterkit.ClientLimits instead.
const MaxWatches = 200_000

// ErrTooManyWatches means that a watch would exceed [MaxWatches] or a node's clusterkit.ClientLimits.
// A watch of Dial reports the latter as the cause of ErrUnavailable, and continues when the node has room.
const ErrTooManyWatches = tableerr.ErrTooManyWatches

const (
	// keyPollTimeout is the duration of the long poll for a key. Heartbeats detect a dead connection earlier.
	keyPollTimeout = 5 * time.Minute
	// unreachableTimeout is how long the requests of a watch may fail before the consumer gets an error.
	unreachableTimeout = 4 * time.Second
	// The pause between two attempts of a watch is longer than that of a call, because there may be many watches.
	minPollDelay = 20 * time.Millisecond
	maxPollDelay = time.Second
	// maxImmediatePolls limits the requests of watches to one partition that do not wait for a change. Without it,
	// many watches that start or resume together would delay other calls, time out together, and retry forever.
	maxImmediatePolls = 32
	// pollQueueTimeout is how long a request that has not failed yet may wait for that limit.
	pollQueueTimeout = 30 * time.Second
)

// EventType is the kind of an [Event].
type EventType uint8

// The types of events. An event that comes with an error has the type 0, unless only its value is unreadable.
const (
	// EventPut reports the value of a key.
	EventPut EventType = iota + 1
	// EventDelete reports that a key does not exist. The event has no value.
	EventDelete
	// EventExpire reports that the TTL of a key has ended. The event has no value.
	EventExpire
	// EventSynced ends a listing. The events so far add up to the entries of the prefix.
	EventSynced
	// EventResync means that changes were missed. The consumer must drop its state. A new listing follows.
	EventResync
)

// String returns "put", "delete", "expire", "synced" or "resync".
func (t EventType) String() string {
	if t < EventPut || t > EventResync {
		return fmt.Sprintf("EventType(%d)", uint8(t))
	}
	return [...]string{"put", "delete", "expire", "synced", "resync"}[t-EventPut]
}

// Event is what a watch delivers.
type Event[V any] struct {
	Type EventType
	// Entry is zero in EventSynced and EventResync.
	Entry[V]
	// Cursor is the place after this event. [Table.WatchPrefix] sets it from EventSynced on, until an EventResync.
	Cursor Cursor
}

// recordEvent is an event whose value is not decoded.
type recordEvent struct {
	kind   EventType
	record protocol.Record
	cursor Cursor
}

func changeEvent(record protocol.Record, cursor Cursor) recordEvent {
	event := recordEvent{kind: EventDelete, record: record, cursor: cursor}
	if record.Exists {
		event.kind = EventPut
	} else if record.Expired {
		event.kind = EventExpire
	}
	return event
}

// Watch follows one key. The first event is its current state: EventPut, or EventDelete if it does not exist.
// Each later event is a newer committed state. Watch may skip states, but never the latest one. It reports an
// expiry as EventDelete. It repeats EventDelete if the key has existed in between, and may do so after
// a failover. To get every change, use [Table.WatchPrefix].
//
// The caller may continue after two kinds of errors. [ErrUnavailable] repeats every few seconds while the
// key's primary is unreachable. A value that cannot be decoded comes as an EventPut without a Value.
// Any other error is the last one: the cause of ctx, clusterkit.ErrStopped, client.ErrClosed,
// [ErrTooManyWatches], [ErrIncompatible], client.ErrClusterChanged, or an error about the table or the key.
//
// The watch runs while the caller ranges over it. Leaving the loop releases everything.
func (t *Table[V]) Watch(ctx context.Context, key string) iter.Seq2[Event[V], error] {
	return t.decodeEvents(ctx, key, t.router.watchKey(ctx, t.key(key)))
}

// decodeEvents checks the table, and then decodes the events of a watch of the key or prefix name.
func (t *Table[V]) decodeEvents(
	ctx context.Context, name string, events iter.Seq2[recordEvent, error],
) iter.Seq2[Event[V], error] {
	return func(yield func(Event[V], error) bool) {
		if t.err != nil {
			yield(Event[V]{}, t.err)
			return
		}
		for {
			err := t.check(ctx, name, unreachableTimeout)
			if err == nil {
				break
			}
			if t.router.watchEnded(ctx) != nil {
				yield(Event[V]{}, t.router.watchEnded(ctx))
				return
			}
			if !yield(Event[V]{}, err) || !errors.Is(err, context.DeadlineExceeded) {
				return
			}
		}
		for raw, err := range events {
			event := Event[V]{Type: raw.kind, Cursor: raw.cursor}
			if raw.kind == EventPut {
				event.Entry, err = t.namedEntry(&raw.record)
			} else {
				event.Entry = Entry[V]{Key: raw.record.Name, Revision: raw.record.Revision}
			}
			if !yield(event, err) {
				return
			}
		}
	}
}

// watchKey is Table.Watch without the decoding.
func (r *router) watchKey(ctx context.Context, key protocol.Key) iter.Seq2[recordEvent, error] {
	return func(yield func(recordEvent, error) bool) {
		if err := r.addWatches(ctx, 1); err != nil {
			yield(recordEvent{}, err)
			return
		}
		defer r.removeWatches(ctx, 1)
		held := policy.NewReservation(ctx)
		defer held.Release()
		// After the first event, the consumer knows the key at request.Revision.
		first := true
		request := protocol.Request{Op: protocol.OpWatchKey, Keys: []protocol.Key{key}}
		for {
			held.Release()
			var response protocol.Response
			routes, err := r.watchRoutes(ctx)
			if err == nil {
				request.NoWait = first
				target := shard{partition: routes.locate(key.Name), count: routes.partitionCount()}
				err = r.poll(ctx, target, &request, &response, keyPollTimeout)
			}
			if err == nil {
				request.After = response.Position
				err = held.Grow(protocol.RecordsSize(response.Records))
			}
			switch {
			case err == tableerr.ErrSplit:
			case err != nil:
				if !yield(recordEvent{}, err) || !isUnreachable(err) {
					return
				}
			case first || len(response.Records) > 0:
				var record protocol.Record
				if len(response.Records) > 0 {
					record = response.Records[0]
				}
				record.Name = key.Name
				first = false
				request.Revision = record.Revision
				if !yield(changeEvent(record, Cursor{}), nil) {
					return
				}
			}
		}
	}
}

// watchCount returns the counter for the watches of ctx.
func (r *router) watchCount(ctx context.Context) *atomic.Int64 {
	if policy.IsForClient(ctx) {
		return &r.clientWatches
	}
	return &r.watches
}

// addWatches counts n more watches. Their limit is that of the client in ctx, or else MaxWatches. If it succeeds,
// the caller must call removeWatches later.
func (r *router) addWatches(ctx context.Context, n int64) error {
	c := access.FromContext(ctx)
	if err := c.Reserve(access.Watches, n); err != nil {
		return fmt.Errorf("%w: %w", ErrTooManyWatches, err)
	}
	count := r.watchCount(ctx).Add(n)
	if c == nil && count > MaxWatches {
		r.removeWatches(ctx, n)
		return fmt.Errorf("%w: the limit is %d: end other watches, or watch a common prefix",
			ErrTooManyWatches, MaxWatches)
	}
	return nil
}

func (r *router) removeWatches(ctx context.Context, n int64) {
	r.watchCount(ctx).Add(-n)
	access.FromContext(ctx).Release(access.Watches, n)
}

// unreachableError is an ErrUnavailable after which a watch can continue.
type unreachableError struct{ error }

func (e unreachableError) Unwrap() error { return e.error }

func isUnreachable(err error) bool {
	_, ok := errors.AsType[unreachableError](err)
	return ok
}

// watchEnded returns the last error of a watch if ctx is done or the router is closed, and otherwise nil.
func (r *router) watchEnded(ctx context.Context) error {
	if ctx.Err() != nil {
		return tableerr.Cause(ctx)
	}
	if r.ctx.Err() != nil {
		return r.closedErr
	}
	return nil
}

// watchRoutes is routes with the errors of a watch.
func (r *router) watchRoutes(ctx context.Context) (routes, error) {
	if err := r.watchEnded(ctx); err != nil {
		return nil, err
	}
	if r.cluster.routes() != nil {
		return r.routes(ctx)
	}
	waitCtx, cancel := context.WithTimeout(ctx, unreachableTimeout)
	defer cancel()
	routes, err := r.routes(waitCtx)
	switch {
	case err == nil:
		return routes, nil
	case r.watchEnded(ctx) != nil:
		return nil, r.watchEnded(ctx)
	case waitCtx.Err() != nil:
		return nil, unreachableError{err}
	}
	return nil, err
}

// poll sends a request of a watch until it succeeds. The first attempt may wait for the timeout. The retries
// ask for an immediate response, because only that tells an idle partition from an unreachable one.
//
// The error is tableerr.ErrSplit, tableerr.ErrCompacted, an unreachableError, or one that ends the watch.
func (r *router) poll(
	ctx context.Context, target shard, request *protocol.Request, response *protocol.Response,
	timeout time.Duration,
) error {
	if request.NoWait {
		timeout = unreachableTimeout
	}
	x := exchange{router: r, target: target, request: request, response: response}
	var failingSince time.Time
	for {
		routes, err := r.watchRoutes(ctx)
		switch {
		case err != nil:
			return err
		case routes.partitionCount() != target.count:
			return tableerr.ErrSplit
		case x.failures > 0 && time.Since(failingSince) >= unreachableTimeout:
			return unreachableError{x.giveUp(nil)}
		}
		release, err := x.admitPoll(ctx)
		if err != nil {
			return err
		}
		attemptCtx, cancel := context.WithTimeout(ctx, timeout)
		next := x.attempt(attemptCtx, routes)
		cancel()
		release()
		switch next {
		case stepDone:
			return tableerr.FromResponse(response)
		case stepGiveUp:
			return x.cause
		case stepRetry, stepBackOff:
		}
		if x.failures == 0 {
			failingSince = time.Now()
		}
		x.failures++
		request.NoWait = true
		timeout = unreachableTimeout
		r.pause(ctx, routes, wakeup.Backoff(x.failures, minPollDelay, maxPollDelay))
	}
}

// pollSlotsKey identifies a semaphore for maxImmediatePolls.
type pollSlotsKey struct {
	partition  int
	forClients bool
}

// admitPoll applies maxImmediatePolls. The caller must call release after its attempt.
func (x *exchange) admitPoll(ctx context.Context) (release func(), _ error) {
	// Feeds are few, and their subscribers must not wait for the watches that start.
	if isFeed := len(x.request.Filter.Lengths) > 0; isFeed || !x.request.NoWait {
		return func() {}, nil
	}
	r := x.router
	key := pollSlotsKey{partition: x.target.partition, forClients: policy.IsForClient(ctx)}
	semaphore, ok := r.pollSlots.Load(key)
	if !ok {
		semaphore, _ = r.pollSlots.LoadOrStore(key, make(chan struct{}, maxImmediatePolls))
	}
	slots := semaphore.(chan struct{})
	timeout := pollQueueTimeout
	if x.failures > 0 {
		timeout = unreachableTimeout
	}
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case slots <- struct{}{}:
		return func() { <-slots }, nil
	case <-ctx.Done():
		return nil, tableerr.Cause(ctx)
	case <-timer.C:
		return nil, unreachableError{x.giveUp(errors.New("other watches are waiting for the same partition"))}
	}
}
