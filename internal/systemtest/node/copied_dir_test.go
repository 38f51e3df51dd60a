package node_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore"
)

// copyDisk gives host to a copy of the DataDir and the NodeID of the stopped node from.
func (c *cluster) copyDisk(from, to int) {
	c.t.Helper()
	if err := os.CopyFS(c.DataDir(to), os.DirFS(c.DataDir(from))); err != nil {
		c.t.Fatal(err)
	}
	c.set(to, withID(c.App(from).ID()))
}

// awaitExit returns the error with which the running node i stops by itself.
func (c *cluster) awaitExit(i int) error {
	c.t.Helper()
	n := c.App(i)
	select {
	case <-n.Done():
	case <-time.After(waitTimeout):
		c.t.Fatalf("%s at %s is still running", n.ID(), hostIP(i))
	}
	c.Kill(i) // Otherwise clustertest reports the exit as a failure.
	return n.Err()
}

// runUntilExit starts node i, and returns the error with which it fails to start or stops by itself.
func (c *cluster) runUntilExit(i int) error {
	c.t.Helper()
	if err := c.Start(i); err != nil {
		return err
	}
	return c.awaitExit(i)
}

func wantRefusal(t *testing.T, err error, texts ...string) {
	t.Helper()
	if !errors.Is(err, clusterkit.ErrRefused) || errors.Is(err, clusterkit.ErrLeft) {
		t.Fatalf("got %v, want only ErrRefused", err)
	}
	for _, text := range texts {
		if !strings.Contains(err.Error(), text) {
			t.Errorf("got %v, want %q", err, text)
		}
	}
}

func (c *cluster) markerPath(i int) string {
	return filepath.Join(c.DataDir(i), raftstore.LeaveMarkerFile)
}

// awaitActiveAt waits until the cluster of observer is healthy, and has the node with the given ID on host i.
func awaitActiveAt(t *testing.T, observer *Node, id string, i int) {
	t.Helper()
	awaitTopology(t, observer, id+" at "+raftAddr(i), func(topo *topology.Topology) bool {
		return topo.Active(id) && topo.Node(id).RaftAddr == raftAddr(i) && healthy(topo, min(len(topo.Nodes), 3))
	})
}

// All volumes are copied, and start while their originals run. The copies could form a quorum of their own.
func TestCopiedDataDir_StaysRefused(t *testing.T) {
	staging := httpAddr(3) + "," + httpAddr(4) + "," + httpAddr(5)
	for _, tc := range []struct {
		name     string
		nodes    int
		joinAddr string
	}{
		{name: "no JoinAddr", nodes: 3},
		{name: "JoinAddr of the originals", nodes: 3, joinAddr: httpAddr(0)},
		{name: "JoinAddr of the copies", nodes: 3, joinAddr: staging},
		{name: "one node", nodes: 1},
	} {
		t.Run(tc.name, func(t *testing.T) {
			runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
				c.form(tc.nodes)
				time.Sleep(5 * time.Second)
				originals, copies := []int{0, 1, 2}[:tc.nodes], []int{3, 4, 5}[:tc.nodes]
				c.Kill(originals...)
				for i, to := range copies {
					c.copyDisk(i, to)
					c.set(to, withJoinAddr(tc.joinAddr))
				}
				for _, n := range c.startAll(originals...) {
					awaitReady(t, n)
				}
				term := c.App(0).Consensus().Term
				wantRefusal(t, c.Start(copies...), "is a copy")
				if got := c.App(0).Consensus().Term; got != term {
					t.Errorf("the originals have term %d, want %d", got, term)
				}

				c.Kill(originals...)
				for i, to := range copies {
					wantRefusal(t, c.Start(to), "is a copy", raftAddr(i), c.markerPath(to))
				}
				for i, n := range c.startAll(originals...) {
					awaitActiveAt(t, n, n.ID(), i)
				}
			})
		})
	}
}

// copyNode3 forms three nodes, copies the DataDir of node-3 to host 3, and leaves node-3 stopped.
func (c *cluster) copyNode3() {
	c.t.Helper()
	c.form(3)
	time.Sleep(5 * time.Second)
	c.Kill(2)
	c.copyDisk(2, 3)
}

func TestCopiedDataDir_MeetsItsOriginalAfterACut(t *testing.T) {
	runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
		c.copyNode3()
		awaitReady(t, c.start(2))
		c.network.Isolate(hostIP(3))
		c.start(3)
		c.network.Heal()
		wantRefusal(t, c.awaitExit(3), raftAddr(2))
		c.Kill(2)
		wantRefusal(t, c.Start(3), "is a copy")
	})
}

// An operator moves a node, and starts the copy too early. Both ways forward in the error must work.
func TestCopiedDataDir_CanStillMoveTheNode(t *testing.T) {
	for advice, follow := range map[string]func(*cluster) error{
		"copy its DataDir again": func(c *cluster) error {
			c.moveDisk(3, 4)
			c.copyDisk(2, 3)
			return nil
		},
		"remove the file": func(c *cluster) error { return os.Remove(c.markerPath(3)) },
	} {
		t.Run(advice, func(t *testing.T) {
			runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
				c.copyNode3()
				awaitReady(t, c.start(2))
				wantRefusal(t, c.runUntilExit(3), advice)
				c.Kill(2)
				if err := follow(c); err != nil {
					t.Fatal(err)
				}
				for range 2 { // The first start of an older DataDir may have a lower incarnation.
					if c.Start(3) == nil {
						break
					}
				}
				awaitActiveAt(t, c.App(0), "node-3", 3)
			})
		})
	}
}

// An operator moves a node, and its former machine boots again. The directory there lacks the later writes.
func TestCopiedDataDir_FormerMachineOfAMovedNodeStaysRefused(t *testing.T) {
	runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
		c.copyNode3()
		c.start(3)
		awaitActiveAt(t, c.App(0), "node-3", 3)
		wantRefusal(t, c.runUntilExit(2), "is a copy", raftAddr(3))
		c.Kill(3)
		wantRefusal(t, c.Start(2), "is a copy")
		c.start(3)
		awaitActiveAt(t, c.App(0), "node-3", 3)
	})
}

// A pod gets a new address with each restart, so its original is no longer where the copy has last seen it.
func TestCopiedDataDir_FindsAnOriginalThatHasMoved(t *testing.T) {
	runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
		c.copyNode3()
		c.moveDisk(2, 4)
		c.set(4, withID("node-3"))
		c.start(4)
		awaitActiveAt(t, c.App(0), "node-3", 4)
		wantRefusal(t, c.runUntilExit(3), raftAddr(4))
		c.Kill(4)
		wantRefusal(t, c.Start(3), "is a copy", raftAddr(4))
		c.start(4)
		awaitActiveAt(t, c.App(0), "node-3", 4)
	})
}

// The copies form a quorum behind a firewall, and so register at their own addresses. Later the firewall is gone.
func TestCopiedDataDir_MeetsItsOriginalAfterItHasRegistered(t *testing.T) {
	runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
		c.form(3)
		time.Sleep(5 * time.Second)
		c.Kill(0, 1, 2)
		for i := range 3 {
			c.copyDisk(i, i+3)
			c.set(i+3, withJoinAddr(httpAddr(3)+","+httpAddr(4)+","+httpAddr(5)))
		}
		for _, n := range c.startAll(3, 4, 5) {
			awaitReady(t, n)
		}
		time.Sleep(5 * time.Second)
		c.Kill(3, 4, 5)
		for _, n := range c.startAll(0, 1, 2) {
			awaitReady(t, n)
		}
		wantRefusal(t, c.runUntilExit(5))
		c.Kill(2)
		wantRefusal(t, c.Start(5), "is a copy", raftAddr(2))
	})
}

func TestMovedNode_IsNoCopy(t *testing.T) {
	for name, prepare := range map[string]func(*testing.T, *cluster){
		"nothing has the former address": func(*testing.T, *cluster) {},
		"the former address is silent":   func(_ *testing.T, c *cluster) { c.network.Isolate(hostIP(2)) },
		"the former address leads to the node": func(t *testing.T, c *cluster) {
			proxy, err := c.network.Host(hostIP(2)).NewProxy(9001, raftAddr(3))
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(proxy.Close)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
				c.copyNode3()
				prepare(t, c)
				for range 2 {
					awaitReady(t, c.start(3))
					awaitActiveAt(t, c.App(0), "node-3", 3)
					time.Sleep(10 * time.Second)
				}
			})
		})
	}
}
