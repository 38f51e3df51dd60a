package node_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// setInitialMembers names the first nodes, and makes them the InitialMembers.
func (c *cluster) setInitialMembers(ids ...string) {
	var members []string
	for i, id := range ids {
		members = append(members, id+"="+httpAddr(i))
	}
	for i, id := range ids {
		c.set(i, withID(id), withJoinAddr(""), func(o *clusterkit.Options) { o.InitialMembers = members })
	}
}

func TestInitialMembers_BootstrapOneCluster(t *testing.T) {
	runWithFixedAddresses(t, testInitialMembersBootstrapOneCluster)
}

func testInitialMembersBootstrapOneCluster(t *testing.T, c *cluster) {
	c.setInitialMembers("m1", "m2", "m3")
	nodes := c.startAll(0, 1, 2)
	for _, node := range nodes {
		awaitTopology(t, node, "three nodes", func(topo *topology.Topology) bool {
			return len(topo.Nodes) == 3 && healthy(topo, 3)
		})
	}
	if a, b := nodes[0].Topology().ClusterID, nodes[2].Topology().ClusterID; a != b {
		t.Errorf("two clusters, %s and %s", a, b)
	}
}

// TestInitialMembers_WipedBootstrapNodeRejoinsAfterCrash checks that no second cluster appears after a
// power failure in which the bootstrap node loses its disk.
func TestInitialMembers_WipedBootstrapNodeRejoinsAfterCrash(t *testing.T) {
	runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
		c.setInitialMembers("node-1", "node-2", "node-3")
		nodes := c.startAll(0, 1, 2)
		c.awaitRecovered(0, 1, 2)
		id := nodes[1].Topology().ClusterID
		c.Kill(0, 1, 2)
		c.wipe(0)
		nodes = c.startAll(0, 1, 2)
		c.awaitRecovered(0, 1, 2)
		for _, node := range nodes {
			if now := node.Topology().ClusterID; now != id {
				t.Errorf("%s is in cluster %s, want %s", node.ID(), now, id)
			}
		}
	})
}

// TestInitialMembers_WipedBootstrapNodeRejoins checks that no second cluster appears when all nodes
// restart together and the bootstrap node has an empty DataDir. The other nodes have no topology until
// they elect a leader, but they must still report that they belong to a cluster.
func TestInitialMembers_WipedBootstrapNodeRejoins(t *testing.T) {
	runWithFixedAddresses(t, testInitialMembersWipedBootstrapNodeRejoins)
}

func testInitialMembersWipedBootstrapNodeRejoins(t *testing.T, c *cluster) {
	c.setInitialMembers("node-1", "node-2", "node-3")
	nodes := c.startAll(0, 1, 2)
	awaitTopology(t, nodes[0], "three nodes", func(topo *topology.Topology) bool {
		return len(topo.Nodes) == 3 && healthy(topo, 3)
	})
	id := nodes[0].Topology().ClusterID
	// Stop the node that loses its disk first. The last node to stop may hold the only copy of a
	// write.
	_ = nodes[0].Stop()
	_ = c.Stop(1, 2)
	c.wipe(0)
	nodes = c.startAll(0, 1, 2)
	for _, node := range nodes {
		awaitTopology(t, node, "the old cluster", func(topo *topology.Topology) bool {
			return topo.ClusterID == id && healthy(topo, 3)
		})
	}
}

// TestBootstrap_YoungerClusterShutsDown checks that a node that lost its disk and bootstrapped a
// second cluster during a network partition shuts down when the old members reach it.
func TestBootstrap_YoungerClusterShutsDown(t *testing.T) {
	runWithFixedAddresses(t, testBootstrapYoungerClusterShutsDown)
}

func testBootstrapYoungerClusterShutsDown(t *testing.T, c *cluster) {
	nodes := c.form(3)
	if err := nodes[0].Stop(); err != nil {
		t.Fatal(err)
	}
	awaitTopology(t, nodes[1], "node-1 to be down", func(topo *topology.Topology) bool {
		return topo.Node("node-1").State == topology.NodeDown
	})
	c.network.Isolate("10.0.0.1")
	c.wipe(0)
	second := c.start(0)
	awaitTopology(t, second, "a second cluster", func(topo *topology.Topology) bool { return healthy(topo, 1) })
	c.network.Heal()
	select {
	case <-second.Done():
	case <-time.After(waitTimeout):
		t.Fatal("the second cluster is still running")
	}
	if err := second.Err(); !errors.Is(err, clusterkit.ErrRefused) || !strings.Contains(err.Error(), "JoinAddr") {
		t.Errorf("Err = %v, want ErrRefused that names JoinAddr", err)
	}
	if err := c.Start(0); !errors.Is(err, clusterkit.ErrRefused) || !strings.Contains(err.Error(), c.DataDir(0)) {
		t.Errorf("Start after the shutdown = %v, want ErrRefused that names DataDir", err)
	}
}

// TestBootstrap_AbortedByStop checks that a node does not bootstrap if it is stopped while listening
// for an existing cluster. Otherwise its next start would skip that check.
func TestBootstrap_AbortedByStop(t *testing.T) {
	runWithFixedAddresses(t, testBootstrapAbortedByStop)
}

func testBootstrapAbortedByStop(t *testing.T, c *cluster) {
	started := make(chan error, 1)
	go func() { started <- c.Start(0) }()
	time.Sleep(350 * time.Millisecond) // The node listens for twice as long before it bootstraps.
	n := c.App(0)
	if err := n.Stop(); err != nil {
		t.Fatal(err)
	}
	if err := <-started; !errors.Is(err, clusterkit.ErrStopped) {
		t.Errorf("Start: %v, want ErrStopped", err)
	}
	if id := n.ClusterID(); id != "" {
		t.Errorf("DataDir belongs to cluster %s, want none", id)
	}
}

// TestBootstrap_FormerBootstrapNodeIsRefused checks that a cluster stops its bootstrap node from starting
// a second cluster after the node's record is gone, and that each fix in the error works.
func TestBootstrap_FormerBootstrapNodeIsRefused(t *testing.T) {
	fixes := map[string]func(*testing.T, *cluster){
		"JoinAddr": func(_ *testing.T, c *cluster) { c.set(0, withJoinAddr(httpAddr(1))) },
		"Config.ClusterName": func(_ *testing.T, c *cluster) {
			c.set(0, func(o *clusterkit.Options) { o.Config = &clusterkit.Config{ClusterName: "separate"} })
		},
		"clusterkit remove node-1 --force": func(t *testing.T, c *cluster) {
			if err := c.App(1).Operator.Operate(t.Context(), fsm.RemoveNode{Node: "node-1", Force: true}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second) // lets all voters apply the removal
		},
	}
	for name, fix := range fixes {
		t.Run(name, func(t *testing.T) {
			runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
				nodes := c.form(3)
				if err := nodes[0].Leave(t.Context()); err != nil {
					t.Fatal(err)
				}
				time.Sleep(30 * time.Second) // Raft and gossip stop calling the address.
				c.wipe(0)
				err := c.Start(0)
				if !errors.Is(err, clusterkit.ErrRefused) || !strings.Contains(err.Error(), name) {
					t.Fatalf("Start = %v, want ErrRefused that names the fix", err)
				}
				fix(t, c)
				awaitReady(t, c.start(0))
			})
		})
	}
}

// TestBootstrap_ReusesAddressOfDeadNode checks that a new cluster starts and keeps running at an address
// where another cluster expects a different node.
func TestBootstrap_ReusesAddressOfDeadNode(t *testing.T) {
	runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
		nodes := c.form(3)
		c.Kill(2)
		c.wipe(2)
		first := c.start(2, withID("first"), withJoinAddr(""), func(o *clusterkit.Options) { o.Bootstrap = true })
		awaitReady(t, first)
		time.Sleep(10 * time.Second)
		if err := first.Err(); err != nil || first.ClusterID() == nodes[0].ClusterID() {
			t.Errorf("Err = %v, cluster %s; want a running, separate cluster", err, first.ClusterID())
		}
	})
}

// TestBootstrap_WaitsForLeaderlessCluster checks that a wiped bootstrap node neither bootstraps nor exits
// while the cluster that calls it cannot name its members, and that it is refused afterwards.
func TestBootstrap_WaitsForLeaderlessCluster(t *testing.T) {
	runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
		c.form(3)
		c.Kill(0, 1, 2)
		c.start(1)
		c.wipe(0)
		wiped := c.start(0)
		time.Sleep(time.Minute)
		if id, err := wiped.ClusterID(), wiped.Err(); id != "" || err != nil {
			t.Fatalf("the wiped node has cluster %q and Err = %v, want it to wait", id, err)
		}
		c.start(2)
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		defer cancel()
		if err := wiped.Readiness.WaitReady(ctx); !errors.Is(err, clusterkit.ErrRefused) {
			t.Errorf("WaitReady = %v, want ErrRefused", err)
		}
		c.Kill(0) // Otherwise clustertest reports the refusal as a failure.
	})
}

// TestBootstrap_RefusedWhenOldClusterIsReachable checks that node-1, which has Bootstrap, does
// not create a second cluster after losing its disk while the other members contact it.
func TestBootstrap_RefusedWhenOldClusterIsReachable(t *testing.T) {
	runWithFixedAddresses(t, testBootstrapRefusedWhenOldClusterIsReachable)
}

func testBootstrapRefusedWhenOldClusterIsReachable(t *testing.T, c *cluster) {
	nodes := c.form(3)
	oldRecord := nodes[0].Topology().Node("node-1")
	if err := nodes[0].Stop(); err != nil {
		t.Fatal(err)
	}
	c.wipe(0)
	err := c.Start(0)
	if !errors.Is(err, clusterkit.ErrRefused) {
		t.Fatalf("Start = %v, want ErrRefused", err)
	}
	for _, want := range []string{"DataDir", oldRecord.RaftAddr, "JoinAddr", "Bootstrap"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%q does not name %s", err, want)
		}
	}
	c.start(0, withJoinAddr(httpAddr(1)))
	awaitTopology(t, nodes[1], "node-1 as a new node", func(topo *topology.Topology) bool {
		n := topo.Node("node-1")
		return n != nil && n.UUID != oldRecord.UUID && healthy(topo, 3)
	})
}
