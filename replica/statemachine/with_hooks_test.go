package statemachine_test

import (
	"context"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
)

// newClusterWithHooks starts three nodes whose program also has a store of its own. A replica that returns then stays
// out, and gets no log, until it is its turn to copy. Each restart counts as a new build.
func newClusterWithHooks(t *testing.T, k kind, replicationFactor int) *cluster {
	c := &cluster{t: t, faults: &faults{}, totals: make(map[string]int64)}
	c.Cluster = clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) app {
		node.OnTransition(func(context.Context, clusterkit.Transition) error { return nil })
		return k.declare(node, c.faults)
	}, func(_ int, o *clusterkit.Options) {
		o.Config.PartitionCount, o.Config.ReplicationFactor = 8, replicationFactor
	})
	if err := c.Node(0).Admin().Configure(t.Context(), clusterkit.Settings{NodeCopies: 1}); err != nil {
		t.Fatal(err)
	}
	c.addToAll(1)
	c.WaitHealthy()
	return c
}

// wantReadyWithin fails unless all nodes become ready in time, and then checks the data.
func (c *cluster) wantReadyWithin(limit time.Duration) {
	ctx, cancel := context.WithTimeout(c.t.Context(), limit)
	defer cancel()
	for _, i := range c.Running() {
		if err := c.Node(i).WaitReady(ctx); err != nil {
			c.t.Fatalf("node %d is not ready after %v: %v", i, limit, err)
		}
	}
	c.check()
}

func TestNewBuild_IsNotDelayedByItsReplicasThatAreOut(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newClusterWithHooks(t, k, 3)
		if err := c.Stop(2); err != nil {
			t.Fatal(err)
		}
		c.addToAll(1)
		if err := c.Start(2); err != nil {
			t.Fatal(err)
		}
		c.wantReadyWithin(20 * time.Second)
	})
}

// The replica that returns first passes its saved checksum. It cannot vouch for the primary, because it is out.
func TestNewBuild_OnAllNodesWaitsForNoReplicaThatIsOut(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newClusterWithHooks(t, k, 2)
		for _, i := range []int{1, 2, 0} {
			_ = c.Stop(i) // It reports the partitions that no other node can take over.
		}
		if err := c.Start(1, 2); err != nil {
			t.Fatal(err)
		}
		time.Sleep(3 * time.Second)
		if err := c.Start(0); err != nil {
			t.Fatal(err)
		}
		c.wantReadyWithin(20 * time.Second)
	})
}
