package raftstore

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

func TestUnappliedEntries_VisibleAfterRestart(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		for _, name := range []string{"first", "last"} {
			if _, err := c.commitName(c.leader(), name); err != nil {
				t.Fatal(err)
			}
		}
		c.waitUntil("convergence", c.converged)
		cordon := fsm.SetIntent{Node: "node-1", Intent: topology.IntentCordon}
		if _, err := c.leader().store.Commit(t.Context(),
			fsm.Entry{Commands: []fsm.Command{cordon}}); err != nil {
			t.Fatal(err)
		}
		c.waitUntil("convergence", c.converged)
		uuid := c.leader().store.Topology().Node("node-1").UUID
		for _, m := range c.members {
			m.crash()
		}
		for _, m := range c.members {
			m.start()
			if m.store.Topology().Bootstrapped() {
				t.Fatalf("%s has a topology before a leader reported the commit index", m.name)
			}
			if got := m.store.UnappliedNodes()[uuid]; got == nil || got.Name != "last" ||
				got.Intent != topology.IntentCordon {
				t.Errorf("%s: got record %+v for node-1, want the last name and a cordon", m.name, got)
			}
			if m != c.members[2] {
				m.crash()
			}
		}
		for _, m := range c.members[:2] {
			m.start()
		}
		c.waitUntil("a leader", func() bool { return c.leader() != nil && c.converged() })
		for _, m := range c.members {
			if got := m.store.UnappliedNodes(); len(got) != 0 {
				t.Errorf("%s: got unapplied records %v, want none", m.name, got)
			}
		}
	})
}
