package node_test

import (
	"os"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// moveDisk gives the DataDir of a stopped node to another host.
func (c *cluster) moveDisk(from, to int) {
	c.t.Helper()
	if err := os.Rename(c.DataDir(from), c.DataDir(to)); err != nil {
		c.t.Fatal(err)
	}
}

// moveToNewHosts crashes the nodes and restarts them on new hosts with their old disks. Traffic to the
// old hosts is dropped. Every node except the first gets the first node's new address as JoinAddr.
// It returns the new numbers of the nodes.
func (c *cluster) moveToNewHosts(numbers ...int) (moved []int) {
	c.t.Helper()
	c.Kill(numbers...)
	joinAddr := ""
	for k, from := range numbers {
		to := c.Len() + k
		c.moveDisk(from, to)
		c.set(to, withID(c.App(from).ID()), withJoinAddr(joinAddr))
		moved = append(moved, to)
		joinAddr = httpAddr(moved[0])
	}
	for _, from := range numbers {
		c.network.Isolate(hostIP(from))
	}
	c.Restart(moved...)
	return moved
}

// awaitRecovered waits until every node sees all nodes active at their current addresses, and all
// partitions are healthy.
func (c *cluster) awaitRecovered(numbers ...int) {
	c.t.Helper()
	for _, node := range c.nodes(numbers...) {
		awaitTopology(c.t, node, "all nodes at their new addresses", func(topo *topology.Topology) bool {
			for _, i := range numbers {
				n := topo.Node(c.App(i).ID())
				if n == nil || n.State != topology.NodeActive || n.RaftAddr != raftAddr(i) {
					return false
				}
			}
			return healthy(topo, 3)
		})
	}
}

func TestAddressChange_ClusterRecovers(t *testing.T) {
	runWithFixedAddresses(t, testAddressChangeClusterRecovers)
}

func testAddressChangeClusterRecovers(t *testing.T, c *cluster) {
	c.form(5)
	began := time.Now()
	moved := c.moveToNewHosts(0, 1, 2, 3, 4)
	c.awaitRecovered(moved...)
	if took := time.Since(began); took > 4*time.Second {
		t.Errorf("recovery after moving all nodes took %v, want at most 4s", took)
	}

	// The first node has no JoinAddr, and its Raft configuration holds only outdated addresses.
	began = time.Now()
	moved[0] = c.moveToNewHosts(moved[0])[0]
	c.awaitRecovered(moved...)
	if took := time.Since(began); took > 4*time.Second {
		t.Errorf("recovery after moving the first node again took %v, want at most 4s", took)
	}
}

func TestAddressChange_CrashIsStillDetected(t *testing.T) {
	runWithFixedAddresses(t, testAddressChangeCrashIsStillDetected)
}

func testAddressChangeCrashIsStillDetected(t *testing.T, c *cluster) {
	nodes := c.form(3)
	for i, node := range nodes {
		id, to := node.ID(), c.Len()
		if err := node.Stop(); err != nil {
			t.Fatal(err)
		}
		c.moveDisk(i, to)
		nodes[i] = c.start(to, withID(id), withJoinAddr(httpAddr(i+1))) // The last one joins the moved node-1.
		for _, node := range nodes {
			awaitTopology(t, node, id+" to be back", func(topo *topology.Topology) bool {
				n := topo.Node(id)
				return n.State == topology.NodeActive && n.RaftAddr == raftAddr(to) && healthy(topo, 3)
			})
		}
	}
	c.Kill(5) // the new host of node-3
	for _, node := range nodes[:2] {
		awaitTopology(t, node, "node-3 to be down", func(topo *topology.Topology) bool {
			return topo.Node("node-3").State == topology.NodeDown
		})
		if n := node.Topology().Node("node-3"); n.Reason != topology.DownCrash {
			t.Errorf("%s: node-3 is down with reason %s, want crash; reports may have gone to old addresses",
				node.ID(), n.Reason)
		}
	}
}
