package http

import (
	"encoding/json"
	"net/http"
	"slices"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/status/events"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// timelineLines returns the timeline as "what | why | paths" lines, oldest first.
func timelineLines(t *testing.T, f *fakeNode) []string {
	t.Helper()
	var out struct {
		Node    string
		Changes []timelineEntry
	}
	w := get(newTestHandler(f), "/timeline")
	err := json.Unmarshal(w.Body.Bytes(), &out)
	if w.Code != http.StatusOK || err != nil || out.Node != "node-1" {
		t.Fatalf("got %d %s, want the timeline of node-1", w.Code, w.Body)
	}
	var lines []string
	for _, c := range out.Changes {
		lines = append(lines, c.What+" | "+c.Why+" | "+c.Paths)
	}
	slices.Reverse(lines)
	return lines
}

// TestTimeline_ExplainsChanges commits a series of commands and checks the entries that each one adds.
func TestTimeline_ExplainsChanges(t *testing.T) {
	t.Parallel()
	f := newFakeNode()
	f.commit(ackCopied)
	before := timelineLines(t, f)
	want := []string{"node-1 joined |  | ", "node-2 joined |  | ", "2 partitions came online |  | node-1, node-2"}
	if !slices.Equal(before, want) {
		t.Errorf("got %q, want %q", before, want)
	}
	for _, step := range []struct {
		commands []fsm.Command
		want     []string
	}{
		{[]fsm.Command{registerNode(3)}, []string{"node-3 joined |  | "}},
		{[]fsm.Command{
			fsm.MoveStart{Partition: 0, Version: 4, From: "node-2", To: "node-3", Reason: topology.ReasonBalance},
		},
			[]string{"a rebalance started | balance | ",
				"partition-0 started copying | evening out the nodes | node-2 → node-3"}},
		{
			[]fsm.Command{
				fsm.Ack{Partition: 0, Node: "node-3", Incarnation: 1, Session: 7, Step: fsm.AckCopied},
			}, nil,
		},
		{[]fsm.Command{fsm.MoveSettle{Partition: 0, Session: 7}},
			[]string{"partition-0 moved | evening out the nodes | node-2 → node-3"}},
		{[]fsm.Command{fsm.SetIntent{Node: "node-2", Intent: topology.IntentDrain}},
			[]string{"node-2 is draining |  | "}},
		{
			[]fsm.Command{
				fsm.MoveStart{
					Partition: 1, Version: 5, From: "node-2", To: "node-1", RoleOnly: true,
					Reason: topology.ReasonDrain,
				},
			}, nil,
		},
		{[]fsm.Command{
			fsm.Ack{Partition: 1, Node: "node-2", Incarnation: 1, Session: 11, Step: fsm.AckRevoked},
		},
			[]string{"partition-1 changed primary | node-2 is draining | node-2 → node-1"}},
		{[]fsm.Command{
			fsm.FailNode{Node: "node-1", UUID: "u-node-1", Incarnation: 1, Reason: topology.DownSilence},
		},
			[]string{"node-1 is down | it stopped responding | ",
				"2 partitions failed over | node-1 is down: it stopped responding | " +
					"node-1 → node-2, node-1 → node-3"}},
		{
			[]fsm.Command{
				fsm.PauseMoves{Pause: topology.Pause{Reason: topology.PauseOperator, Note: "a new switch"}},
			}, []string{"moves are paused | operator: a new switch | "},
		},
		{[]fsm.Command{crashNode2}, []string{"node-2 is down | its process exited | ",
			"partition-1 went offline | no in-sync replica is on a live node | node-2"}},
	} {
		f.commit(step.commands...)
		now := timelineLines(t, f)
		if len(now) < len(before) || !slices.Equal(now[len(before):], step.want) {
			t.Errorf("%+v:\ngot  %q\nwant %q", step.commands, now[min(len(before), len(now)):], step.want)
		}
		before = now
	}
}

func TestTimeline_StartsAtOldestKeptEntry(t *testing.T) {
	t.Parallel()
	f := newFakeNode()
	for i := range maxTimelineEntries + 10 {
		f.commit(registerNode(3 + i))
	}
	entries, since := timelineEntries(f.History().Entries())
	if oldest := entries[len(entries)-1].At; !since.Equal(oldest) {
		t.Errorf("the timeline starts at %v, want %v, because earlier entries are missing", since, oldest)
	}
}

func TestTimeline_KeepsNewestEntries(t *testing.T) {
	t.Parallel()
	f := newFakeNode()
	for i := range maxTimelineEntries + 10 {
		f.commit(registerNode(3 + i))
	}
	lines := timelineLines(t, f)
	if len(lines) != maxTimelineEntries || lines[maxTimelineEntries-1] != "node-212 joined |  | " {
		t.Errorf("got %d lines ending in %q, want the newest %d", len(lines), lines[len(lines)-1], maxTimelineEntries)
	}
}

// A partition can have the same event several times within mergeWindow, for example once for each replica.
func TestTimeline_CountsEachPartitionOnce(t *testing.T) {
	t.Parallel()
	for _, partitions := range []int{1, 16} {
		f := newPlacedCluster(3, partitions)
		f.commit(registerNode(4), registerNode(5))
		for _, to := range []string{"node-4", "node-5"} {
			for i := range partitions {
				p := f.Topology().Partitions[i]
				from := slices.IndexFunc(p.Replicas, func(r topology.Replica) bool { return r.Node != p.Primary })
				f.commit(fsm.MoveStart{
					Partition: i, Version: p.Version, From: p.Replicas[from].Node, To: to,
					Reason: topology.ReasonBalance,
				})
				session := f.Topology().Version
				f.commit(fsm.Ack{Partition: i, Node: to, Incarnation: 1, Session: session, Step: fsm.AckCopied})
				f.commit(fsm.MoveSettle{Partition: i, Session: session})
			}
		}
		want := map[int]string{1: "partition-0 moved", 16: "16 partitions moved"}[partitions]
		entries, _ := timelineEntries(f.History().Entries())
		if got := entries[0]; got.What != want || got.Partitions != partitions {
			t.Errorf("got %q with %d partitions, want %q", got.What, got.Partitions, want)
		}
	}
}

// The counters of damage do not name their partitions.
func TestTimeline_CountsNoMoreDamageThanPartitions(t *testing.T) {
	t.Parallel()
	before := newPlacedCluster(3, 16).Topology()
	after := *before
	damaged := *after.Nodes[0]
	damaged.DamageFound = 32
	after.Nodes = append([]*topology.Node{&damaged}, before.Nodes[1:]...)
	entries, _ := timelineEntries(slices.Values([]events.HistoryEntry{{Topology: &after}, {Topology: before}}))
	if want := "16 partitions had damaged data on node-1"; entries[0].What != want {
		t.Errorf("got %q, want %q", entries[0].What, want)
	}
}

func TestTimeline_ExplainsEveryMoveOfARole(t *testing.T) {
	t.Parallel()
	const changed, path = "partition-0 changed primary | ", " | node-1 → node-2"
	for _, test := range []struct {
		name      string
		reason    topology.MoveReason
		isSkipped bool // the node never publishes the version in which the move is in flight
		isAborted bool
		want      string
	}{
		{name: "load", reason: topology.ReasonLoad, want: changed + "a node has more than its share of the load"},
		{name: "unknown", reason: "weather", want: changed + "weather"},
		{name: "skipped", reason: topology.ReasonManual, isSkipped: true, want: changed + "operator request"},
		{
			name: "aborted", reason: topology.ReasonBalance, isAborted: true,
			want: "partition-0 aborted a change of primary | evening out the nodes",
		},
	} {
		f := newPlacedCluster(3, 3)
		start := fsm.MoveStart{
			Version: f.topo.Partitions[0].Version, From: "node-1", To: "node-2", RoleOnly: true, Reason: test.reason,
		}
		if test.isSkipped {
			f.index++
			f.topo, _ = fsm.Apply(f.topo, f.index, fsm.Entry{Commands: []fsm.Command{start}})
		} else {
			f.commit(start)
		}
		if test.isAborted {
			f.commit(fsm.MoveAbort{Session: f.index})
		} else {
			f.commit(fsm.Ack{Node: "node-1", Incarnation: 1, Session: f.index, Step: fsm.AckRevoked})
		}
		if lines := timelineLines(t, f); lines[len(lines)-1] != test.want+path {
			t.Errorf("%s: got %q, want it to end with %q", test.name, lines, test.want+path)
		}
	}
}

func TestTimeline_ShowsWhatThePrimariesFollow(t *testing.T) {
	t.Parallel()
	f := newPlacedCluster(3, 3)
	before := len(timelineLines(t, f))
	f.commit(fsm.SetFollowLoad{Follow: true})
	f.commit(fsm.SetFollowLoad{})
	f.commit(fsm.SetFollowLoad{Follow: true})
	f.commit(fsm.Configure{Settings: topology.Settings{BalanceBy: topology.BalanceByCount}}, fsm.SetFollowLoad{})
	const follow = "primaries follow the load | even counts have left a node with more than its share | "
	want := []string{
		follow, "primaries no longer follow the load | the cluster is idle | ",
		follow, "primaries no longer follow the load | balancing by load is off | ",
	}
	if got := timelineLines(t, f)[before:]; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestTopologyEvent_DescribesOnlyADelta(t *testing.T) {
	t.Parallel()
	f := newFakeNode()
	f.commit(ackCopied)
	before := f.Topology()
	f.commit(crashNode2)
	want := []string{
		"node-2 is down: its process exited",
		"partition-1 failed over (node-2 → node-1): node-2 is down: its process exited",
	}
	if got := newTopologyEvent(before, f.Topology()).Changes; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := newTopologyEvent(nil, f.Topology()).Changes; got != nil {
		t.Errorf("a snapshot has the changes %q, want none", got)
	}
}
