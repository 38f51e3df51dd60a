package matrix

import (
	"fmt"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// expectOneTopology checks that no node has ever reported a fork. The nodes may not have compared their latest
// topologies yet, so it also does that, and includes a node that would restore a snapshot now.
func (w *world) expectOneTopology() {
	w.t.Helper()
	if line := w.log.fork.Load(); line != nil {
		w.fatalf("a node has reported the problem topology_differs: %s", *line)
	}
	w.await("all nodes have the same topology", recoveryLimit, func() error {
		snapshot, err := fsm.EncodeSnapshot(attach.Of(w.cluster.Node(w.cluster.Running()[0])).Topology())
		w.must("encode a snapshot", err)
		restored, err := fsm.DecodeSnapshot(snapshot)
		w.must("decode a snapshot", err)
		want := fsm.WithoutReceipts(restored).Checksum() // A node publishes no entry that only adds a receipt.
		for _, i := range w.cluster.Running() {
			if fsm.WithoutReceipts(attach.Of(w.cluster.Node(i)).Topology()).Checksum() != want {
				return fmt.Errorf("%s differs from a snapshot of version %d", nodeID(i), restored.Version)
			}
		}
		return nil
	})
}
