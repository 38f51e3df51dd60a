package replica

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

// maxOwnWatches limits the watches of a Set that no client's limit applies to.
const maxOwnWatches = 200_000

// watchSet runs the watches of one node or client. Its methods may be called concurrently.
type watchSet struct {
	router *router.Router
	// watches counts the process's own watches, and clientWatches those that it runs for clients.
	watches, clientWatches atomic.Int64
	// pollSlots maps a pollSlotsKey to its semaphore; see maxImmediatePolls.
	pollSlots sync.Map
	feeds     feedSet
}

// newWatchSet returns a set whose watches end when the router's tasks are closed.
func newWatchSet(r *router.Router) *watchSet { return &watchSet{router: r} }

// eventKind is the type of an event. It is 0 in the event that comes with an error.
type eventKind uint8

// The kinds of events. replica.EventType describes them.
const (
	kindPut eventKind = iota + 1
	kindDelete
	kindExpire
	kindSynced
	kindResync
)

// String returns the name of the kind in lower case.
func (k eventKind) String() string {
	if k < kindPut || k > kindResync {
		return fmt.Sprintf("EventType(%d)", uint8(k))
	}
	return [...]string{"put", "delete", "expire", "synced", "resync"}[k-kindPut]
}

// recordEvent is an event whose value is not decoded.
type recordEvent struct {
	kind   eventKind
	record protocol.Record
	cursor rawCursor
}

func changeEvent(record protocol.Record, cursor rawCursor) recordEvent {
	event := recordEvent{kind: kindDelete, record: record, cursor: cursor}
	if record.Exists {
		event.kind = kindPut
	} else if record.Expired {
		event.kind = kindExpire
	}
	return event
}

// watchKey follows one key while the caller ranges over the result. replica.Table.Watch describes the events
// and errors.
func (s *watchSet) watchKey(ctx context.Context, key protocol.Key) iter.Seq2[recordEvent, error] {
	return func(yield func(recordEvent, error) bool) {
		if err := s.addWatches(ctx, 1); err != nil {
			yield(recordEvent{}, err)
			return
		}
		defer s.removeWatches(ctx, 1)
		held := policy.NewReservation(ctx)
		defer held.Release()
		// After the first event, the consumer knows the key at request.Revision.
		first := true
		request := protocol.Request{Op: protocol.OpWatchKey, Keys: []protocol.Key{key}}
		for {
			held.Release()
			var response protocol.Response
			routes, err := s.watchRoutes(ctx)
			if err == nil {
				request.NoWait = first
				target := router.ShardOf(routes, key.Name)
				err = s.poll(ctx, target, &request, &response, keyPollTimeout)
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
				if !yield(changeEvent(record, rawCursor{}), nil) {
					return
				}
			}
		}
	}
}

// watchCount returns the counter for the watches of ctx.
func (s *watchSet) watchCount(ctx context.Context) *atomic.Int64 {
	if policy.IsForClient(ctx) {
		return &s.clientWatches
	}
	return &s.watches
}

// addWatches counts n more watches. Their limit is that of the client in ctx, or else maxOwnWatches. If it succeeds,
// the caller must call removeWatches later.
func (s *watchSet) addWatches(ctx context.Context, n int64) error {
	c := access.FromContext(ctx)
	if err := c.Reserve(access.Watches, n); err != nil {
		return fmt.Errorf("%w: %w", ErrTooManyWatches, err)
	}
	count := s.watchCount(ctx).Add(n)
	if c == nil && count > maxOwnWatches {
		s.removeWatches(ctx, n)
		return fmt.Errorf("%w: the limit is %d: end other watches, or watch a common prefix",
			ErrTooManyWatches, maxOwnWatches)
	}
	return nil
}

// removeWatches undoes addWatches.
func (s *watchSet) removeWatches(ctx context.Context, n int64) {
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

// watchEnded returns the last error of a watch if ctx is done or the router is closed, and otherwise nil.
func (s *watchSet) watchEnded(ctx context.Context) error {
	if ctx.Err() != nil {
		return tableerr.Cause(ctx)
	}
	return s.router.Tasks().Err()
}

// watchRoutes is Router.Routes with the errors of a watch.
func (s *watchSet) watchRoutes(ctx context.Context) (router.Routes, error) {
	if err := s.watchEnded(ctx); err != nil {
		return nil, err
	}
	if s.router.Cluster().Routes() != nil {
		return s.router.Routes(ctx)
	}
	waitCtx, cancel := context.WithTimeout(ctx, unreachableTimeout)
	defer cancel()
	routes, err := s.router.Routes(waitCtx)
	switch {
	case err == nil:
		return routes, nil
	case s.watchEnded(ctx) != nil:
		return nil, s.watchEnded(ctx)
	case waitCtx.Err() != nil:
		return nil, unreachableError{err}
	}
	return nil, err
}

// poll sends a request of a watch until it succeeds. The first attempt may wait for the timeout. The retries
// ask for an immediate response, because only that tells an idle partition from an unreachable one.
//
// The error is tableerr.ErrSplit, tableerr.ErrCompacted, an unreachableError, or one that ends the watch.
func (s *watchSet) poll(
	ctx context.Context, target router.Shard, request *protocol.Request, response *protocol.Response,
	timeout time.Duration,
) error {
	if request.NoWait {
		timeout = unreachableTimeout
	}
	x := s.router.NewExchange(target, request, response)
	failures := 0
	var failingSince time.Time
	for {
		routes, err := s.watchRoutes(ctx)
		switch {
		case err != nil:
			return err
		case routes.PartitionCount() != target.Count:
			return tableerr.ErrSplit
		case failures > 0 && time.Since(failingSince) >= unreachableTimeout:
			return unreachableError{x.GiveUp(nil)}
		}
		release, err := s.admitPoll(ctx, target, request, failures > 0)
		if err == errPollQueue {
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
			return x.Cause()
		case router.StepRetry, router.StepBackOff:
		}
		if failures == 0 {
			failingSince = time.Now()
		}
		failures++
		request.NoWait = true
		timeout = unreachableTimeout
		s.router.Pause(ctx, routes, wakeup.Backoff(failures, minPollDelay, maxPollDelay))
	}
}

// pollSlotsKey identifies a semaphore for maxImmediatePolls.
type pollSlotsKey struct {
	partition  int
	forClients bool
}

var errPollQueue = errors.New("other watches are waiting for the same partition")

// admitPoll applies maxImmediatePolls. The caller must call release after its attempt.
func (s *watchSet) admitPoll(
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
		return nil, errPollQueue
	}
}
