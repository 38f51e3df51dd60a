package node_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

func TestDrain_ErrorNamesALackOfRoom(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		nodes := c.form(4)
		awaitTopology(t, nodes[0], "a balanced cluster", func(topo *topology.Topology) bool {
			return healthy(topo, 3) && primariesBalanced(topo)
		})
		sizes := make(map[int]int64)
		for i := range nodes[0].Topology().Partitions {
			sizes[i] = 10
		}
		for _, node := range nodes {
			err := node.Operator.Operate(t.Context(), fsm.ReportSpace{
				Node: node.ID(), Incarnation: node.Topology().Node(node.ID()).Incarnation,
				CapacityBytes: 140, PartitionBytes: sizes,
			})
			if err != nil {
				t.Fatal(err)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		if err := nodes[0].Operator.Drain(ctx, "node-4", nil); err == nil ||
			!strings.Contains(err.Error(), "no node has room") {
			t.Errorf("Drain = %v, want a lack of room", err)
		}
	})
}
