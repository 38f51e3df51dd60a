package fsm

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestReportProblems_LastWhileBothProcessesRun(t *testing.T) {
	t.Parallel()
	sample := sampleTopology(t)
	self, peer := sample.Node("node-1"), sample.Node("node-2")
	report := func(node string, incarnation uint64, kind topology.ProblemKind) Command {
		problems := []topology.ServiceProblem{{Kind: kind, Node: node, Peer: peer.ID}}
		return ReportProblems{Node: self.ID, Incarnation: incarnation, Problems: problems}
	}
	fail := func(n *topology.Node) Command {
		return FailNode{Node: n.ID, UUID: n.UUID, Incarnation: n.Incarnation, Reason: topology.DownCrash}
	}
	valid := report(self.ID, self.Incarnation, topology.ProblemDisconnected)
	renamed, restarted := *self, *self
	renamed.Name = "another name"
	restarted.Incarnation++
	for name, tc := range map[string]struct {
		commands []Command
		want     int
	}{
		"a report":            {[]Command{valid}, 1},
		"an updated record":   {[]Command{valid, RegisterNode{Node: renamed}}, 1},
		"an empty report":     {[]Command{valid, ReportProblems{Node: self.ID, Incarnation: self.Incarnation}}, 0},
		"a restart":           {[]Command{valid, RegisterNode{Node: restarted}}, 0},
		"the node is down":    {[]Command{valid, fail(self)}, 0},
		"the peer is down":    {[]Command{valid, fail(peer)}, 0},
		"another incarnation": {[]Command{report(self.ID, self.Incarnation+1, topology.ProblemDisconnected)}, 0},
		"another node":        {[]Command{report("node-3", self.Incarnation, topology.ProblemDisconnected)}, 0},
		"a derived kind":      {[]Command{report(self.ID, self.Incarnation, topology.ProblemUndeclared)}, 0},
	} {
		d := newDraft(sample, sample.Version+1, 0)
		for _, command := range tc.commands {
			command.apply(d)
		}
		if got := d.next.ServiceProblems(); len(got) != tc.want {
			t.Errorf("%s: got %v, want %d problems", name, got, tc.want)
		}
	}
}
