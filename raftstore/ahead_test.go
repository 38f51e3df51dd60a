package raftstore

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/topology"
)

func TestAheadIsWhatNoLeaderHasToldYet(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		for _, name := range []string{"first", "last"} {
			if _, err := c.touch(c.leader(), name); err != nil {
				t.Fatal(err)
			}
		}
		c.until("agreement", c.agree)
		order := topology.SetIntent{Node: "node-1", Intent: topology.IntentCordon}
		if _, err := c.leader().store.Commit(t.Context(),
			topology.Entry{Commands: []topology.Command{order}}); err != nil {
			t.Fatal(err)
		}
		c.until("agreement", c.agree)
		uuid := c.leader().store.Topology().Node("node-1").UUID
		for _, m := range c.members {
			m.end()
		}
		for _, m := range c.members {
			m.start()
			if m.store.Topology().Founded() {
				t.Fatalf("%s knows a topology before anybody has told it what is committed", m.name)
			}
			if got := m.store.Ahead()[uuid]; got == nil || got.Name != "last" || got.Intent != topology.IntentCordon {
				t.Errorf("%s: the log ahead has %+v of node-1, want its last name and the order", m.name, got)
			}
			if m != c.members[2] {
				m.end()
			}
		}
		for _, m := range c.members[:2] {
			m.start()
		}
		c.until("a leader", func() bool { return c.leader() != nil && c.agree() })
		for _, m := range c.members {
			if got := m.store.Ahead(); len(got) != 0 {
				t.Errorf("%s: %v is ahead of what it has published", m.name, got)
			}
		}
	})
}
