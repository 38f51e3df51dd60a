package lock

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/outcome"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/lock/internal/queue"
)

var (
	errNotRenewed = errors.New("no renewal has succeeded within the TTL")
	errNoLease    = errors.New("the node has been without a lease for too long, or was marked as down")
)

// Held is one acquisition of a lock. Its methods may be called concurrently.
type Held struct {
	ticket *ticket
	token  uint64
	ctx    context.Context
	cancel context.CancelCauseFunc

	// endHold tells the node that it need not wait for this lock when it stops or leaves.
	endHold func()
	// backgroundRemoval starts after the first failed Unlock.
	backgroundRemoval sync.Once
}

// newHeld starts to renew and monitor a ticket that holds its lock.
func newHeld(ctx context.Context, ticket *ticket, token uint64) (*Held, error) {
	h := &Held{ticket: ticket, token: token, endHold: func() {}}
	h.ctx, h.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	if node := ticket.table.node; node != nil {
		var err error
		if h.endHold, err = node.HoldLease(h.cancelAsLost); err != nil {
			ticket.abandon()
			return nil, err
		}
	}
	tasks := ticket.table.router.Tasks()
	if !tasks.Go(h.monitor) || !tasks.Go(h.renew) {
		h.lose(tasks.Err())
		return nil, tasks.Err()
	}
	return h, nil
}

// Token returns the fencing token. It is higher than that of every earlier holder of the lock. It exceeds 2^53,
// so send it as a string to programs that read JSON numbers as floating point.
func (h *Held) Token() uint64 { return h.token }

// Context returns a context that ends before another caller can acquire the lock. It has the values of the context
// that was passed to Lock. After Unlock, its cause is context.Canceled. Otherwise the cause matches [ErrLost]:
// no renewal has succeeded for 90 % of the TTL, the node is cut off or has had no lease for Failover.RideThrough, it
// was marked as down, it stops or leaves, or the client has closed.
//
// Its Err method reads the clock, so it reports a loss immediately when a paused process resumes.
func (h *Held) Context() context.Context { return heldContext{Context: h.ctx, held: h} }

type heldContext struct {
	context.Context
	held *Held
}

func (c heldContext) Err() error {
	c.held.check()
	return c.Context.Err()
}

// Unlock ends the lock's context and its renewals, and passes the lock to the next waiter. Call it also after a loss,
// so that the next waiter need not wait for the TTL. It never affects another holder, and may be called repeatedly.
//
// The error matches [ErrLost] if the lock's context had ended before the first call. It matches
// replica.ErrUnavailable or replica.ErrUnknown if the cluster has not confirmed the release in time. Unlock waits
// until ctx is done, or for 10 s if ctx has no deadline. The first call waits up to 250 ms longer, so it also works
// with an expired context. After an error, the release continues in the background for up to ten minutes.
func (h *Held) Unlock(ctx context.Context) error {
	defer h.endHold()
	h.check()
	h.cancel(nil)
	var lost error
	if cause := context.Cause(h.ctx); errors.Is(cause, ErrLost) {
		lost = outcome.Mark(ErrLost, cause) // The outcome of a failed renewal is not that of the release.
	}
	if h.ticket.removed.Load() {
		return lost
	}
	if err := h.ticket.remove(ctx); err != nil {
		h.backgroundRemoval.Do(h.ticket.abandon)
		if !h.ticket.removed.Load() {
			return errors.Join(lost, err)
		}
	}
	return lost
}

// cancelAsLost ends the context. It leaves the ticket in the queue, which gives the holder time to stop its work.
func (h *Held) cancelAsLost(reason error) { h.cancel(fmt.Errorf("%w: %w", ErrLost, reason)) }

// lose ends a lock that the node can no longer protect by waiting for its holder.
func (h *Held) lose(reason error) {
	h.cancelAsLost(reason)
	h.endHold()
}

// check returns how long the lock is certainly held. If no time is left, it ends the context.
func (h *Held) check() time.Duration {
	ttlLeft := h.ticket.ttlLeft()
	leaseLeft := h.ticket.leaseLeft()
	switch {
	case ttlLeft <= 0:
		h.lose(errNotRenewed)
	case leaseLeft <= 0:
		h.lose(errNoLease)
	}
	return min(ttlLeft, leaseLeft)
}

// monitor ends the context on time. It never waits for the network.
func (h *Held) monitor() {
	tasks := h.ticket.table.router.Tasks()
	nodeChanged, unsubscribe := h.ticket.table.subscribe()
	defer unsubscribe()
	for h.ctx.Err() == nil {
		select {
		case <-time.After(h.check()):
		case <-nodeChanged:
		case <-h.ctx.Done():
		case <-tasks.Context().Done():
			h.lose(tasks.Err())
		}
	}
}

// renew renews the ticket until the context ends.
func (h *Held) renew() {
	for wakeup.Sleep(h.ctx, max(h.ticket.untilRenewal(), retryDelay)) {
		if _, err := h.ticket.extend(h.ctx, queue.Renew); err != nil && !isTransient(err) {
			h.lose(err)
		}
	}
}
