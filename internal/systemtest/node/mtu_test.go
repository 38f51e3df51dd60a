package node_test

import (
	"context"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// TestMTUBlackHole_NodeIsFailedOver checks that a leader or follower that receives only small packets
// is marked down, stays down while the fault lasts, and returns afterwards.
func TestMTUBlackHole_NodeIsFailedOver(t *testing.T) {
	for _, victimIsLeader := range []bool{false, true} {
		run(t, func(t *testing.T, c *cluster) { testMTUBlackHole(t, c, victimIsLeader) })
	}
}

func testMTUBlackHole(t *testing.T, c *cluster, victimIsLeader bool) {
	nodes := c.form(4)
	var victim *Node
	var others []*Node
	for _, node := range nodes {
		if isLeader(node) == victimIsLeader && victim == nil {
			victim = node
		} else {
			others = append(others, node)
		}
	}
	id := victim.ID()
	c.network.SetMTU("10.0.0."+id[len(id)-1:], 1300)
	failedOver := func(topo *topology.Topology) bool {
		for _, p := range topo.Partitions {
			if p.Primary == "" || p.Primary == id {
				return false
			}
		}
		return topo.Node(id).State != topology.NodeActive
	}
	for _, node := range others {
		awaitTopology(t, node, "the node to be failed over", failedOver)
	}
	for range 50 {
		time.Sleep(200 * time.Millisecond)
		if !failedOver(others[0].Topology()) {
			t.Fatalf("the node returned while large packets are still dropped: %+v", others[0].Topology().Node(id))
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	if err := others[0].Operator.Operate(ctx, fsm.PutData{Key: "k", Value: []byte("v")}); err != nil {
		t.Errorf("write during the fault: %v", err)
	}
	c.network.Heal()
	for _, node := range nodes {
		awaitTopology(t, node, "the node to return", func(topo *topology.Topology) bool {
			return topo.Node(id).State == topology.NodeActive
		})
	}
}
