package cache

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// newCanaryCluster returns a cluster whose node 2 has a value with one more field. Its application reads a key, and
// returns the version of the row, or 0 if the value lacks a field.
func newCanaryCluster(t *testing.T, version, loads *atomic.Int64) *clustertest.Cluster[canaryApp] {
	options := Options{MaxBytes: 1 << 20, MaxLoads: 1}
	return clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) canaryApp {
		if node.GetMyNodeID() == "node-2" {
			type user struct{ Version, Added int64 }
			users := New(node, "users", options, func(ctx context.Context, _ string) (user, error) {
				loads.Add(1)
				wakeup.Sleep(ctx, time.Second)
				return user{version.Load(), 1}, nil
			})
			return canaryApp{invalidate: users.Invalidate, read: func(key string) (int64, error) {
				u, err := users.Get(t.Context(), key)
				return u.Version * u.Added, err
			}}
		}
		type user struct{ Version int64 }
		users := New(node, "users", options, func(ctx context.Context, _ string) (user, error) {
			loads.Add(1)
			wakeup.Sleep(ctx, time.Second)
			return user{version.Load()}, nil
		})
		return canaryApp{invalidate: users.Invalidate, read: func(key string) (int64, error) {
			u, err := users.Get(t.Context(), key)
			return u.Version, err
		}}
	})
}

type canaryApp struct {
	read       func(key string) (int64, error)
	invalidate func(context.Context, string) error
}

func TestGet_CachesEachValueTypeDuringACanary(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var version, loads atomic.Int64
		c := newCanaryCluster(t, &version, &loads)
		for owner := range 3 {
			key := keyOwnedBy(t, c.Node(owner))
			for invalidator := range 3 {
				want := version.Add(1)
				must(t, c.App(invalidator).invalidate(t.Context(), key))
				var callers sync.WaitGroup
				for i := range 12 {
					callers.Go(func() {
						time.Sleep(time.Duration(i/6) * 5 * time.Second) // The second half finds the cache warm.
						if got, err := c.App(i % 3).read(key); got != want || err != nil {
							t.Errorf("node %d got %d, %v from node %d; want %d", i%3, got, err, owner, want)
						}
					})
				}
				callers.Wait()
				if count := loads.Swap(0); count != 2 {
					t.Errorf("a key of node %d took %d loads, want one for each type", owner, count)
				}
			}
		}
	})
}

func TestGet_SurvivesTheLossOfTheNodeThatLoadsForTheOwner(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var version, loads atomic.Int64
		version.Store(1)
		c := newCanaryCluster(t, &version, &loads)
		key, doomed := keyOwnedBy(t, c.Node(2)), c.App(1)
		var callers sync.WaitGroup
		defer callers.Wait()
		callers.Go(func() { _, _ = doomed.read(key) })
		time.Sleep(100 * time.Millisecond)
		callers.Go(func() {
			time.Sleep(100 * time.Millisecond)
			c.Kill(1)
		})
		if got, err := c.App(0).read(key); got != 1 || err != nil {
			t.Errorf("got %d, %v", got, err)
		}
	})
}

func TestGet_AbandonedLoadForTheOwnerFreesItsSlot(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var stalledKey atomic.Value
		c := clustertest.NewCluster(t, 2, func(node *clusterkit.ClusterKit) *Cache[int] {
			options := Options{MaxBytes: 1 << 20, MaxLoads: 1}
			if node.GetMyNodeID() == "node-0" {
				New(node, "users", options, func(context.Context, string) (string, error) { return "", nil })
				return nil
			}
			return New(node, "users", options, func(ctx context.Context, key string) (int, error) {
				if key == stalledKey.Load() {
					<-ctx.Done()
				}
				return 1, ctx.Err()
			})
		})
		get := func(key string) error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, err := c.App(1).Get(ctx, key)
			return err
		}
		key := keyOwnedBy(t, c.Node(0))
		stalledKey.Store(key)
		if get(key) == nil {
			t.Fatal("the stalled load has succeeded")
		}
		must(t, get(keyOwnedBy(t, c.Node(1))))
	})
}
