package node_test

import (
	"bytes"
	"maps"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// TestReady_AllowsSequentialStartup checks that each of the InitialMembers becomes ready before the
// next one starts. Some orchestrators start nodes that way.
func TestReady_AllowsSequentialStartup(t *testing.T) {
	run(t, testReadyAllowsSequentialStartup)
}

func testReadyAllowsSequentialStartup(t *testing.T, c *cluster) {
	ready := func(node *Node) bool {
		for _, check := range node.Readiness.Ready() {
			if !check.OK {
				return false
			}
		}
		return true
	}
	members := []string{"node-1=10.0.0.1:8080", "node-2=10.0.0.2:8080", "node-3=10.0.0.3:8080"}
	c.configure = func(_ int, o *clusterkit.Options) {
		o.InitialMembers, o.SequentialStart, o.Bootstrap, o.JoinAddr = members, true, false, ""
	}
	var nodes []*Node
	for i := range members {
		node := c.add()
		for began := time.Now(); !ready(node); time.Sleep(100 * time.Millisecond) {
			if time.Since(began) > waitTimeout {
				t.Fatalf("node %d did not become ready", i+1)
			}
		}
		nodes = append(nodes, node)
	}
	for _, node := range nodes {
		awaitTopology(t, node, "three nodes", func(topo *topology.Topology) bool {
			return len(topo.Nodes) == 3 && healthy(topo, 3)
		})
	}
	if nodes[0].IsIsolated() {
		t.Error("a member still considers itself isolated")
	}
}

// A store frees its reserve of disk space in Open. On a full disk, any earlier write would fail the start.
func TestStart_WritesNothingBeforeStoresOpen(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		if err := c.add().Stop(); err != nil {
			t.Fatal(err)
		}
		before := readFiles(t, c.DataDir(0))
		c.setUp = func(n *Node) {
			err := n.OnOpenStores(func() error {
				if !maps.EqualFunc(before, readFiles(t, c.DataDir(0)), bytes.Equal) {
					t.Error("the node wrote to its DataDir before it opened the store")
				}
				return nil
			})
			if err != nil {
				t.Fatal(err)
			}
		}
		c.Restart(0)
	})
}

// readFiles returns the contents of the regular files in dir, by name.
func readFiles(t *testing.T, dir string) map[string][]byte {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	files := make(map[string][]byte)
	for _, entry := range entries {
		if !entry.Type().IsRegular() {
			continue
		}
		files[entry.Name()], err = os.ReadFile(filepath.Join(dir, entry.Name()))
		if err != nil {
			t.Fatal(err)
		}
	}
	return files
}
