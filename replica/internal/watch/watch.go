// Package watch follows keys and prefixes with long polls.
//
// Suppose that a watch of "{acme}/" has seen the partition's log up to index 100. It asks the primary for the changes
// after 100, and the primary holds that request. Entries 101 and 102 change other keys. Entry 103 changes "{acme}/tea",
// so the primary responds with it, and the watch next asks for the changes after 103. If the primary has failed by
// then, the watch asks the new one the same question.
//
// A primary thus keeps nothing about a watch between two polls, and a slow consumer never delays a writer. A watch of
// one key sends the revision that it has seen instead of a position.
//
// A prefix watch takes these steps in each partition:
//
//  1. A follower lists the keys in pages. Between two pages it reads the changes to the keys listed so far.
//  2. The follower polls for the changes after its position.
//  3. If the process has many watches, a feed replaces the follower and polls for many prefixes; see feed.go.
//
// The consumer's goroutine alone owns the progress of the watch, and advances it as it delivers each batch.
// The watch can therefore discard its followers and restart them without repeating or skipping a change.
//
// Polls report only committed entries, which have the same positions on all replicas and in both children of a
// split. After a failover or a split, the watch continues at its position. If the primary lacks a later
// change of the table, the watch delivers Resync and lists the keys again.
package watch

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

const (
	// KeyPollTimeout is the duration of the long poll for a key. Heartbeats detect a dead connection earlier.
	KeyPollTimeout = 5 * time.Minute
	// UnreachableTimeout is how long the requests of a watch may fail before the consumer gets an error.
	UnreachableTimeout = 4 * time.Second
	// The pause between two attempts of a watch is longer than that of a call, because there may be many watches.
	minPollDelay = 20 * time.Millisecond
	maxPollDelay = time.Second
	// maxImmediatePolls limits the requests of watches to one partition that do not wait for a change. Without it,
	// many watches that start or resume together would delay other calls, time out together, and retry forever.
	maxImmediatePolls = 32
	// pollQueueTimeout is how long a request that has not failed yet may wait for that limit.
	pollQueueTimeout = 30 * time.Second
)

// MaxWatches limits the watches of a Set. Those of authenticated clients have the client's limit instead.
const MaxWatches = 200_000

// Set runs the watches of one node or client. Its methods may be called concurrently.
type Set struct {
	router *router.Router
	// watches counts the process's own watches, and clientWatches those that it runs for clients.
	watches, clientWatches atomic.Int64
	// pollSlots maps a pollSlotsKey to its semaphore; see maxImmediatePolls.
	pollSlots sync.Map
	feeds     feedSet
}

// NewSet returns a set whose watches end when the router's tasks are closed.
func NewSet(r *router.Router) *Set { return &Set{router: r} }

// Kind is the type of an event. It is 0 in the event that comes with an error.
type Kind uint8

// The kinds of events. replica.EventType describes them.
const (
	Put Kind = iota + 1
	Delete
	Expire
	Synced
	Resync
)

// String returns the name of the kind in lower case.
func (k Kind) String() string {
	if k < Put || k > Resync {
		return fmt.Sprintf("EventType(%d)", uint8(k))
	}
	return [...]string{"put", "delete", "expire", "synced", "resync"}[k-Put]
}

// Event is an event whose value is not decoded.
type Event struct {
	Kind Kind
	// Record is zero in Synced and Resync. Its Value must not be modified.
	Record protocol.Record
	// Cursor is set in a prefix watch, from Synced on.
	Cursor Cursor
}

func changeEvent(record protocol.Record, cursor Cursor) Event {
	event := Event{Kind: Delete, Record: record, Cursor: cursor}
	if record.Exists {
		event.Kind = Put
	} else if record.Expired {
		event.Kind = Expire
	}
	return event
}

// Key follows one key while the caller ranges over the result. replica.Table.Watch describes the events
// and errors.
func (s *Set) Key(ctx context.Context, key protocol.Key) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		if err := s.Reserve(ctx, 1); err != nil {
			yield(Event{}, err)
			return
		}
		defer s.Release(ctx, 1)
		held := policy.NewReservation(ctx)
		defer held.Release()
		// After the first event, the consumer knows the key at request.Revision.
		first := true
		request := protocol.Request{Op: protocol.OpWatchKey, Keys: []protocol.Key{key}}
		for {
			held.Release()
			var response protocol.Response
			routes, err := s.routes(ctx)
			if err == nil {
				request.NoWait = first
				target := router.ShardOf(routes, key.Name)
				err = s.poll(ctx, target, &request, &response, KeyPollTimeout)
			}
			if err == nil {
				request.After = response.Position
				request.CatalogVersion = response.TopologyVersion
				err = held.Grow(protocol.RecordsSize(response.Records))
			}
			switch {
			case err == tableerr.ErrSplit:
			case err != nil:
				if !yield(Event{}, err) || !isUnreachable(err) {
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
func (s *Set) watchCount(ctx context.Context) *atomic.Int64 {
	if policy.IsForClient(ctx) {
		return &s.clientWatches
	}
	return &s.watches
}

// Reserve counts n more watches. Their limit is that of the client in ctx, or else MaxWatches. If it succeeds,
// the caller must call Release later.
func (s *Set) Reserve(ctx context.Context, n int64) error {
	c := access.FromContext(ctx)
	if err := c.Reserve(access.Watches, n); err != nil {
		return fmt.Errorf("%w: %w", tableerr.ErrTooManyWatches, err)
	}
	count := s.watchCount(ctx).Add(n)
	if c == nil && count > MaxWatches {
		s.Release(ctx, n)
		return fmt.Errorf("%w: the limit is %d: end other watches, or watch a common prefix",
			tableerr.ErrTooManyWatches, MaxWatches)
	}
	return nil
}

// Release undoes Reserve.
func (s *Set) Release(ctx context.Context, n int64) {
	s.watchCount(ctx).Add(-n)
	access.FromContext(ctx).Release(access.Watches, n)
}

// unreachableError is an ErrUnavailable after which a watch can continue.
type unreachableError struct{ error }

func (e unreachableError) Unwrap() error { return e.error }

func isUnreachable(err error) bool {
	_, ok := errors.AsType[unreachableError](err)
	return ok
}

// Ended returns the last error of a watch if ctx is done or the router is closed, and otherwise nil.
func (s *Set) Ended(ctx context.Context) error {
	if ctx.Err() != nil {
		return tableerr.Cause(ctx)
	}
	return s.router.Tasks().Err()
}

// routes is Router.Routes with the errors of a watch.
func (s *Set) routes(ctx context.Context) (router.Routes, error) {
	if err := s.Ended(ctx); err != nil {
		return nil, err
	}
	if s.router.Cluster().Routes() != nil {
		return s.router.Routes(ctx)
	}
	waitCtx, cancel := context.WithTimeout(ctx, UnreachableTimeout)
	defer cancel()
	routes, err := s.router.Routes(waitCtx)
	switch {
	case err == nil:
		return routes, nil
	case s.Ended(ctx) != nil:
		return nil, s.Ended(ctx)
	case waitCtx.Err() != nil:
		return nil, unreachableError{err}
	}
	return nil, err
}

// poll sends a request of a watch until it succeeds. The first attempt may wait for the timeout. The retries
// ask for an immediate response, because only that tells an idle partition from an unreachable one.
//
// The error is tableerr.ErrSplit, tableerr.ErrCompacted, an unreachableError, or one that ends the watch.
func (s *Set) poll(
	ctx context.Context, target router.Shard, request *protocol.Request, response *protocol.Response,
	timeout time.Duration,
) error {
	if request.NoWait {
		timeout = UnreachableTimeout
	}
	x := s.router.NewExchange(target, request, response)
	failures := 0
	var failingSince time.Time
	for {
		routes, err := s.routes(ctx)
		switch {
		case err != nil:
			return err
		case routes.PartitionCount() != target.Count:
			return tableerr.ErrSplit
		case failures > 0 && time.Since(failingSince) >= UnreachableTimeout:
			return unreachableError{x.GiveUp(nil)}
		}
		release, err := s.admitPoll(ctx, target, request, failures > 0)
		if err == errPollQueueTimeout {
			return unreachableError{x.GiveUp(err)}
		}
		if err != nil {
			return err
		}
		attemptCtx, cancel := context.WithTimeout(ctx, timeout)
		next := x.Attempt(attemptCtx, routes)
		cancel()
		release()
		switch next {
		case router.StepDone:
			return tableerr.FromResponse(response)
		case router.StepGiveUp:
			// A watch outlasts a partition that has too few replicas to expire one of its keys.
			if !errors.Is(x.Cause(), tableerr.ErrTooFewReplicas) {
				return x.Cause()
			}
		case router.StepRetry, router.StepBackOff:
		}
		if failures == 0 {
			failingSince = time.Now()
		}
		failures++
		request.NoWait = true
		timeout = UnreachableTimeout
		s.router.Pause(ctx, routes, wakeup.Backoff(failures, minPollDelay, maxPollDelay))
	}
}

// pollSlotsKey identifies a semaphore for maxImmediatePolls.
type pollSlotsKey struct {
	partition  int
	forClients bool
}

var errPollQueueTimeout = errors.New("other watches are waiting for the same partition")

// admitPoll applies maxImmediatePolls. The caller must call release after its attempt.
func (s *Set) admitPoll(
	ctx context.Context, target router.Shard, request *protocol.Request, isRetry bool,
) (release func(), _ error) {
	// Feeds are few, and their subscribers must not wait for the watches that start.
	if isFeed := len(request.Filter.Lengths) > 0; isFeed || !request.NoWait {
		return func() {}, nil
	}
	key := pollSlotsKey{partition: target.Partition, forClients: policy.IsForClient(ctx)}
	semaphore, ok := s.pollSlots.Load(key)
	if !ok {
		semaphore, _ = s.pollSlots.LoadOrStore(key, make(chan struct{}, maxImmediatePolls))
	}
	slots := semaphore.(chan struct{})
	timeout := pollQueueTimeout
	if isRetry {
		timeout = UnreachableTimeout
	}
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case slots <- struct{}{}:
		return func() { <-slots }, nil
	case <-ctx.Done():
		return nil, tableerr.Cause(ctx)
	case <-timer.C:
		return nil, errPollQueueTimeout
	}
}
