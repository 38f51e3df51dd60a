package replica

import (
	"cmp"
	"context"
	"errors"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// updater combines the updates of one process. It runs their functions on their callers' goroutines, and
// retries through a router. Its methods may be called concurrently.
type updater struct {
	router   *router.Router
	combiner *combiner
}

// newUpdater returns an updater that works until the router's tasks are closed.
func newUpdater(r *router.Router) *updater {
	return &updater{router: r, combiner: newCombiner(combinerConfig{Spawn: r.Tasks().Go, Send: r.SendByKey})}
}

// keyUpdate describes one call of Updater.Update.
type keyUpdate struct {
	Key protocol.Key
	// IdempotencyKey and Fingerprint are as in protocol.Call.
	IdempotencyKey string
	Fingerprint    uint64
	// NeedsRevision means that the caller uses the revision in the response.
	NeedsRevision bool
}

// Update changes a key atomically with apply, which may run several times. The result of apply is remembered with
// the idempotency key. A successful response has StatusOK, or StatusDuplicate and the result of the earlier call.
// After any error other than ErrUnknown and ErrAlreadyApplied, the call has had no effect.
func (u *updater) Update(
	ctx context.Context, update keyUpdate, apply func(*keyState) (result []byte, err error),
) (protocol.Response, error) {
	outcome := u.modifyOnCaller(ctx, update, apply)
	response := outcome.response
	if outcome.abandonErr != nil {
		cause := u.router.Explain(errWaitingForUpdates, outcome.abandonErr)
		return response, tableerr.Outcome(response.Status == protocol.StatusUnknown, cause)
	}
	if outcome.sendErr == nil && response.Status == protocol.StatusTooManyBytes {
		return response, tableerr.Outcome(false, tableerr.FromResponse(&response))
	}
	return response, cmp.Or(outcome.sendErr, outcome.applyErr, tableerr.FromResponse(&response))
}

// ReleaseKeyLock releases an advisory lock in the background. Transactions use it for the locks of their tags.
func (u *updater) ReleaseKeyLock(key protocol.Key, lockID uint64) {
	u.combiner.releaseKeyLock(key, routing{}, lockID)
}

var errWaitingForUpdates = errors.New("the call was waiting for its function or for other Updates of the key")

// modifyOnCaller runs a modification whose function is called on the calling goroutine. The function
// therefore never runs after modifyOnCaller has returned.
func (u *updater) modifyOnCaller(
	ctx context.Context, update keyUpdate, apply func(*keyState) ([]byte, error),
) modificationOutcome {
	type applyResult struct {
		result []byte
		err    error
	}
	r := u.router
	states := make(chan *keyState)
	results := make(chan applyResult, 1)
	outcomes := make(chan modificationOutcome, 1)
	m := &modification{
		key:           update.Key,
		needsRevision: update.NeedsRevision,
		call:          r.NewCall(ctx, update.IdempotencyKey, update.Fingerprint),
		finish:        func(outcome modificationOutcome) { outcomes <- outcome },
		span:          r.Tracer().SpanOf(ctx),
		forClient:     policy.IsForClient(ctx),
		client:        access.FromContext(ctx),
	}
	// skip lets the round continue without the caller, whose function may still be running.
	skip := func(reason error) ([]byte, error) {
		u.combiner.abandon(m, reason)
		return nil, errSkipped
	}
	m.apply = func(state *keyState) ([]byte, error) {
		select {
		case states <- state:
		case <-ctx.Done():
			return skip(tableerr.Cause(ctx))
		}
		// The call has no effect in the write of an earlier round, so this one is not a retry of it.
		m.call.ID = r.NewCallID()
		select {
		case applied := <-results:
			if applied.err != errSkipped && ctx.Err() == nil {
				return applied.result, applied.err
			}
		case <-ctx.Done():
		case <-r.Tasks().Context().Done():
			return skip(r.Tasks().Err())
		}
		return skip(cmp.Or(tableerr.Cause(ctx), context.Canceled))
	}
	m.deadline, _ = ctx.Deadline()
	if ctx.Err() != nil {
		return modificationOutcome{sendErr: tableerr.Outcome(false, tableerr.Cause(ctx))}
	}
	if !u.combiner.enqueue(m) {
		return modificationOutcome{sendErr: tableerr.Outcome(false, r.Tasks().Err())}
	}

	applyAndReport := func(state *keyState) {
		applied := applyResult{err: errSkipped} // The round continues if the function calls runtime.Goexit.
		defer func() { results <- applied }()
		applied.err = tableerr.FromFault(guard.Call(func() (err error) {
			applied.result, err = apply(state)
			return err
		}))
	}
	for {
		select {
		case state := <-states:
			applyAndReport(state)
		case outcome := <-outcomes:
			return outcome
		case <-ctx.Done():
			u.combiner.abandon(m, tableerr.Cause(ctx))
			return <-outcomes
		}
	}
}
