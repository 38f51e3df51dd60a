package fsm

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// SetSuspension begins or ends the suspension of a process from a job. It replaces the node's earlier suspension from
// the same job. Only the leader proposes it.
type SetSuspension struct {
	Node        string
	Incarnation uint64
	Suspension  topology.Suspension
}

func (c SetSuspension) apply(d *draft) Outcome {
	if !d.isActiveIncarnation(c.Node, c.Incarnation) {
		return conflict(reasonInactiveIncarnation)
	}
	n := d.next.Node(c.Node)
	if slices.Contains(n.Suspensions, c.Suspension) {
		return unchanged("the node already has this suspension")
	}
	isReplaced := func(s topology.Suspension) bool { return s.Workload == c.Suspension.Workload }
	suspensions := append(slices.DeleteFunc(slices.Clone(n.Suspensions), isReplaced), c.Suspension)
	if err := topology.ValidateSuspensions(suspensions); err != nil {
		return invalid(err.Error())
	}
	d.mutableNode(n).Suspensions = suspensions
	return changed()
}
