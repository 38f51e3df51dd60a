package valkeyriestore

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/kvtools/valkeyrie/store"

	"github.com/skshohagmiah/clusterkit/replica"
)

// DefaultLockTTL is the TTL of a lock whose options have none.
const DefaultLockTTL = 20 * time.Second

// ErrNotHeld means that Unlock was called on a lock that was not acquired or has expired.
var ErrNotHeld = errors.New("valkeyriestore: the lock is not held")

// NewLock returns a lock that is not yet held. A negative TTL is replica.ErrInvalid.
//
// Lock waits until the lock is free, and then stores options.Value under the key. Its context limits only the
// call. The store renews the lock three times per TTL, until Unlock, Close, or the closing of options.RenewLock.
// With DeleteOnUnlock, each renewal also rewrites the key, which its watchers see.
//
// The channel that Lock returns closes when the renewals end or fail. A paused process may notice that after
// the lock has expired, so protect writes with AtomicPut. Locks are advisory, and waiters have no order.
func (s *Store) NewLock(_ context.Context, key string, options *store.LockOptions) (store.Locker, error) {
	l := &lock{store: s, key: key}
	if options != nil {
		l.options = *options
	}
	if l.options.TTL < 0 {
		return nil, fmt.Errorf("%w: the lock's TTL is %v; use a positive one", replica.ErrInvalid, l.options.TTL)
	}
	if l.options.TTL == 0 {
		l.options.TTL = DefaultLockTTL
	}
	return l, nil
}

type lock struct {
	store   *Store
	key     string
	options store.LockOptions
	held    atomic.Pointer[lease]
}

// lease is one acquisition of a lock.
type lease struct {
	owner string // the random value of the key in the table of locks
	stop  context.CancelFunc
	ended chan struct{}
}

func (l *lock) Lock(ctx context.Context) (<-chan struct{}, error) {
	ctx, cancel := l.store.untilClosed(ctx)
	defer cancel()
	owner := rand.Text()
	expiry, err := l.acquire(ctx, owner)
	if err == nil {
		err = l.storeValue(ctx, expiry)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", store.ErrCannotLock, err) // A lock that was acquired expires.
	}

	renewing, stop := context.WithCancel(context.WithoutCancel(ctx))
	held := &lease{owner: owner, stop: stop, ended: make(chan struct{})}
	err = l.store.start(renewing, func(ctx context.Context) {
		defer close(held.ended)
		l.keepAlive(ctx, owner, expiry)
	})
	if err != nil {
		stop()
		return nil, fmt.Errorf("%w: %w", store.ErrCannotLock, err)
	}
	l.held.Store(held)
	return held.ended, nil
}

// acquire waits until it has taken the lock, and returns the earliest time at which the lock can expire.
func (l *lock) acquire(ctx context.Context, owner string) (time.Time, error) {
	for event, err := range l.store.locks.Watch(ctx, l.key) {
		if errors.Is(err, replica.ErrUnavailable) || event.Type == replica.EventPut {
			continue
		}
		if err != nil {
			return time.Time{}, err
		}
		expiry := time.Now().Add(l.options.TTL)
		err = l.store.locks.Set(ctx, l.key, owner, replica.IfAbsent(), replica.WithTTL(l.options.TTL))
		if !errors.Is(err, replica.ErrConditionFailed) {
			return expiry, err
		}
	}
	return time.Time{}, errors.Join(replica.ErrUnavailable, context.Cause(ctx))
}

func (l *lock) storeValue(ctx context.Context, expiry time.Time) error {
	ctx, cancel := context.WithDeadline(ctx, expiry)
	defer cancel()
	var options store.WriteOptions
	if l.options.DeleteOnUnlock {
		options.TTL = l.options.TTL
	}
	return l.store.Put(ctx, l.key, l.options.Value, &options)
}

// keepAlive renews the lock. It returns at the latest when the lock can expire.
func (l *lock) keepAlive(ctx context.Context, owner string, expiry time.Time) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-l.options.RenewLock:
			return
		case <-time.After(time.Until(expiry) - l.options.TTL/3*2):
		}
		next := time.Now().Add(l.options.TTL)
		if err := l.renew(ctx, owner, expiry); err != nil {
			return
		}
		expiry = next
	}
}

// renew restarts the TTL of the lock. With DeleteOnUnlock it also restarts that of the value.
func (l *lock) renew(ctx context.Context, owner string, deadline time.Time) error {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	err := l.updateIfOwner(ctx, owner, func(*replica.KeyState) {})
	if err != nil || !l.options.DeleteOnUnlock {
		return err
	}
	_, err = l.store.values.Update(ctx, l.key, func(_ *[]byte, state *replica.KeyState) error {
		if !state.Exists() {
			state.Delete()
		}
		state.SetTTL(l.options.TTL)
		return nil
	})
	return err
}

func (l *lock) Unlock(ctx context.Context) error {
	held := l.held.Swap(nil)
	if held == nil {
		return ErrNotHeld
	}
	held.stop()
	<-held.ended
	if l.options.DeleteOnUnlock {
		if err := l.deleteValue(ctx, held.owner); err != nil {
			return err
		}
	}
	return l.updateIfOwner(ctx, held.owner, (*replica.KeyState).Delete)
}

// deleteValue reads the revision before it checks the owner, so that it never deletes a later owner's value.
func (l *lock) deleteValue(ctx context.Context, owner string) error {
	entry, err := l.store.values.GetEntry(ctx, l.key)
	if err != nil && !errors.Is(err, replica.ErrNotFound) {
		return err
	}
	if err := l.updateIfOwner(ctx, owner, func(*replica.KeyState) {}); err != nil {
		return err
	}
	err = l.store.values.Delete(ctx, l.key, replica.IfRevision(entry.Revision))
	if errors.Is(err, replica.ErrConditionFailed) {
		return nil // The value is someone else's, or a canceled renewal has rewritten it and it will expire.
	}
	return err
}

// updateIfOwner restarts the lock's TTL and applies change, or fails with ErrNotHeld.
func (l *lock) updateIfOwner(ctx context.Context, owner string, change func(*replica.KeyState)) error {
	_, err := l.store.locks.Update(ctx, l.key, func(current *string, state *replica.KeyState) error {
		if *current != owner {
			return ErrNotHeld
		}
		change(state)
		return nil
	})
	return err
}
