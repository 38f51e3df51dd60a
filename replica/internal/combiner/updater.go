package combiner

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

// Updater combines the updates of one process. It runs their functions on their callers' goroutines, and
// retries through a router. Its methods may be called concurrently.
type Updater struct {
	router   *router.Router
	combiner *Combiner
}

// NewUpdater returns an updater that works until the router's tasks are closed.
func NewUpdater(r *router.Router) *Updater {
	return &Updater{router: r, combiner: New(Config{Spawn: r.Tasks().Go, Send: r.SendByKey})}
}

// Update describes one call of Updater.Update.
type Update struct {
	Key protocol.Key
	// IdempotencyKey and Fingerprint are as in protocol.Call.
	IdempotencyKey string
	Fingerprint    uint64
	// NeedsRevision means that the caller uses the revision in the response.
	NeedsRevision bool
}

// Update changes a key atomically with apply, which may run several times. The result of apply is remembered with
// the idempotency key. A successful response has StatusOK, or StatusDuplicate and the result of the earlier call.
// After any error other than ErrUnknown and ErrAlreadyApplied, the call has had no effect. A panic in apply becomes
// ErrPanicked.
func (u *Updater) Update(
	ctx context.Context, update Update, apply func(*State) (result []byte, err error),
) (protocol.Response, error) {
	outcome := u.modifyOnCaller(ctx, update, apply)
	response := outcome.Response
	if outcome.abandonErr != nil {
		cause := u.router.Explain(errWaitingForUpdates, outcome.abandonErr)
		return response, tableerr.Outcome(response.Status == protocol.StatusUnknown, cause)
	}
	if outcome.SendErr == nil && response.Status == protocol.StatusTooManyBytes {
		return response, tableerr.Outcome(false, tableerr.FromResponse(&response))
	}
	return response, cmp.Or(outcome.SendErr, outcome.ApplyErr, tableerr.FromResponse(&response))
}

// ReleaseKeyLock releases an advisory lock in the background. Transactions use it for the locks of their tags.
func (u *Updater) ReleaseKeyLock(key protocol.Key, lockID uint64) {
	u.combiner.releaseKeyLock(key, Routing{}, lockID)
}

var errWaitingForUpdates = errors.New("the call was waiting for its function or for other Updates of the key")

// modifyOnCaller runs a modification whose function is called on the calling goroutine. The function
// therefore never runs after modifyOnCaller has returned.
func (u *Updater) modifyOnCaller(
	ctx context.Context, update Update, apply func(*State) ([]byte, error),
) Outcome {
	type applyResult struct {
		result []byte
		err    error
	}
	r := u.router
	states := make(chan *State)
	results := make(chan applyResult, 1)
	outcomes := make(chan Outcome, 1)
	m := &Modification{
		Key:           update.Key,
		NeedsRevision: update.NeedsRevision,
		Call:          r.NewCall(ctx, update.IdempotencyKey, update.Fingerprint),
		Finish:        func(outcome Outcome) { outcomes <- outcome },
		Span:          r.Tracer().SpanOf(ctx),
		ForClient:     policy.IsForClient(ctx),
		Client:        access.FromContext(ctx),
	}
	// skip lets the round continue without the caller, whose function may still be running.
	skip := func(reason error) ([]byte, error) {
		u.combiner.Abandon(m, reason)
		return nil, ErrSkipped
	}
	m.Apply = func(state *State) ([]byte, error) {
		select {
		case states <- state:
		case <-ctx.Done():
			return skip(tableerr.Cause(ctx))
		}
		// The call has no effect in the write of an earlier round, so this one is not a retry of it.
		m.Call.ID = r.NewCallID()
		select {
		case applied := <-results:
			if applied.err != ErrSkipped && ctx.Err() == nil {
				return applied.result, applied.err
			}
		case <-ctx.Done():
		case <-r.Tasks().Context().Done():
			return skip(r.Tasks().Err())
		}
		return skip(cmp.Or(tableerr.Cause(ctx), context.Canceled))
	}
	m.Deadline, _ = ctx.Deadline()
	if ctx.Err() != nil {
		return Outcome{SendErr: tableerr.Outcome(false, tableerr.Cause(ctx))}
	}
	if !u.combiner.Enqueue(m) {
		return Outcome{SendErr: tableerr.Outcome(false, r.Tasks().Err())}
	}

	applyAndReport := func(state *State) {
		applied := applyResult{err: ErrSkipped} // The round continues if the function calls runtime.Goexit.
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
			u.combiner.Abandon(m, tableerr.Cause(ctx))
			return <-outcomes
		}
	}
}
