package cache

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

var testOptions = Options{MaxBytes: 1 << 20}

// cluster is three nodes in virtual time, each with one cache.
type cluster[V any] struct {
	*clustertest.Cluster[*Cache[V]]
	t *testing.T
}

func inBubble(t *testing.T, test func(*testing.T)) {
	t.Parallel()
	bubble.Test(t, test)
}

func newCluster[V any](
	t *testing.T, o Options, load func(context.Context, string) (V, error), options ...clustertest.Option,
) cluster[V] {
	setup := func(node *clusterkit.ClusterKit) *Cache[V] { return New(node, "test", o, load) }
	options = append(options, func(_ int, o *clusterkit.Options) { o.Storage = clusterkit.StorageNone })
	return cluster[V]{clustertest.NewCluster(t, 3, setup, options...), t}
}

// countingLoader returns a loader whose value is the number of its call, starting at 1.
func countingLoader(duration time.Duration) func(context.Context, string) (int64, error) {
	var calls atomic.Int64
	return func(ctx context.Context, _ string) (int64, error) {
		number := calls.Add(1)
		select {
		case <-time.After(duration):
			return number, nil
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// keyOwnedBy returns a key that the node owns.
func keyOwnedBy(t *testing.T, node *clusterkit.ClusterKit) string {
	t.Helper()
	for i := range 1000 {
		key := fmt.Sprint("key-", i)
		if p, _ := node.GetPartition(key); node.IsPrimary(p) {
			return key
		}
	}
	t.Fatal("the node owns no key")
	return ""
}

// expect checks the result of a Get on a node.
func (c cluster[V]) expect(node int, key string, want V) {
	c.t.Helper()
	got, err := c.App(node).Get(c.t.Context(), key)
	if err != nil || fmt.Sprint(got) != fmt.Sprint(want) {
		c.t.Errorf("Get(%q) on node %d = %v, %v; want %v", key, node, got, err, want)
	}
}

// await returns when the condition holds.
func (c cluster[V]) await(what string, condition func() bool) {
	c.t.Helper()
	for deadline := time.Now().Add(time.Minute); !condition(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			c.t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// startMove asks the cluster to make a node the owner of a key.
func (c cluster[V]) startMove(key string, to int) error {
	node := c.Node(to)
	p, err := node.GetPartition(key)
	if err != nil {
		return err
	}
	return node.Admin().MovePartition(c.t.Context(), p.ID, p.Primary, node.GetMyNodeID())
}

// move returns when all nodes route a key to the given node. It pauses rebalancing, which would undo the move.
func (c cluster[V]) move(key string, to int) {
	c.t.Helper()
	must(c.t, c.Node(to).Admin().PauseRebalancing(c.t.Context(), time.Minute, ""))
	must(c.t, c.startMove(key, to))
	for range 1000 {
		time.Sleep(5 * time.Millisecond)
		moved := true
		for i := range c.Len() {
			p, _ := c.Node(i).GetPartition(key)
			moved = moved && p.Move == nil && p.Primary == c.Node(to).GetMyNodeID()
		}
		if moved {
			return
		}
	}
	c.t.Fatal("the move did not finish")
}
