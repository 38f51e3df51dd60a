package node_test

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/node"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// The tests share these names with those inside the package.
type Node = node.Node

const waitTimeout = node.WaitTimeout

var (
	create         = node.CreateOnLoopback
	start          = node.StartOnLoopback
	healthy        = node.Healthy
	awaitTopology  = node.AwaitTopology
	awaitCondition = node.AwaitCondition
)

// cluster has the default 16 partitions. Its first node is node-1 at 10.0.0.1, and the others join that one.
type cluster struct {
	*clustertest.Cluster[*Node]
	t       *testing.T
	network *simnet.Network
	// configure and setUp, if set, run before each later start of a node.
	configure clustertest.Option
	setUp     func(*Node)
}

// run runs a test in virtual time, on a cluster that has no nodes yet. A test that needs nothing from export_test.go
// belongs in internal/systemtest/node.
func run(t *testing.T, test func(*testing.T, *cluster)) {
	bubble.Test(t, func(t *testing.T) {
		c := &cluster{t: t}
		c.Cluster = clustertest.NewCluster(t, 0, func(kit *clusterkit.ClusterKit) *Node {
			if c.setUp != nil {
				c.setUp(node.Of(kit))
			}
			return node.Of(kit)
		}, func(i int, o *clusterkit.Options) {
			o.NodeID, o.RaftAddr, o.Config = fmt.Sprint("node-", i+1), hostIP(i)+":9001", nil
			o.Failover.Profile = clusterkit.ProfileLocal
			if i > 0 {
				o.JoinAddr = c.App(0).HTTPAddr()
			}
			if c.configure != nil {
				c.configure(i, o)
			}
		})
		c.network = simnet.Of(c.Cluster)
		test(t, c)
		for _, i := range slices.Backward(c.Running()) {
			_ = c.Stop(i) // It may fail without a quorum, but it must return in every state.
		}
	})
}

func hostIP(i int) string { return fmt.Sprint("10.0.0.", i+1) }

// add starts a new node.
func (c *cluster) add() *Node {
	c.t.Helper()
	c.Restart(c.Len())
	return c.App(c.Len() - 1)
}

// form starts nodes, and waits until the partitions are healthy and balanced.
func (c *cluster) form(count int) (nodes []*Node) {
	c.t.Helper()
	for range count {
		nodes = append(nodes, c.add())
	}
	for _, n := range nodes {
		awaitTopology(c.t, n, "all partitions to be healthy", func(topo *topology.Topology) bool {
			return len(topo.Nodes) == count && healthy(topo, min(count, 3)) && primariesBalanced(topo)
		})
	}
	return nodes
}

// primariesBalanced reports whether the nodes' primary counts differ by at most one.
func primariesBalanced(topo *topology.Topology) bool {
	primaryCount := make(map[string]int)
	for _, n := range topo.Nodes {
		primaryCount[n.ID] = 0
	}
	for _, p := range topo.Partitions {
		primaryCount[p.Primary]++
	}
	least, most := len(topo.Partitions), 0
	for _, n := range primaryCount {
		least, most = min(least, n), max(most, n)
	}
	return most-least <= 1
}

// awaitReady waits until the node is ready.
func awaitReady(t *testing.T, node *Node) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if err := node.Readiness.WaitReady(ctx); err != nil {
		t.Fatalf("%s: %v", node.ID(), err)
	}
}
