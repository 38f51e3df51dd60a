package node_test

import (
	"fmt"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestCluster_AgreesOnPrimariesAndFailsOver(t *testing.T) {
	run(t, testClusterAgreesOnPrimariesAndFailsOver)
}

func testClusterAgreesOnPrimariesAndFailsOver(t *testing.T, c *cluster) {
	nodes := c.form(3)
	keys := make([]string, 200)
	for i := range keys {
		keys[i] = fmt.Sprintf("user:%d", i)
	}
	for _, key := range keys {
		primaries := 0
		for _, node := range nodes {
			p, err := node.Ownership.GetPartition(key)
			if err != nil {
				t.Fatal(err)
			}
			lookups, shown := node.Ownership.Lookups(), p.Public()
			if lookups.IsPrimary(shown) {
				primaries++
				if lookups.GetPrimary(shown).ID != node.ID() || lookups.IsReplica(shown) {
					t.Errorf("%s is primary of %s, but GetPrimary or IsReplica disagrees", node.ID(), p.ID)
				}
			} else if !lookups.IsReplica(shown) {
				t.Errorf("%s holds no replica of %s", node.ID(), p.ID)
			}
			all, rest := lookups.GetNodes(shown), lookups.GetReplicas(shown)
			if len(all) != 3 || len(rest) != 2 ||
				all[0].ID != lookups.GetPrimary(shown).ID || all[1].ID != rest[0].ID {
				t.Errorf("%s: nodes %v, replicas %v", p.ID, all, rest)
			}
		}
		if primaries != 1 {
			t.Fatalf("%s has %d primaries, want 1", key, primaries)
		}
	}

	// A graceful stop fails over immediately and moves no replica.
	if err := nodes[0].Stop(); err != nil {
		t.Fatal(err)
	}
	for _, node := range nodes[1:] {
		awaitTopology(t, node, "new primaries", func(topo *topology.Topology) bool {
			n := topo.Node("node-1")
			if n.State != topology.NodeDown {
				return false
			}
			for _, p := range topo.Partitions {
				if p.Primary == "node-1" || p.Primary == "" || p.Replica("node-1") == nil {
					return false
				}
			}
			return n.Reason == topology.DownStopped
		})
	}
}
