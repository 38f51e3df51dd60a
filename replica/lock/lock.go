// Package lock provides fair distributed locks with fencing tokens, for the nodes and the clients of a cluster.
//
//	locks := lock.New(ck, "locks") // on every node, before ck.Start
//
//	held, err := locks.Lock(ctx, "report")
//	if err != nil {
//		return err
//	}
//	defer held.Unlock(context.WithoutCancel(ctx))
//	return writeReport(held.Context(), held.Token())
//
// Suppose that node-1 holds "report", and that node-2 and then node-3 ask for it. The lock is one row of a replicated
// table, which now lists these three in that order. Each of them renews its place three times per TTL. When node-1
// unlocks, one write removes it and gives node-2 a higher token. Node-2 watches the row, so its Lock returns. The row
// is deleted when the last one has left.
//
// A lock also passes on when its TTL ends without a renewal, or after the failure of the holder's node. In each case
// the holder's context ends first.
//
// A process can pause right after it has checked that context. Send the fencing token with each operation that the
// lock protects, and let the receiver reject lower tokens. docs/cache-and-locks.md is a guide.
//
// # Limits
//
// While a disk is full, callers cannot acquire, renew or hand over locks. The lock of a client that crashes passes on
// only after its TTL. A client measures that with Go's monotonic clock, which stops on some systems while the machine
// is suspended.
//
// Deleting a lock's key, restoring its table or losing its partition's data can take the lock from its holder, who
// notices only at the next renewal. So can AdvanceTime of package clustertest. Do not alter the table to PrimaryOnly or
// WallClockTTL. A role that may take a lock can also overwrite its key, so give tenants separate prefixes.
package lock

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/service"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/lock/internal/queue"
)

const (
	// DefaultTTL is the TTL of a lock without [WithTTL].
	DefaultTTL = 10 * time.Second
	// MinTTL is the shortest TTL.
	MinTTL = time.Second
	// MaxTTL is the longest TTL.
	MaxTTL = 24 * time.Hour
	// MaxWaiters is the number of calls that can wait for one lock, in all processes together: 255.
	MaxWaiters = queue.MaxTickets - 1
)

const (
	// ErrLocked means that TryLock has found the lock held.
	ErrLocked = replica.Error("lock: the lock is held")
	// ErrTooManyWaiters means that MaxWaiters calls already wait for the lock.
	ErrTooManyWaiters = replica.Error("lock: too many calls wait for the lock: retry later")
	// ErrLost means that another caller may have acquired the lock before its holder called Unlock.
	ErrLost = replica.Error("lock: the lock may be lost")

	errTicketGone = replica.Error("the cluster has removed the caller from the lock's queue")
	errUnchanged  = replica.Error("the lock's queue is unchanged")
)

const (
	// tryTimeout limits a TryLock without a deadline. It equals the default timeout of tables.
	tryTimeout = 10 * time.Second
	// retryDelay is the pause before the package repeats a call of the table.
	retryDelay = 100 * time.Millisecond
)

// Option changes one call of Lock or TryLock. The zero value changes nothing.
type Option struct{ ttl time.Duration }

// WithTTL sets how long the caller keeps the lock, or its place in the queue, after its last renewal. The package
// renews three times per TTL. Zero selects [DefaultTTL]. Any other value below [MinTTL] or above [MaxTTL] is
// replica.ErrInvalid.
func WithTTL(ttl time.Duration) Option { return Option{ttl: ttl} }

// Table is a set of named locks. Its methods may be called concurrently. Its goroutines end when its node stops or
// its client closes.
type Table struct {
	queues *replica.Table[queue.Queue]
	// call runs apply on the primary of a lock.
	call   replica.Call[queue.Request, uint64]
	router *router.Router
	// node is nil in a client.
	node attach.Node
	// err is set if New was called too late.
	err error

	mu       sync.Mutex
	watchers map[string]*watcher
}

// New declares a table of locks. Call it before Start, on every node. The name is that of a table, and must differ
// from those of all other tables. Start reports an invalid declaration, as for replica.New.
func New(node *clusterkit.ClusterKit, name string) *Table {
	host := attach.Of(node)
	tables, err := service.Attach(host)
	if err != nil {
		return &Table{err: err}
	}
	return newTable(replica.New[queue.Queue](node, name, replica.Options{}), tables.DB(), host)
}

// Dial returns a table of locks that the nodes have declared with New. It does not use the network. The error reports
// an invalid name. The client's role needs a grant to write the names of its locks in that table.
// Closing the client ends the contexts of its locks, which then expire after their TTLs.
func Dial(c *client.Client, name string) (*Table, error) {
	queues, err := replica.Dial[queue.Queue](c, name, replica.Options{})
	if err != nil {
		return nil, err
	}
	return newTable(queues, rawtable.ClientDB(c), nil), nil
}

func newTable(queues *replica.Table[queue.Queue], db *rawtable.DB, node attach.Node) *Table {
	t := &Table{queues: queues, router: db.Router(), node: node, watchers: make(map[string]*watcher)}
	t.call = replica.Method(queues, "lock", t.apply)
	return t
}

// apply runs on the primary of a lock. It returns the ticket's fencing token, or 0 if it does not hold the lock.
func (t *Table) apply(q *queue.Queue, state *replica.KeyState, request queue.Request) (uint64, error) {
	switch q.Apply(request, queue.Env{Clock: state.Clock, Seq: state.Seq, Topology: t.node.Topology()}) {
	case queue.Unchanged:
		return 0, errUnchanged
	case queue.Locked:
		return 0, ErrLocked
	case queue.Full:
		return 0, ErrTooManyWaiters
	case queue.Gone:
		return 0, errTicketGone
	case queue.Invalid:
		return 0, fmt.Errorf("%w: unknown lock operation %d: upgrade the nodes", replica.ErrInvalid, request.Op)
	}
	if lifetime := q.Lifetime(); lifetime > 0 {
		state.SetTTL(lifetime)
	} else {
		state.Delete()
	}
	return q.TokenOf(request.ID), nil
}

// Lock waits until the caller holds the named lock, or ctx is done. It waits through failovers and outages. The
// context limits only the wait, and the caller must call [Held.Unlock]. The name is a table key, and has no hierarchy.
// Locks are not reentrant: two calls exclude each other, even in one goroutine.
//
// After an error, the caller neither holds the lock nor waits for it. Lock may return up to 250 ms after ctx is done,
// because it first leaves the queue. If that takes longer, it continues in the background.
//
// If ctx is done, the error matches replica.ErrUnavailable and the cause of ctx. Other errors are
// [ErrTooManyWaiters], clusterkit.ErrStopped, client.ErrClosed, and the refusals of a table, such as replica.ErrDenied.
func (t *Table) Lock(ctx context.Context, name string, options ...Option) (*Held, error) {
	return t.acquire(ctx, name, queue.Join, options)
}

// TryLock is like Lock, but fails with [ErrLocked] instead of waiting for a holder. It never overtakes a waiter.
// If ctx has no deadline, TryLock tries to reach the cluster for 10 s.
func (t *Table) TryLock(ctx context.Context, name string, options ...Option) (*Held, error) {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, tryTimeout)
		defer cancel()
	}
	return t.acquire(ctx, name, queue.TryJoin, options)
}

// acquire queues tickets until one holds the lock. It needs a further ticket only if the cluster has dropped the
// previous one, or has not confirmed it.
func (t *Table) acquire(ctx context.Context, name string, join queue.Op, options []Option) (*Held, error) {
	if t.err != nil {
		return nil, t.err
	}
	ttl := DefaultTTL
	for _, option := range options {
		if option.ttl != 0 {
			ttl = option.ttl
		}
	}
	if ttl < MinTTL || ttl > MaxTTL {
		return nil, fmt.Errorf("%w: the lock's TTL is %v: use %v to %v", replica.ErrInvalid, ttl, MinTTL, MaxTTL)
	}
	for {
		ticket := newTicket(t, name, ttl)
		token, err := ticket.acquire(ctx, join)
		if err == nil {
			return newHeld(ctx, ticket, token)
		}
		ticket.abandon()
		if !errors.Is(err, errTicketGone) && !isTransient(err) {
			return nil, err
		}
		if !wakeup.Sleep(ctx, retryDelay) {
			return nil, interrupted(ctx, err)
		}
	}
}

// interrupted returns the error of a Lock whose context is done. It is never ErrUnknown, because Lock has
// abandoned its ticket.
func interrupted(ctx context.Context, last error) error {
	if errors.Is(last, replica.ErrUnavailable) && errors.Is(last, context.Cause(ctx)) {
		return last
	}
	return fmt.Errorf("%w (last attempt: %s)", tableerr.Outcome(false, tableerr.Cause(ctx)), last.Error())
}

// isTransient reports whether a failed call of the table may succeed later.
func isTransient(err error) bool {
	for _, permanent := range []error{
		clusterkit.ErrStopped, client.ErrClosed, client.ErrClusterChanged,
		replica.ErrDenied, replica.ErrIncompatible, replica.ErrDamaged,
	} {
		if errors.Is(err, permanent) {
			return false
		}
	}
	return errors.Is(err, replica.ErrUnavailable) || errors.Is(err, replica.ErrUnknown)
}

// subscribe returns a channel that signals changes of the node's lease and topology. In a client it is nil.
func (t *Table) subscribe() (changed <-chan struct{}, unsubscribe func()) {
	if t.node == nil {
		return nil, func() {}
	}
	return t.node.Subscribe()
}
