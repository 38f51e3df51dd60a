package cache

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/raftstore/lease"
)

func TestInvalidate_HoldsWhenAPartitionMovesAwayAndBack(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, testOptions, countingLoader(0))
		key := keyOwnedBy(t, c.Node(0))
		for want := range int64(4) { // Some rounds end before the node has released the old entry.
			c.expect(2, key, want+1)
			c.move(key, 1)
			must(t, c.App(2).Invalidate(t.Context(), key))
			c.move(key, 0)
		}
		c.expect(2, key, 5)
		c.move(key, 1)
		time.Sleep(releaseInterval)
		if count := c.App(0).service.shard.entries.EstimatedSize(); count != 0 {
			t.Errorf("the old owner keeps %d entries", count)
		}
	})
}

func TestInvalidate_HoldsOnAnIsolatedOwner(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, testOptions, countingLoader(0))
		key := keyOwnedBy(t, c.Node(0))
		c.expect(1, key, 1)
		c.Partition(0)
		must(t, c.App(1).Invalidate(t.Context(), key))
		c.expect(0, key, 2)
		if err := c.App(0).Invalidate(t.Context(), key); !errors.Is(err, clusterkit.ErrUnavailable) {
			t.Errorf("Invalidate without a quorum: %v", err)
		}
	})
}

func TestGet_LoadsDirectlyWithoutAQuorum(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, testOptions, countingLoader(time.Second))
		key := keyOwnedBy(t, c.Node(0))
		c.expect(0, key, 1)
		c.Kill(1, 2)
		time.Sleep(2 * time.Second)
		var first sync.WaitGroup
		first.Go(func() { c.expect(0, key, 2) })
		time.Sleep(time.Millisecond)
		c.expect(0, key, 3)
		first.Wait()
		if count := c.App(0).service.counters.directLoads[statusNoOwner].Load(); count != 2 {
			t.Errorf("counted %d direct loads, want 2", count)
		}

		c.Restart(1, 2)
		must(t, c.App(1).Invalidate(t.Context(), key))
		c.WaitHealthy()
		for i := range 3 {
			c.expect(i, key, 4)
		}
	})
}

func TestGet_WaitsOutAGapInAShortLease(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		shortLease := func(_ int, o *clusterkit.Options) { o.Failover.MinLease = lease.MinDuration }
		c := newCluster(t, testOptions, countingLoader(time.Millisecond), shortLease)
		time.Sleep(15 * time.Second) // The nodes become voters.
		key := keyOwnedBy(t, c.Node(1))
		c.expect(1, key, 1)
		for i := range 3 {
			c.Delay(i, 4*lease.MinDuration)
		}
		time.Sleep(2 * lease.MinDuration)
		c.Heal()
		if c.App(1).service.host.HasCurrentLease() {
			t.Fatal("the lease has no gap")
		}
		c.expect(1, key, 1)
	})
}

func TestGet_SurvivesTheLossOfTheOwnerDuringALoad(t *testing.T) {
	for name, test := range map[string]struct {
		fault func(cluster[int64])
		limit time.Duration
	}{
		"kill":    {func(c cluster[int64]) { c.Kill(2) }, 100 * time.Millisecond},
		"stop":    {func(c cluster[int64]) { must(c.t, c.Node(2).Stop()) }, 5 * time.Second},
		"isolate": {func(c cluster[int64]) { c.Partition(2) }, 2500 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				const loadTime = 6 * time.Second
				c := newCluster(t, Options{MaxBytes: 1 << 20, TTL: time.Hour}, countingLoader(loadTime))
				key := keyOwnedBy(t, c.Node(2))
				var caller sync.WaitGroup
				caller.Go(func() { c.expect(0, key, 2) })
				time.Sleep(50 * time.Millisecond)
				failed := time.Now()
				test.fault(c)
				caller.Wait()
				if delay := time.Since(failed) - loadTime; delay > test.limit {
					t.Errorf("the direct load began after %v, want at most %v", delay, test.limit)
				}
			})
		})
	}
}

// stallingNetwork lets new dials hang, and leaves established connections alone.
type stallingNetwork struct {
	clusterkit.Network
	stalled *atomic.Bool
}

func (n stallingNetwork) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	if n.stalled.Load() {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return n.Network.DialContext(ctx, addr)
}

func TestGet_WaitsOnlyOnceForAnUnreachableOwner(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var stalled atomic.Bool
		c := newCluster(t, testOptions, countingLoader(0), func(i int, o *clusterkit.Options) {
			o.Network = stallingNetwork{o.Network, &stalled}
			o.ForwardOnly = i == 1 // An owner could have a connection left from handing over a partition.
		})
		key := keyOwnedBy(t, c.Node(2))
		stalled.Store(true)
		started := time.Now()
		c.expect(1, key, 1)
		c.expect(1, key, 2)
		if elapsed := time.Since(started); elapsed != time.Second {
			t.Errorf("two Gets took %v, want 1s", elapsed)
		}
		stalled.Store(false)
		must(t, c.App(1).Invalidate(t.Context(), key))
		c.expect(1, key, 3)
		c.expect(1, key, 3)
	})
}

func TestRollingDeployment_OwnerLacksTheCacheOrHasAnotherType(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		load := countingLoader(0)
		var starts int
		var otherType *Cache[string]
		c := cluster[int64]{t: t}
		c.Cluster = clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) *Cache[int64] {
			starts++
			switch starts {
			case 2:
				otherType = New(node, "test", testOptions, func(context.Context, string) (string, error) {
					return "", nil
				})
				return nil
			case 3:
				return nil
			}
			return New(node, "test", testOptions, load)
		})
		key := keyOwnedBy(t, c.Node(0))
		c.expect(0, key, 1)
		if value, err := otherType.Get(t.Context(), key); value != "" || err != nil {
			t.Errorf("the node with another type got %q, %v", value, err)
		}
		must(t, otherType.Invalidate(t.Context(), key))
		c.expect(0, key, 2)

		key = keyOwnedBy(t, c.Node(2))
		c.expect(0, key, 3)
		err := c.App(0).Invalidate(t.Context(), key)
		if !errors.Is(err, clusterkit.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Invalidate on an owner without the cache: %v", err)
		}
		c.Restart(2)
		c.WaitHealthy()
		key = keyOwnedBy(t, c.Node(2))
		must(t, c.App(0).Invalidate(t.Context(), key)) // The partition may have brought an entry from node 0.
		c.expect(0, key, 4)
		c.expect(2, key, 4)

		must(t, c.Node(0).Stop())
		if err := c.App(0).Invalidate(t.Context(), key); !errors.Is(err, clusterkit.ErrStopped) {
			t.Errorf("Invalidate after Stop: %v", err)
		}
	})
}

func TestGet_WaitersOfAStoppedOwnerShareOneLoad(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, testOptions, countingLoader(5*time.Second))
		key := keyOwnedBy(t, c.Node(2))
		var callers sync.WaitGroup
		for i := range 10 {
			callers.Go(func() { c.expect(i%2, key, 2) })
		}
		time.Sleep(100 * time.Millisecond)
		must(t, c.Node(2).Stop())
		callers.Wait()
	})
}
