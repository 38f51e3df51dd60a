package node_test

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// TestIdentity_ClonedDataDirIsRefused checks that a process started from a copy of a running node's
// DataDir is refused with an error that names the original. The original must be unaffected.
func TestIdentity_ClonedDataDirIsRefused(t *testing.T) {
	for _, tc := range []struct {
		name            string
		original, clone int // number of starts since the copy was made, including the last
	}{
		{"same number of starts", 1, 1},
		{"copy started more often", 1, 2},
		{"original started more often", 2, 1},
	} {
		t.Run(tc.name, func(t *testing.T) {
			runWithFixedAddresses(t, func(t *testing.T, c *cluster) { testClonedDataDir(t, c, tc.original, tc.clone) })
		})
	}
}

func testClonedDataDir(t *testing.T, c *cluster, originalStarts, cloneStarts int) {
	nodes := c.form(3)
	if err := nodes[2].Stop(); err != nil {
		t.Fatal(err)
	}
	clone := c.Len() // the host that has the copy
	if err := os.CopyFS(c.DataDir(clone), os.DirFS(c.DataDir(2))); err != nil {
		t.Fatal(err)
	}
	for range originalStarts - 1 {
		if err := c.start(2).Stop(); err != nil {
			t.Fatal(err)
		}
	}
	for range cloneStarts - 1 { // isolated, so that the cluster does not see these starts
		c.network.Isolate(hostIP(clone))
		if err := c.start(clone, withID("node-3")).Stop(); err != nil {
			t.Fatal(err)
		}
		c.moveDisk(clone, clone+1)
		clone++
	}
	nodes[2] = c.start(2)
	recovered := func(topo *topology.Topology) bool {
		return topo.Active("node-3") && healthy(topo, 3) && primariesBalanced(topo)
	}
	awaitTopology(t, nodes[0], "the node to be back", recovered)
	time.Sleep(time.Minute) // lets all moves finish
	before := nodes[0].Topology()

	c.set(clone, withID("node-3"))
	began := time.Now()
	err := c.Start(clone)
	if err == nil {
		<-c.App(clone).Done()
		err = c.App(clone).Err()
		c.Kill(clone) // Otherwise clustertest reports the refusal as a failure.
	}
	originalAddr := raftAddr(2)
	if !errors.Is(err, clusterkit.ErrRefused) || !strings.Contains(err.Error(), originalAddr) ||
		time.Since(began) > 8*time.Second {
		t.Errorf("the clone stopped after %v with %v; want ErrRefused that names %s",
			time.Since(began), err, originalAddr)
	}
	time.Sleep(10 * time.Second)
	if after := nodes[0].Topology(); after.Version != before.Version || nodes[2].Err() != nil {
		t.Errorf("the original was affected: version %d, want %d; Err = %v",
			after.Version, before.Version, nodes[2].Err())
	}
}

// TestIdentity_NodesSwapAddresses checks that the cluster recovers when nodes restart at each other's
// addresses. Nodes are identified by UUID, not by address.
func TestIdentity_NodesSwapAddresses(t *testing.T) {
	for _, tc := range []struct {
		name    string
		indexes []int // each node restarts at the address of the next
	}{{"all", []int{0, 1, 2}}, {"two", []int{1, 2}}} {
		t.Run(tc.name, func(t *testing.T) {
			runWithFixedAddresses(t, func(t *testing.T, c *cluster) { testSwappedAddresses(t, c, tc.indexes) })
		})
	}
}

func testSwappedAddresses(t *testing.T, c *cluster, indexes []int) {
	nodes := c.form(3)
	c.Kill(indexes...)
	for _, i := range indexes {
		c.moveDisk(i, len(nodes)+i) // An unused host keeps the disk until its target is free.
	}
	for k, i := range indexes {
		next := indexes[(k+1)%len(indexes)]
		c.moveDisk(len(nodes)+i, next)
		c.set(next, withID(nodes[i].ID()), withJoinAddr(""))
	}
	began := time.Now()
	c.Restart(indexes...)
	c.awaitRecovered(0, 1, 2)
	if took := time.Since(began); took > 10*time.Second {
		t.Errorf("recovery took %v, want at most 10s", took)
	}
	for _, node := range c.nodes(0, 1, 2) {
		if n := node.Topology().Node(node.ID()); n.State != topology.NodeActive || node.Err() != nil {
			t.Errorf("%s: record = %+v, Err = %v; want an active node without an error",
				node.ID(), n, node.Err())
		}
	}
}
