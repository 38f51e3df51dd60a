package valkeyriestore_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/kvtools/valkeyrie/store"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/adapters/valkeyriestore"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/lock"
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
			err = locker.Unlock(canceled)
			if deleteValue { // Only the deletion of the value needs the context.
				require.ErrorIs(t, err, context.Canceled)
				err = locker.Unlock(t.Context())
			}
			require.NoError(t, err)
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
			options := &store.LockOptions{RenewLock: renew, DeleteOnUnlock: true}
			locker, err := c.App(0).NewLock(t.Context(), "leader", options)
			require.NoError(t, err)
			ended, err := locker.Lock(t.Context())
			require.NoError(t, err)
			if renew != nil {
				close(renew)
			} else {
				require.NoError(t, c.App(0).Close())
			}
			<-ended
			_, err = c.App(1).Get(t.Context(), "leader", nil)
			require.ErrorIs(t, err, store.ErrKeyNotFound)
			requireFree(t, c.App(1))
		}
	})
}

func TestLock_DoesNotWaitForItsOwnLostLock(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		locker, err := c.App(2).NewLock(t.Context(), "leader", &store.LockOptions{TTL: time.Hour})
		require.NoError(t, err)
		lost, err := locker.Lock(t.Context())
		require.NoError(t, err)
		c.Kill(0, 1)
		<-lost
		c.Restart(0, 1)
		c.WaitHealthy()
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		_, err = locker.Lock(ctx)
		require.NoError(t, err)
	})
}

func TestLock_WaitsWhileQueueIsFull(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		var contenders sync.WaitGroup
		defer contenders.Wait()
		allWaiting := time.Now().Add(2 * time.Second)
		for range lock.MaxWaiters + 5 {
			locker, err := c.App(0).NewLock(t.Context(), "leader", &store.LockOptions{TTL: time.Hour})
			require.NoError(t, err)
			contenders.Go(func() {
				if _, err := locker.Lock(t.Context()); assert.NoError(t, err) {
					time.Sleep(time.Until(allWaiting))
					assert.NoError(t, locker.Unlock(t.Context()))
				}
			})
		}
	})
}

// Earlier versions kept their locks in a table of strings, which their example named "locks".
func TestNew_OpensDataDirWithOldLockTable(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		declare := func(node *clusterkit.ClusterKit) store.Store {
			replica.New[string](node, "locks", replica.Options{})
			return valkeyriestore.New(replica.New[[]byte](node, "values", replica.Options{}), nil)
		}
		c := clustertest.NewCluster(t, 1, func(node *clusterkit.ClusterKit) store.Store { return declare(node) })
		require.NoError(t, c.App(0).Put(t.Context(), "key", []byte("value"), nil))
		c.Kill(0)
		declare = newStore
		c.Restart(0)
		defer c.App(0).Close()
		_, err := c.App(0).Get(t.Context(), "key", nil)
		require.NoError(t, err)
		requireFree(t, c.App(0))
	})
}
