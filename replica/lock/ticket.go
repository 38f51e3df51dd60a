package lock

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/lock/internal/queue"
)

const (
	// abandonWait is how long a failed Lock or Unlock waits for the removal of its ticket.
	abandonWait = 250 * time.Millisecond
	// removalTimeout limits the removal of a ticket in the background. It does not depend on the TTL, because a TTL
	// stops during an outage.
	removalTimeout = 10 * time.Minute
)

// ticket is the caller's side of a queue.Ticket.
//
// Invariant: while ttlLeft and leaseLeft are both positive, only the caller can remove a ticket that is first.
//
//   - The primary starts the TTL after it has received a request. The caller starts it before it sends that request.
//     The partition's clock may stop, but never runs faster than the primary's own.
//   - The cluster removes the holder of a failed member only after its ride-through has ended, or its process has
//     exited. A node that stops or leaves is the exception. It first cancels its holders through HoldLease.
//
// A ticket joins at most once, and no ticket overtakes it. Any state in which it was first therefore proves that it
// holds the lock while the invariant applies, however old that state is.
type ticket struct {
	table  *Table
	name   string
	id     uint64
	ttl    time.Duration
	member queue.Member
	// removal is the operation that undoes the join, or 0 if the join had no effect.
	removal queue.Op
	// renewedAt is the time just before the last successful join or renewal was sent.
	renewedAt atomic.Pointer[time.Time]
	// removed is set once the cluster has confirmed the removal.
	removed atomic.Bool
}

func newTicket(table *Table, name string, ttl time.Duration) *ticket {
	id := rand.Uint64() | 1 //#nosec G404 -- the ID must be unique and not zero, but it is no secret
	return &ticket{table: table, name: name, id: id, ttl: ttl}
}

// age returns the time since the last renewal.
func (t *ticket) age() time.Duration { return time.Since(*t.renewedAt.Load()) }

// untilRenewal returns the time until the next renewal is due.
func (t *ticket) untilRenewal() time.Duration { return t.ttl/3 - t.age() }

// ttlLeft returns how long the ticket certainly does not expire. It reserves a tenth of the TTL for clock drift and
// late timers.
func (t *ticket) ttlLeft() time.Duration { return t.ttl - t.ttl/10 - t.age() }

// leaseLeft returns how long the cluster certainly does not take the lock from the ticket's member.
func (t *ticket) leaseLeft() time.Duration {
	if t.table.node == nil {
		return math.MaxInt64
	}
	return t.table.node.WorkRemaining(t.member.Registration)
}

// extend sends a join or a renewal. It returns the fencing token, or 0 if the ticket must wait.
func (t *ticket) extend(ctx context.Context, op queue.Op) (uint64, error) {
	sentAt := time.Now()
	token, err := t.table.call(ctx, t.name, queue.Request{Op: op, ID: t.id, TTL: t.ttl, Member: t.member})
	if err == nil {
		t.renewedAt.Store(&sentAt)
	}
	return token, err
}

// acquire joins the queue, waits for the lock, and returns the fencing token.
func (t *ticket) acquire(ctx context.Context, join queue.Op) (uint64, error) {
	routes, err := t.table.router.Routes(ctx)
	if err != nil {
		return 0, err
	}
	if err := t.awaitRegistration(ctx); err != nil {
		return 0, tableerr.Outcome(false, t.table.router.Explain(nil, err))
	}
	token, err := t.extend(ctx, join)
	if errors.Is(err, replica.ErrUnknown) {
		t.removal = queue.Cancel
	}
	if err != nil {
		return 0, err
	}
	t.removal = queue.Leave
	if t.isReady(token) {
		return token, nil
	}
	watcher := t.table.watch(t.name, routes.Version())
	defer watcher.release()
	return t.awaitTurn(ctx, watcher)
}

// awaitRegistration waits until the node has a lease, and sets t.member. It does nothing in a client.
func (t *ticket) awaitRegistration(ctx context.Context) error {
	node := t.table.node
	if node == nil {
		return nil
	}
	return node.WaitUntil(ctx, func() (bool, error) {
		current := node.Topology()
		self := current.Node(node.ID())
		if self == nil {
			return false, nil
		}
		t.member = queue.Member{Cluster: current.ClusterID, Node: self.ID, Registration: self.StateIndex}
		return t.mayBegin(), node.StrandedErr()
	})
}

// isReady reports whether the ticket holds the lock, with enough time left for its next renewal.
func (t *ticket) isReady(token uint64) bool {
	return token != 0 && t.age() < t.ttl/2 && t.mayBegin()
}

// mayBegin reports whether the caller may begin to hold the lock. Unlike a holder, it needs the lease itself.
func (t *ticket) mayBegin() bool {
	return t.table.node == nil || (t.table.node.HasCurrentLease() && t.leaseLeft() > 0)
}

// awaitTurn renews the ticket until it is ready. Unlike a holder, a waiter continues when its own count of the TTL
// or its lease ends. It therefore keeps its place through an outage.
func (t *ticket) awaitTurn(ctx context.Context, watcher *watcher) (uint64, error) {
	node := t.table.node
	nodeChanged, unsubscribe := t.table.subscribe()
	defer unsubscribe()
	queueChanged, unsubscribe := watcher.changed.Subscribe()
	defer unsubscribe()
	renewal := time.NewTimer(t.untilRenewal())
	defer renewal.Stop()

	var token uint64
	wasQueued := false // The first states of the watcher may predate the join.
	for {
		state := watcher.latest.Load()
		isQueued := state.Contains(t.id)
		if (wasQueued && !isQueued) || (node != nil && t.member.HasFailed(node.Topology())) {
			return 0, errTicketGone
		}
		wasQueued = isQueued
		token = max(token, state.TokenOf(t.id))
		if t.isReady(token) {
			return token, nil
		}

		select {
		case <-queueChanged:
		case <-nodeChanged:
		case <-renewal.C:
			var err error
			token, err = t.extend(ctx, queue.Renew)
			if err != nil && !isTransient(err) {
				return 0, err
			}
			renewal.Reset(max(t.untilRenewal(), retryDelay))
		case <-watcher.ctx.Done():
			return 0, watcher.err()
		case <-ctx.Done():
			return 0, tableerr.Outcome(false, tableerr.Cause(ctx))
		}
	}
}

// remove makes one call to remove the ticket. It is idempotent.
func (t *ticket) remove(ctx context.Context) error {
	_, err := t.table.call(ctx, t.name, queue.Request{Op: t.removal, ID: t.id})
	if err == nil {
		t.removed.Store(true)
	}
	return err
}

// startRemoval removes the ticket in the background. The returned channel closes when that has ended.
func (t *ticket) startRemoval() <-chan struct{} {
	tasks := t.table.router.Tasks()
	ctx, cancel := context.WithTimeout(tasks.Context(), removalTimeout)
	started := tasks.Go(func() {
		defer cancel()
		for isTransient(t.remove(ctx)) {
			if !wakeup.Sleep(ctx, retryDelay) {
				return
			}
		}
	})
	if !started {
		cancel()
	}
	return ctx.Done()
}

// abandon removes the ticket in the background. It waits briefly, so that a program can exit right afterwards.
func (t *ticket) abandon() {
	if t.removal == 0 {
		return
	}
	select {
	case <-t.startRemoval():
	case <-time.After(abandonWait):
	}
}
