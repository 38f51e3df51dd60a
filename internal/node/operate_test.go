package node

import (
	"errors"
	"slices"
	"testing"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// TestOperate_NotReadyBeforeJoin checks that a node that has not joined reports that it is not ready.
// It must not report that the cluster has no node to drain to.
func TestOperate_NotReadyBeforeJoin(t *testing.T) {
	t.Parallel()
	node, err := newNode(config.Options{
		NodeID: "node-2", HTTPAddr: "127.0.0.1:0", RaftAddr: "127.0.0.1:0", JoinAddr: "127.0.0.1:1",
		DataDir: t.TempDir(),
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := node.Operator.Drain(t.Context(), "node-1", nil); !errors.Is(err, ErrNotReady) {
		t.Errorf("Drain: got %v, want %v", err, ErrNotReady)
	}
	for _, intent := range []topology.NodeIntent{topology.IntentDrain, topology.IntentLeave} {
		err := node.Operator.Operate(t.Context(), fsm.SetIntent{Node: "node-1", Intent: intent})
		if !errors.Is(err, topology.ErrUnavailable) {
			t.Errorf("Operate: got %v, want %v", err, topology.ErrUnavailable)
		}
	}
}

// isReady reports whether all readiness checks pass.
func isReady(n *Node) bool {
	return !slices.ContainsFunc(n.Readiness.Ready(), func(check ckhttp.Check) bool { return !check.OK })
}
