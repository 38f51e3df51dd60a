package replica_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
)

const farNode, farNodeID = 2, "node-2"

// farCluster has three near nodes and a far one, whose replicas are lagging because writes keep arriving.
type farCluster struct {
	*clustertest.Cluster[*replica.Table[int]]
	t *testing.T
	// copies counts the calls of all copy hooks.
	copies atomic.Int64
}

func runWithFarNode(t *testing.T, test func(c *farCluster)) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := &farCluster{t: t}
		c.Cluster = clustertest.NewCluster(t, 4, func(node *clusterkit.ClusterKit) *replica.Table[int] {
			node.OnPartitionChange(func(string, *clusterkit.Node, *clusterkit.Node) { c.copies.Add(1) })
			node.OnSplit(func(context.Context, clusterkit.Split) error { return nil })
			c.must(replica.Configure(node, replica.NodeOptions{LogBytes: 32 << 20}))
			return replica.New[int](node, "numbers", replica.Options{})
		}, func(_ int, o *clusterkit.Options) { o.MinCopyTime = -1 }) // The hook only counts.
		time.Sleep(time.Second) // The hooks of the first copies are notified in virtual time.
		c.copies.Store(0)
		c.Delay(farNode, 80*time.Millisecond)
		var stopped atomic.Bool
		var writer sync.WaitGroup
		defer writer.Wait()
		defer stopped.Store(true)
		writer.Go(func() {
			for i := 0; !stopped.Load(); i++ {
				if err := c.App(0).Set(t.Context(), fmt.Sprint("key-", i%50), i); err != nil {
					t.Errorf("a write has failed: %v", err)
				}
				time.Sleep(20 * time.Millisecond)
			}
		})
		time.Sleep(5 * time.Second)
		if !attach.Of(c.Node(0)).Topology().HasLaggingReplica() {
			t.Fatal("no replica is lagging")
		}
		test(c)
	})
}

func (c *farCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *farCluster) verify() {
	c.t.Helper()
	report, err := replica.Verify(c.t.Context(), c.Node(0), nil)
	if err != nil || len(report.Findings) > 0 {
		c.t.Fatalf("Verify has found %+v, %v", report.Findings, err)
	}
}

func TestFarNode_AllowsVerifyAndSplitAndRunsNoHook(t *testing.T) {
	runWithFarNode(t, func(c *farCluster) {
		c.verify()
		if copies := c.copies.Load(); copies > 0 {
			c.t.Errorf("the evictions have caused %d calls of copy hooks", copies)
		}
		c.must(c.Node(0).Admin().PauseRebalancing(c.t.Context(), 0, "a split waits for moves"))
		time.Sleep(time.Second)
		c.must(c.Node(0).Admin().SplitPartitions(c.t.Context(), 12))
		c.verify()
	})
}

// Three nodes remain for three replicas, so the far node is the target of some moves.
func TestFarNode_AllowsADrain(t *testing.T) {
	runWithFarNode(t, func(c *farCluster) {
		ctx, cancel := context.WithTimeout(c.t.Context(), 20*time.Second)
		defer cancel()
		c.must(c.Node(0).Admin().Drain(ctx, "node-1", nil))
		c.verify()
	})
}

// The application's own storage does not lag, so a write that misses the replica makes it copy again.
func TestLaggingReplica_StillNeedsTheWritesOfTheApplication(t *testing.T) {
	runWithFarNode(t, func(c *farCluster) {
		for i := range 50 {
			key := fmt.Sprint("key-", i)
			p, err := c.Node(0).GetPartition(key)
			c.must(err)
			before := p.Replica(farNodeID)
			if before == nil || before.State != clusterkit.ReplicaLagging {
				continue
			}
			primary := c.Node(int(p.Primary[len(p.Primary)-1] - '0'))
			isFar := func(n clusterkit.Node) bool { return n.ID == farNodeID }
			if !slices.ContainsFunc(primary.GetReplicas(p), isFar) {
				c.t.Error("GetReplicas omits the lagging replica")
			}
			c.must(primary.Write(c.t.Context(), key, func(ctx context.Context, token clusterkit.FencingToken) error {
				return primary.MarkOutOfSync(ctx, token, farNodeID)
			}))
			if after := primary.Snapshot().Partitions[p.Index].Replica(farNodeID); after.Session == before.Session {
				c.t.Errorf("the replica is %+v after it has missed a write, want a new session", after)
			}
			return
		}
		c.t.Fatal("no key is in a partition with a lagging replica")
	})
}

func TestFarNode_AllowsARollingRestart(t *testing.T) {
	runWithFarNode(t, func(c *farCluster) {
		for _, node := range []int{1, farNode, 3} {
			c.must(c.Node(node).PrepareRestart(c.t.Context(), time.Minute))
			if check := attach.Of(c.Node(node)).Topology().SafeToStop(c.Node(node).GetMyNodeID()); !check.Safe {
				c.t.Fatalf("PrepareRestart has returned too early: %v", check.Reasons)
			}
			c.must(c.Stop(node))
			c.Restart(node)
			time.Sleep(3 * time.Second)
		}
	})
}

func TestLaggingReplica_ThatCannotReturnRefusesARestart(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := &farCluster{t: t}
		c.Cluster = clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) *replica.Table[int] {
			return replica.New[int](node, "numbers", replica.Options{})
		})
		c.Delay(farNode, 80*time.Millisecond)
		for i := range 100 {
			c.must(c.App(0).Set(t.Context(), fmt.Sprint("key-", i), i))
			time.Sleep(50 * time.Millisecond)
		}
		c.Cut(farNode, 0)
		c.Cut(farNode, 1)
		for i := range 20 {
			c.must(c.App(0).Set(t.Context(), fmt.Sprint("key-", i), i))
		}
		if err := c.Node(1).PrepareRestart(t.Context(), time.Minute); !errors.Is(err, clusterkit.ErrConflict) {
			t.Errorf("got %v, want ErrConflict", err)
		}
		if attach.Of(c.Node(1)).Topology().Node("node-1").RestartTTL != 0 {
			t.Error("the refused restart is still announced")
		}
	})
}
