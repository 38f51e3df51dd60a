package http

import (
	"encoding/json"
	"net/http"
	"slices"
	"testing"

	"github.com/skshohagmiah/clusterkit/topology"
)

// said returns the lines of a timeline, the oldest first.
func said(t *testing.T, f *fake) []string {
	t.Helper()
	var out struct {
		Node    string
		Changes []timelineEntry
	}
	if w := get(handler(f), "/timeline"); w.Code != http.StatusOK || json.Unmarshal(w.Body.Bytes(), &out) != nil ||
		out.Node != "node-1" {
		t.Fatalf("%d %s", w.Code, w.Body)
	}
	var lines []string
	for _, c := range out.Changes {
		lines = append(lines, c.What+" | "+c.Why+" | "+c.Paths)
	}
	slices.Reverse(lines)
	return lines
}

// TestTimelineSaysWhy each thing changed or moved.
func TestTimelineSaysWhy(t *testing.T) {
	t.Parallel()
	f := newFake()
	f.commit(copied)
	before := said(t, f)
	if want := []string{"node-1 joined |  | ", "node-2 joined |  | ",
		"2 partitions came online |  | node-1, node-2"}; !slices.Equal(before, want) {
		t.Errorf("%q, not %q", before, want)
	}
	for _, step := range []struct {
		commands []topology.Command
		want     []string
	}{
		{[]topology.Command{node(3)}, []string{"node-3 joined |  | "}},
		{[]topology.Command{
			topology.MoveStart{Partition: 0, Version: 4, From: "node-2", To: "node-3", Reason: topology.ReasonBalance},
		},
			[]string{"partition-0 began to copy | to even out the load | node-2 → node-3"}},
		{
			[]topology.Command{
				topology.Ack{Partition: 0, Node: "node-3", Incarnation: 1, Session: 7, Step: topology.AckCopied},
			}, nil,
		},
		{[]topology.Command{topology.MoveSettle{Partition: 0, Session: 7}},
			[]string{"partition-0 moved | to even out the load | node-2 → node-3"}},
		{[]topology.Command{topology.SetIntent{Node: "node-2", Intent: topology.IntentDrain}},
			[]string{"node-2 is drained |  | "}},
		{
			[]topology.Command{
				topology.MoveStart{
					Partition: 1, Version: 5, From: "node-2", To: "node-1", Role: true, Reason: topology.ReasonDrain,
				},
			}, nil,
		},
		{[]topology.Command{
			topology.Ack{Partition: 1, Node: "node-2", Incarnation: 1, Session: 11, Step: topology.AckRevoked},
		},
			[]string{"partition-1 got another primary | node-2 is drained | node-2 → node-1"}},
		{[]topology.Command{
			topology.FailNode{Node: "node-1", UUID: "u-node-1", Incarnation: 1, Reason: topology.DownSilence},
		},
			[]string{"node-1 is down | it fell silent | ",
				"2 partitions failed over | node-1 is down: it fell silent | node-1 → node-2, node-1 → node-3"}},
		{
			[]topology.Command{
				topology.PauseMoves{Pause: topology.Pause{Reason: topology.PauseOperator, Note: "a new switch"}},
			}, []string{"moves are paused | operator: a new switch | "},
		},
		{[]topology.Command{crash}, []string{"node-2 is down | its process ended | ",
			"partition-1 went offline | no complete copy is on a live node | node-2"}},
	} {
		f.commit(step.commands...)
		now := said(t, f)
		if len(now) < len(before) || !slices.Equal(now[len(before):], step.want) {
			t.Errorf("%+v:\n%q, not\n%q", step.commands, now[min(len(before), len(now)):], step.want)
		}
		before = now
	}
}

// TestTimelineIsBounded, and tells of the newest.
func TestTimelineIsBounded(t *testing.T) {
	t.Parallel()
	f := newFake()
	for i := range maxTimeline + 10 {
		f.commit(node(3 + i))
	}
	if lines := said(t, f); len(lines) != maxTimeline || lines[maxTimeline-1] != "node-212 joined |  | " {
		t.Errorf("%d lines, the last is %q", len(lines), lines[len(lines)-1])
	}
}
