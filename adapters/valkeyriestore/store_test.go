package valkeyriestore_test

import (
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kvtools/valkeyrie/store"
	"github.com/kvtools/valkeyrie/testsuite"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/adapters/valkeyriestore"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/lock"
)

type cluster = clustertest.Cluster[store.Store]

func newStore(node *clusterkit.ClusterKit) store.Store {
	values := replica.New[[]byte](node, "values", replica.Options{})
	locks := lock.New(node, "lock-queues")
	return valkeyriestore.New(values, locks)
}

// run calls f with three nodes in virtual time. The suite sleeps, and its timeouts assume an idle machine.
func run(t *testing.T, f func(*testing.T, *cluster)) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 3, newStore)
		for i := range c.Len() {
			defer c.App(i).Close()
		}
		f(t, c)
	})
}

func TestStore_PassesSuite(t *testing.T) {
	for name, test := range map[string]func(t *testing.T, kv, other store.Store){
		"Common":   func(t *testing.T, kv, _ store.Store) { testsuite.RunTestCommon(t, kv) },
		"Atomic":   func(t *testing.T, kv, _ store.Store) { testsuite.RunTestAtomic(t, kv) },
		"Watch":    func(t *testing.T, kv, _ store.Store) { testsuite.RunTestWatch(t, kv) },
		"Lock":     func(t *testing.T, kv, _ store.Store) { testsuite.RunTestLock(t, kv) },
		"ListLock": func(t *testing.T, kv, _ store.Store) { testsuite.RunTestListLock(t, kv) },
		"LockTTL":  testsuite.RunTestLockTTL,
		"TTL":      testsuite.RunTestTTL,
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				test(t, c.App(0), c.App(1))
				testsuite.RunCleanup(t, c.App(0))
				time.Sleep(time.Second) // The watch tests do not wait for their writers.
			})
		})
	}
}

// The suite does not check the content of the lists.
func TestWatchTree_SendsWholeDirectory(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		ctx, kv := t.Context(), c.App(0)
		require.NoError(t, kv.Put(ctx, "dirty", []byte("outside"), nil))
		_, first, err := kv.AtomicPut(ctx, "dir/b", []byte("first"), nil, nil)
		require.NoError(t, err)
		lists, err := c.App(1).WatchTree(ctx, "dir", nil)
		require.NoError(t, err)
		require.Equal(t, []*store.KVPair{first}, <-lists)

		_, second, err := kv.AtomicPut(ctx, "dir/a", []byte("second"), nil, &store.WriteOptions{TTL: time.Second})
		require.NoError(t, err)
		require.Equal(t, []*store.KVPair{second, first}, <-lists)
		require.Equal(t, []*store.KVPair{first}, <-lists)

		require.NoError(t, c.App(1).Close())
		_, open := <-lists
		require.False(t, open)
		_, err = c.App(1).WatchTree(ctx, "dir", nil)
		require.ErrorIs(t, err, valkeyriestore.ErrClosed)
	})
}

func TestWatch_DoesNotReportARedeploymentAsADelete(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx := t.Context()
		var dataDir string
		c := clustertest.NewCluster(t, 1, newStore, func(_ int, o *clusterkit.Options) { dataDir = o.DataDir })
		connection := c.Client()
		values, err := replica.Dial[[]byte](connection, "values", replica.Options{})
		require.NoError(t, err)
		locks, err := lock.Dial(connection, "locks")
		require.NoError(t, err)
		kv := valkeyriestore.New(values, locks)
		defer kv.Close()

		_, before, err := kv.AtomicPut(ctx, "key", []byte("before"), nil, nil)
		require.NoError(t, err)
		pairs, err := kv.Watch(ctx, "key", nil)
		require.NoError(t, err)
		require.Equal(t, before, <-pairs)

		require.NoError(t, c.App(0).Close())
		c.Kill(0)
		require.NoError(t, os.RemoveAll(dataDir))
		c.Restart(0)
		defer c.App(0).Close()

		_, open := <-pairs
		require.False(t, open)
	})
}

func TestDelete_ReportsMissingKey(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		require.ErrorIs(t, c.App(0).Delete(t.Context(), "missing"), store.ErrKeyNotFound)
	})
}

func TestLock_HasOneHolder(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		var holders atomic.Int32
		var wg sync.WaitGroup
		for i := range 9 {
			locker, err := c.App(i%3).NewLock(t.Context(), "leader", nil)
			require.NoError(t, err)
			wg.Go(func() {
				_, err := locker.Lock(t.Context())
				assert.NoError(t, err)
				assert.EqualValues(t, 1, holders.Add(1))
				time.Sleep(100 * time.Millisecond)
				holders.Add(-1)
				assert.NoError(t, locker.Unlock(t.Context()))
			})
		}
		wg.Wait()
	})
}

func TestLock_EndsBeforeNextHolderStarts(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		ctx := t.Context()
		options := &store.LockOptions{Value: []byte("value"), TTL: 15 * time.Second, DeleteOnUnlock: true}
		first, err := c.App(0).NewLock(ctx, "leader", options)
		require.NoError(t, err)
		lost, err := first.Lock(ctx)
		require.NoError(t, err)
		time.Sleep(2 * options.TTL)
		_, err = c.App(1).Get(ctx, "leader", nil)
		require.NoError(t, err, "the value has expired while the lock was held")

		c.Partition(0)
		second, err := c.App(1).NewLock(ctx, "leader", options)
		require.NoError(t, err)
		_, err = second.Lock(ctx)
		require.NoError(t, err)
		select {
		case <-lost:
		default:
			t.Fatal("both nodes hold the lock")
		}

		c.Heal()
		c.WaitHealthy()
		require.ErrorIs(t, first.Unlock(ctx), valkeyriestore.ErrNotHeld)
		_, err = c.App(1).Get(ctx, "leader", nil)
		require.NoError(t, err, "the first holder has deleted the value of the second")
		require.NoError(t, second.Unlock(ctx))
		_, err = c.App(1).Get(ctx, "leader", nil)
		require.ErrorIs(t, err, store.ErrKeyNotFound)
	})
}
