package sim

import (
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// laggingNodes returns the IDs of the nodes that miss the writes of most primaries, or are unfit and still miss any.
func laggingNodes(t *topology.Topology) (ids []string) {
	evictors := t.PrimariesOf(func(r *topology.Replica) bool { return r.Missed && t.Active(r.Node) })
	all := t.PrimariesOf(func(r *topology.Replica) bool { return evictors[r.Node] != nil })
	for _, n := range t.Nodes {
		if count := len(evictors[n.ID]); 2*count > len(all[n.ID]) || (count > 0 && n.Suspension.IsUnfit()) {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// suspensions replaces the leader's rule with one that never waits, so that the engine meets more changes.
func suspensions(t *topology.Topology) (commands []fsm.Command) {
	want := make(map[string]topology.Suspension)
	for _, id := range laggingNodes(t) {
		want[id] = topology.Suspension{Phase: topology.PhaseFailing, Reason: topology.SuspendedLagging}
	}
	for _, n := range t.Nodes {
		if s := want[n.ID]; n.Impairment == topology.ImpairmentNone && n.Suspension.Reason != s.Reason {
			commands = append(commands, fsm.SetSuspension{Node: n.ID, Incarnation: n.Incarnation, Suspension: s})
		}
	}
	return commands
}
