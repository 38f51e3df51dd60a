package valkeyriestore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/kvtools/valkeyrie/store"

	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/lock"
)

// DefaultLockTTL is the TTL of a lock whose options have none.
const DefaultLockTTL = 20 * time.Second

// releaseWait is how long the store waits for a release that no Unlock has requested.
const releaseWait = time.Second

// lossGracePeriod is how long the holder of a lost lock has to stop its work before the store releases the lock.
const lossGracePeriod = time.Second

// fullQueueDelay is the shortest pause before Lock tries a full queue again. The longest is twice as long.
const fullQueueDelay = 250 * time.Millisecond

// ErrNotHeld means that Unlock was called on a lock that was not acquired or was lost.
var ErrNotHeld = errors.New("valkeyriestore: the lock is not held")

// NewLock returns a lock of package lock that is not yet held. A TTL below lock.MinTTL or above lock.MaxTTL is
// replica.ErrInvalid.
//
// Lock waits for its turn, and then stores options.Value under the key. Its context limits only the call. The lock
// is held until Unlock, Close, or the closing of options.RenewLock. With DeleteOnUnlock, the key has the lock's TTL,
// and the store rewrites it three times per TTL, which its watchers see. A failed Unlock can be repeated.
//
// The channel that Lock returns closes before another caller can acquire the lock. A paused process may notice that
// late, so protect writes with AtomicPut. Locks are advisory. The store releases a lost lock after 1 s, so a caller
// may call Lock again without Unlock. Waiters beyond lock.MaxWaiters poll for a place in the queue, in no order.
func (s *Store) NewLock(_ context.Context, key string, options *store.LockOptions) (store.Locker, error) {
	l := &locker{store: s, key: key}
	if options != nil {
		l.options = *options
	}
	l.options.TTL = cmp.Or(l.options.TTL, DefaultLockTTL)
	if l.options.TTL < lock.MinTTL || l.options.TTL > lock.MaxTTL {
		return nil, fmt.Errorf("%w: the lock's TTL is %v: use %v to %v",
			replica.ErrInvalid, l.options.TTL, lock.MinTTL, lock.MaxTTL)
	}
	return l, nil
}

// locker adds valkeyrie's value to a lock.
type locker struct {
	store   *Store
	key     string
	options store.LockOptions
	current atomic.Pointer[acquisition]
}

// acquisition is the result of one Lock.
type acquisition struct {
	*lock.Held
	// revision is that of the holder's last write of the value.
	revision atomic.Uint64
}

func (l *locker) Lock(ctx context.Context) (<-chan struct{}, error) {
	ctx, cancel := l.store.untilClosed(ctx)
	defer cancel()
	held, err := l.acquire(ctx)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", store.ErrCannotLock, err)
	}
	acquired := &acquisition{Held: held}
	err = l.changeValue(ctx, acquired, func(value *[]byte, _ *replica.KeyState) { *value = l.options.Value })
	if err == nil {
		err = l.store.start(held.Context(), func(ctx context.Context) { l.maintain(ctx, acquired) })
	}
	if err != nil {
		l.release(acquired)
		return nil, fmt.Errorf("%w: %w", store.ErrCannotLock, err)
	}
	l.current.Store(acquired)
	return held.Context().Done(), nil
}

// acquire waits for a place in the lock's queue, and then for the lock.
func (l *locker) acquire(ctx context.Context) (*lock.Held, error) {
	for {
		held, err := l.store.locks.Lock(ctx, l.key, lock.WithTTL(l.options.TTL))
		if !errors.Is(err, lock.ErrTooManyWaiters) {
			return held, err
		}
		select {
		case <-time.After(fullQueueDelay + rand.N(fullQueueDelay)): //#nosec G404 -- jitter is no secret
		case <-ctx.Done():
			return nil, fmt.Errorf("%w: %w", err, context.Cause(ctx))
		}
	}
}

// changeValue changes the key while the lock is held. Update writes only if the key is unchanged since that check,
// so a late write cannot replace the value of the next holder.
func (l *locker) changeValue(ctx context.Context, a *acquisition, change func(*[]byte, *replica.KeyState)) error {
	var ttl time.Duration
	if l.options.DeleteOnUnlock {
		ttl = l.options.TTL
	}
	var revision uint64
	_, err := l.store.values.Update(ctx, l.key, func(value *[]byte, state *replica.KeyState) error {
		if a.Context().Err() != nil {
			return ErrNotHeld
		}
		change(value, state)
		return nil
	}, replica.WithTTL(ttl), replica.ReturnRevision(&revision))
	if err == nil {
		a.revision.Store(revision)
	}
	return err
}

// maintain keeps the value from expiring. It releases the lock when the store or RenewLock closes, and after a loss.
func (l *locker) maintain(ctx context.Context, a *acquisition) {
	var refresh <-chan time.Time
	if l.options.DeleteOnUnlock {
		refresh = time.Tick(l.options.TTL / 3)
	}
	for {
		select {
		case <-refresh:
			_ = l.changeValue(ctx, a, keepValue) // The next tick tries again.
		case <-l.options.RenewLock:
			l.release(a)
			return
		case <-ctx.Done():
			if a.Context().Err() == nil {
				l.release(a)
			} else if errors.Is(context.Cause(a.Context()), lock.ErrLost) {
				l.releaseLost(a)
			}
			return
		}
	}
}

// keepValue is a change that only restarts the TTL of an existing key.
func keepValue(_ *[]byte, state *replica.KeyState) {
	if !state.Exists() {
		state.Delete()
	}
}

// releaseLost releases a lost lock after lossGracePeriod, or when the store closes.
func (l *locker) releaseLost(a *acquisition) {
	select {
	case <-time.After(lossGracePeriod):
	case <-l.store.running.Done():
	}
	l.release(a)
}

// release unlocks on behalf of the holder.
func (l *locker) release(a *acquisition) {
	ctx, cancel := context.WithTimeout(context.Background(), releaseWait)
	defer cancel()
	if l.options.DeleteOnUnlock && a.revision.Load() != 0 {
		_ = l.deleteValue(ctx, a) // After a failure, the value expires.
	}
	_ = a.Unlock(ctx) // After a failure, the release continues in the background.
}

func (l *locker) Unlock(ctx context.Context) error {
	acquired := l.current.Load()
	if acquired == nil {
		return ErrNotHeld
	}
	var deleteErr error
	if l.options.DeleteOnUnlock {
		deleteErr = l.deleteValue(ctx, acquired)
	}
	err := errors.Join(deleteErr, acquired.Unlock(ctx))
	if errors.Is(err, lock.ErrLost) {
		return fmt.Errorf("%w: %w", ErrNotHeld, err)
	}
	if err == nil {
		l.current.CompareAndSwap(acquired, nil)
	}
	return err
}

// deleteValue deletes the key. Once the lock has ended, it deletes only the holder's own last write.
func (l *locker) deleteValue(ctx context.Context, a *acquisition) error {
	err := l.changeValue(ctx, a, func(_ *[]byte, state *replica.KeyState) { state.Delete() })
	if errors.Is(err, ErrNotHeld) {
		err = l.store.values.Delete(ctx, l.key, replica.IfRevision(a.revision.Load()))
	}
	if errors.Is(err, replica.ErrConditionFailed) {
		return nil
	}
	return err
}
