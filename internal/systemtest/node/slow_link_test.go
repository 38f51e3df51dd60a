package node_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// TestSlowLink_NodeCatchesUp checks that a node receives state that takes seconds to transfer, as log
// entries or as a snapshot.
func TestSlowLink_NodeCatchesUp(t *testing.T) {
	run(t, testSlowLinkNodeCatchesUp)
}

func testSlowLinkNodeCatchesUp(t *testing.T, c *cluster) {
	const values = 2 // transferring each takes twice the timeout of an empty RPC
	nodes := c.form(3)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	value := make([]byte, topology.MaxDataValue)
	for i := range values {
		if err := nodes[0].Operator.Operate(ctx, fsm.PutData{Key: fmt.Sprint(i), Value: value}); err != nil {
			t.Fatal(err)
		}
	}
	c.network.SetRate("10.0.0.4", 250e3)
	slowNode := c.add()
	if err := slowNode.Ownership.WaitVersion(ctx, nodes[0].Topology().Version); err != nil {
		t.Fatalf("the node is at version %d, want %d: %v",
			slowNode.Topology().Version, nodes[0].Topology().Version, err)
	}
	if keys := slowNode.Topology().Data; len(keys) != values {
		t.Errorf("%d of %d values have arrived", len(keys), values)
	}
}
