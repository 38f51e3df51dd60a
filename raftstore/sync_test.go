package raftstore

import (
	"slices"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

func TestIsIrreversible(t *testing.T) {
	t.Parallel()
	leave := func(i int) func(*topology.Topology) {
		return func(t *topology.Topology) {
			t.Nodes[i] = &topology.Node{ID: t.Nodes[i].ID, UUID: t.Nodes[i].UUID, Intent: topology.IntentLeave}
		}
	}
	for _, tt := range []struct {
		name   string
		change func(*topology.Topology)
		want   bool
	}{
		{"a new primary", func(t *topology.Topology) { t.Partitions = []*topology.Partition{{Primary: "other"}} }, false},
		{"another node leaves", leave(0), false},
		{"this node leaves", leave(1), true},
		{"the cluster is known", func(t *topology.Topology) { t.ClusterID = "c-1" }, true},
		{"a split", func(t *topology.Topology) { t.Partitions = []*topology.Partition{{}, {}} }, true},
		{"a table is dropped", func(t *topology.Topology) { t.Tables = nil }, true},
		{"a table is replaced", func(t *topology.Topology) { t.Tables = []*topology.Table{{Name: "users"}} }, true},
	} {
		before := &topology.Topology{
			Nodes:      []*topology.Node{{ID: "other", UUID: "u-other"}, {ID: "self", UUID: "u-self"}},
			Partitions: []*topology.Partition{{}},
			Tables:     []*topology.Table{{Name: "users"}},
		}
		after := *before
		after.Nodes = slices.Clone(before.Nodes)
		tt.change(&after)
		if got := isIrreversible(before, &after, "u-self"); got != tt.want {
			t.Errorf("%s: got %t, want %t", tt.name, got, tt.want)
		}
	}
}

// With a bound DataDir and an empty log, a node could mistake itself for an interrupted bootstrap.
func TestSync_NewNodeHasItsLogBeforeItKnowsTheCluster(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		joiner := c.add("node-4", tuning{})
		changed, unsubscribe := joiner.store.Subscribe()
		defer unsubscribe()
		register := fsm.Entry{Commands: []fsm.Command{fsm.RegisterNode{Node: joiner.node()}}}
		if _, err := c.leader().store.Commit(t.Context(), register); err != nil {
			t.Fatal(err)
		}
		for joiner.store.Topology().Node("node-4") == nil {
			<-changed
		}
		joiner.losePower()
		if state := readState(t, joiner.dir); !state.Topology.Bootstrapped() {
			t.Errorf("the log has no cluster: %+v", state)
		}
	})
}
