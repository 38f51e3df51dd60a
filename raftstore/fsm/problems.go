package fsm

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// ReportProblems replaces Node.Problems of the registered incarnation, so that the health of every node shows them.
type ReportProblems struct {
	Node        string
	Incarnation uint64
	// Problems must pass topology.ValidateProblems.
	Problems []topology.ServiceProblem `json:",omitempty"`
}

func (c ReportProblems) apply(d *draft) Outcome {
	if err := topology.ValidateProblems(c.Node, c.Problems); err != nil {
		return invalid(err.Error())
	}
	if !d.isActiveIncarnation(c.Node, c.Incarnation) {
		return conflict("the incarnation is not active")
	}
	n := d.next.Node(c.Node)
	if slices.Equal(n.Problems, c.Problems) {
		return unchanged("the node has already reported these problems")
	}
	d.mutableNode(n).Problems = append([]topology.ServiceProblem(nil), c.Problems...) // nil if empty, as in a snapshot
	return changed()
}
