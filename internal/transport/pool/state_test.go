package pool

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestState_Next(t *testing.T) {
	process := Process{Incarnation: 1, Address: "a:1"}
	listed := Listing{Active, process}
	restarted := Listing{Active, Process{Incarnation: 2, Address: "a:1"}}
	moved := Listing{Active, Process{Incarnation: 1, Address: "b:1"}}
	failed, departed := Listing{Status: Failed}, Listing{Status: Departed}
	for _, test := range []struct {
		name    string
		from    state
		listing Listing
		quiet   int
		want    state
	}{
		{"a late heartbeat", responsive, listed, silenceTicks - 1, responsive},
		{"a cut link", responsive, listed, silenceTicks, silent},
		{"a link that stays cut", silent, listed, 1000, silent},
		{"a healed link", silent, listed, 0, responsive},
		{"a committed failure, despite heartbeats", responsive, failed, 0, gone},
		{"a committed failure of a silent peer", silent, failed, silenceTicks, gone},
		{"a restart", responsive, restarted, 0, gone},
		{"a new address", responsive, moved, 0, gone},
		{"a graceful stop", responsive, departed, 0, leaving},
		{"a graceful stop behind a cut link", silent, departed, silenceTicks, gone},
		{"a stopping node that still responds", leaving, departed, silenceTicks - 1, leaving},
		{"a stopping node whose successor runs", leaving, restarted, 0, leaving},
		{"a stopping node whose successor has failed", leaving, failed, 0, leaving},
		{"a stopping node that exits", leaving, restarted, silenceTicks, gone},
		{"a process that registers again is a new peer", gone, listed, 0, gone},
	} {
		if got := test.from.next(process, test.listing, test.quiet); got != test.want {
			t.Errorf("%s: got %v, want %v", test.name, got, test.want)
		}
	}
}

func TestListingOf(t *testing.T) {
	nodes := &topology.Topology{Nodes: []*topology.Node{
		{ID: "active", State: topology.NodeActive, Incarnation: 7, RaftAddr: "a:1"},
		{ID: "crashed", State: topology.NodeDown, Reason: topology.DownCrash},
		{ID: "hung", State: topology.NodeDown, Reason: topology.DownSilence},
		{ID: "stopped", State: topology.NodeDown, Reason: topology.DownStopped},
	}}
	for id, want := range map[string]Listing{
		"active": {Active, Process{7, "a:1"}}, "crashed": {Status: Failed}, "hung": {Status: Failed},
		"stopped": {Status: Departed}, "removed": {Status: Departed},
	} {
		if got := ListingOf(nodes, id); got != want {
			t.Errorf("%s: got %+v, want %+v", id, got, want)
		}
	}
}
