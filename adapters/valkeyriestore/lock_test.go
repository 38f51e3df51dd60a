package valkeyriestore_test

import (
	"context"
	"testing"
	"time"

	"github.com/kvtools/valkeyrie/store"
	"github.com/stretchr/testify/require"
)

// requireFree checks that the lock "leader" is available long before its TTL ends.
func requireFree(t *testing.T, kv store.Store) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	locker, err := kv.NewLock(ctx, "leader", nil)
	require.NoError(t, err)
	_, err = locker.Lock(ctx)
	require.NoError(t, err, "the lock is blocked")
	require.NoError(t, locker.Unlock(ctx))
}

// The growing timeout interrupts each step of Lock.
func TestLock_TimeoutLeavesLockFree(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		locker, err := c.App(0).NewLock(t.Context(), "leader", nil)
		require.NoError(t, err)
		const step = 100 * time.Microsecond
		for timeout := step; timeout < time.Second; timeout += step {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			_, err = locker.Lock(ctx)
			cancel()
			if err == nil {
				require.Greater(t, timeout, step, "no call has timed out")
				break
			}
			require.ErrorIs(t, err, store.ErrCannotLock)
			requireFree(t, c.App(1))
		}
		require.NoError(t, err)
	})
}

func TestUnlock_CanBeRepeatedAfterFailure(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		for _, deleteValue := range []bool{false, true} {
			locker, err := c.App(0).NewLock(t.Context(), "leader", &store.LockOptions{DeleteOnUnlock: deleteValue})
			require.NoError(t, err)
			_, err = locker.Lock(t.Context())
			require.NoError(t, err)
			require.ErrorIs(t, locker.Unlock(canceled), context.Canceled)
			require.NoError(t, locker.Unlock(t.Context()))
			exists, err := c.App(1).Exists(t.Context(), "leader", nil)
			require.NoError(t, err)
			require.Equal(t, !deleteValue, exists)
			requireFree(t, c.App(1))
		}
	})
}

func TestLock_IsReleasedWhenRenewLockOrStoreCloses(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		for _, renew := range []chan struct{}{make(chan struct{}), nil} {
			locker, err := c.App(0).NewLock(t.Context(), "leader", &store.LockOptions{RenewLock: renew})
			require.NoError(t, err)
			ended, err := locker.Lock(t.Context())
			require.NoError(t, err)
			if renew != nil {
				close(renew)
			} else {
				require.NoError(t, c.App(0).Close())
			}
			requireFree(t, c.App(1))
			<-ended
		}
	})
}
