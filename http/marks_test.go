package http

import (
	"slices"
	"testing"

	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// An operator may stop a node that is shown as drained, and a drain can wait for long requests.
func TestNodeMarks_SayDrainedOnlyOfAnEmptyNode(t *testing.T) {
	node := &topology.Node{Intent: topology.IntentDrain}
	for load, want := range map[httpjson.ReplicaCounts]string{{Primaries: 1, Replicas: 1}: "draining", {}: "drained"} {
		if got := nodeMarks(node, load); !slices.Equal(got, []string{want}) {
			t.Errorf("with %+v: got %q, want %q", load, got, want)
		}
	}
}
