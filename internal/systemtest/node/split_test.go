package node_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// TestSplit_RequiresSupportOnEveryNode checks that a split fails and changes nothing if a node stores
// data but has no split hook. The error names that node.
func TestSplit_RequiresSupportOnEveryNode(t *testing.T) {
	run(t, testSplitRequiresSupportOnEveryNode)
}

func testSplitRequiresSupportOnEveryNode(t *testing.T, c *cluster) {
	first := c.add()
	c.setUp = func(second *Node) {
		second.OnTransition(func(context.Context, hooks.Transition) error { return nil })
	}
	second := c.add()
	replicated := func(topo *topology.Topology) bool { return len(topo.Nodes) == 2 && healthy(topo, 2) }
	awaitTopology(t, first, "two copies", replicated)
	for range 2 {
		err := first.Operator.SplitPartitions(t.Context(), 32)
		if !errors.Is(err, topology.ErrConflict) ||
			!strings.Contains(err.Error(), "node-2 keeps data that its program cannot split") ||
			strings.Contains(err.Error(), "node-1") || len(first.Topology().Partitions) != 16 {
			t.Fatalf("SplitPartitions = %v, want ErrConflict that names only node-2, and no split", err)
		}
	}
	second.Splitter.OnSplit(func(context.Context, hooks.Split) error { // simulates an upgraded application
		time.Sleep(time.Second)
		return nil
	})
	if err := first.Operator.SplitPartitions(t.Context(), 32); err != nil || len(first.Topology().Partitions) != 32 {
		t.Errorf("after SplitPartitions: %d partitions, %v; want 32", len(first.Topology().Partitions), err)
	}
	if err := first.Operator.SplitPartitions(t.Context(), 32); err != nil {
		t.Errorf("repeating the request during the split: %v", err)
	}
	if err := first.Operator.SplitPartitions(t.Context(), 48); !errors.Is(err, topology.ErrInvalid) ||
		!strings.Contains(err.Error(), "32 partitions becomes two") {
		t.Errorf("splitting 32 partitions into 48 = %v, want ErrInvalid", err)
	}
}

// TestSplit_BlocksWritesUntilDataIsSplit checks that a child partition has no owner until the split
// hook returns, and that the split invalidates earlier lookups and tokens.
func TestSplit_BlocksWritesUntilDataIsSplit(t *testing.T) {
	run(t, testSplitBlocksWritesUntilDataIsSplit)
}

func testSplitBlocksWritesUntilDataIsSplit(t *testing.T, c *cluster) {
	release := make(chan struct{})
	var once sync.Once
	c.setUp = func(node *Node) {
		node.Splitter.OnSplit(func(_ context.Context, s hooks.Split) error {
			if s.Locate("k") != s.From && s.Locate("k") != s.Into {
				return nil
			}
			if topo := node.Topology(); len(topo.Partitions) != 16 {
				t.Errorf("%d partitions are shown before the data is split", len(topo.Partitions))
			}
			once.Do(func() { <-release })
			return nil
		})
	}
	node := c.add()
	p, err := node.Ownership.GetPartition("k")
	if err != nil || !node.Ownership.IsPrimary(p) {
		t.Fatalf("GetPartition = %+v, %v; want a partition that the node leads", p, err)
	}
	_, owned, err := node.Ownership.Acquire(t.Context(), p)
	if err != nil {
		t.Fatal(err)
	}
	var splitting sync.WaitGroup
	splitting.Go(func() {
		if err := node.Operator.SplitPartitions(t.Context(), 32); err != nil {
			t.Error(err)
		}
	})
	time.Sleep(time.Second)
	if node.Ownership.IsPrimary(p) {
		t.Error("IsPrimary = true while the data is being split")
	}
	time.AfterFunc(time.Second, func() { close(release) })
	began := time.Now()
	err = node.Ownership.Write(t.Context(), "k", func(_ context.Context, token Token) error {
		if now, _ := node.Ownership.GetPartition("k"); token.Partition != now.Index || token.Epoch <= p.Epoch {
			t.Errorf("written to %+v, and the key belongs to %+v", token, now)
		}
		return nil
	})
	if waited := time.Since(began); err != nil || waited < time.Second {
		t.Errorf("write to a child partition = %v after %v, want nil after at least 1s", err, waited)
	}
	splitting.Wait()
	if node.Ownership.IsPrimary(p) || owned.Err() == nil {
		t.Error("a lookup or token from before the split is still valid")
	}
	if _, _, err := node.Ownership.Acquire(t.Context(), p); !errors.Is(err, topology.ErrConflict) {
		t.Errorf("Acquire with a partition from before the split = %v, want ErrConflict", err)
	}
}

// TestSplit_AbortedBySlowWrite checks that a write in flight aborts a split quickly, so that other
// writes are not blocked for long.
func TestSplit_AbortedBySlowWrite(t *testing.T) {
	run(t, testSplitAbortedBySlowWrite)
}

func testSplitAbortedBySlowWrite(t *testing.T, c *cluster) {
	nodes := c.form(3)
	owner, other, _ := ownerOf(t, nodes, "k")
	release := startBlockedWrite(t, owner, "k")
	began := time.Now()
	err := other.Operator.SplitPartitions(t.Context(), 32)
	if took := time.Since(began); !errors.Is(err, topology.ErrConflict) ||
		!strings.Contains(err.Error(), "aborted") || took > 250*time.Millisecond {
		t.Errorf("SplitPartitions = %v after %v, want an abort within 250ms", err, took)
	}
	for _, node := range nodes {
		if err := node.Ownership.WaitVersion(t.Context(), other.Topology().Version); err != nil {
			t.Fatal(err)
		}
	}
	for _, key := range []string{"a", "b", "c", "d"} {
		primary, _, _ := ownerOf(t, nodes, key)
		write := func(context.Context, Token) error { return nil }
		if err := primary.Ownership.Write(t.Context(), key, write); err != nil {
			t.Errorf("a write to %s: %v", key, err)
		}
	}
	if err := release(); err != nil {
		t.Errorf("the write that aborted the split: %v", err)
	}
	if err := other.Operator.SplitPartitions(t.Context(), 32); err != nil {
		t.Errorf("split after the write finished: %v", err)
	}
}
