package limiterstore_test

import (
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/ulule/limiter/v3"
	"github.com/ulule/limiter/v3/drivers/store/tests"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/adapters/limiterstore"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
)

type cluster = clustertest.Cluster[*limiterstore.Store]

// run calls f with three nodes in virtual time, so that a busy machine cannot cause a timeout.
func run(t *testing.T, f func(*testing.T, *cluster)) {
	bubble.Test(t, func(t *testing.T) {
		f(t, clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) *limiterstore.Store {
			return limiterstore.New(replica.New[limiterstore.Window](node, "limits", replica.Options{}))
		}))
	})
}

func TestStore_PassesSequentialSuite(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) { tests.TestStoreSequentialAccess(t, c.App(0)) })
}

func TestStore_PassesConcurrentSuite(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) { tests.TestStoreConcurrentAccess(t, c.App(0)) })
}

// The library's concurrent test does not check the count.
func TestStore_SharesLimitBetweenNodesAndClients(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		table, err := replica.Dial[limiterstore.Window](c.Client(), "limits", replica.Options{})
		require.NoError(t, err)
		rate := limiter.Rate{Limit: 70, Period: time.Hour}
		var allowed atomic.Int64
		var wg sync.WaitGroup
		for _, store := range []limiter.Store{c.App(0), c.App(1), c.App(2), limiterstore.New(table)} {
			for range 50 {
				wg.Go(func() {
					state, err := store.Get(t.Context(), "ann", rate)
					if assert.NoError(t, err) && !state.Reached {
						allowed.Add(1)
					}
				})
			}
		}
		wg.Wait()
		require.Equal(t, rate.Limit, allowed.Load())
	})
}

func TestIncrement_DoesNotExtendWindow(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		rate := limiter.Rate{Limit: 10, Period: time.Hour}
		for _, want := range []int64{7, 4, 7} {
			state, err := c.App(0).Increment(t.Context(), "ann", 3, rate)
			require.NoError(t, err)
			require.Equal(t, want, state.Remaining)
			c.AdvanceTime(40 * time.Minute)
		}
		state, err := c.App(1).Peek(t.Context(), "ann", rate)
		require.NoError(t, err)
		require.InDelta(t, time.Now().Add(20*time.Minute).Unix(), state.Reset, 5)
	})
}

func TestIncrement_RefusesZeroPeriod(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		_, err := c.App(0).Increment(t.Context(), "ann", 1, limiter.Rate{Limit: 1})
		require.ErrorIs(t, err, replica.ErrInvalid)
	})
}

func TestIncrement_DoesNotOverflow(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		rate := limiter.Rate{Limit: 1, Period: time.Hour}
		for range 2 {
			state, err := c.App(0).Increment(t.Context(), "ann", math.MaxInt64, rate)
			require.NoError(t, err)
			require.True(t, state.Reached)
		}
	})
}
