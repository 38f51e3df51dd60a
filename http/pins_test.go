package http

import (
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// newNodeWithPin returns a node in whose topology an operator has moved the primary role of partition-0 to node-2.
func newNodeWithPin() *fakeNode {
	f := newFakeNode()
	f.commit(ackCopied)
	f.commit(fsm.MoveStart{Version: 4, From: "node-1", To: "node-2", RoleOnly: true, Reason: topology.ReasonManual})
	f.commit(fsm.Ack{Node: "node-1", Incarnation: 1, Session: 6, Step: fsm.AckRevoked})
	return f
}

func TestPins_AreListed(t *testing.T) {
	t.Parallel()
	h := newTestHandler(newNodeWithPin())
	for path, want := range map[string]string{
		"/partitions": `{"node":"node-2","state":"in_sync","pin":"primary"}`,
		"/rebalance":  `"pins":[{"partition":"partition-0","node":"node-2","pin":"primary"}]`,
	} {
		if got := strings.Join(strings.Fields(get(h, path).Body.String()), ""); !strings.Contains(got, want) {
			t.Errorf("GET %s = %s, want it to contain %s", path, got, want)
		}
	}
}

func TestTimeline_ExplainsWhyAPinEnded(t *testing.T) {
	t.Parallel()
	for why, command := range map[string]fsm.Command{
		"operator request":   fsm.Unpin{Partition: 0},
		"node-2 is draining": fsm.SetIntent{Node: "node-2", Intent: topology.IntentDrain},
		"node-2 failed":      crashNode2,
	} {
		f := newNodeWithPin()
		f.commit(command)
		want := "partition-0 became unpinned | " + why + " | node-2"
		if got := timelineLines(t, f); !slices.Contains(got, want) {
			t.Errorf("got %q, want it to contain %q", got, want)
		}
	}
}
