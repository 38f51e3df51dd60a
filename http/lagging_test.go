package http

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

func TestLaggingReplica_ShowsInDocumentsAndMetrics(t *testing.T) {
	t.Parallel()
	f := newFakeNode()
	f.commit(fsm.MarkLagging{
		Partition: ackCopied.Partition, Epoch: 1, Node: ackCopied.Node, LogSession: ackCopied.Session, Transient: true,
	})
	wantInResponse(t, f, "/cluster", `"lagging_nodes":["node-1"]`)
	wantInResponse(t, f, "/partitions", `"state":"lagging"`)
	wantInResponse(t, f, "/nodes", `"lagging":1`)
	wantInResponse(t, f, "/metrics", `clusterkit_node_partitions{role="lagging"} 1`,
		`clusterkit_node_partitions{role="learner"} 0`)
}
