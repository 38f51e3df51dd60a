package topology

import (
	"fmt"
	"slices"
)

// Warnings describes what the cluster cannot do because too many nodes are ForwardOnly or NonVoter, each with its fix.
// It returns nil if neither option holds the cluster back.
//
// Suppose that five of seven nodes are NonVoter. Seven nodes could survive the loss of a voter, but two voters cannot,
// so that is a warning. A cluster of two nodes gets none, and neither does one whose MaxVoters is 1.
func (t *Topology) Warnings() (warnings []string) {
	if t.OnlyForwards() {
		warnings = append(warnings,
			"every running node has ForwardOnly, so no node can take partitions: start a node without that option")
	}
	mayVote := countFunc(t.Nodes, func(n *Node) bool { return !n.NonVoter })
	isResiliencePossible := min(len(t.Nodes), t.EffectiveSettings().MaxVoters) >= minResilientNodes
	switch {
	case mayVote == 0 && len(t.Nodes) > 0:
		warnings = append(warnings, "every node has NonVoter, so one votes anyway and its loss stops the cluster: "+
			"start nodes without that option")
	case mayVote < minResilientNodes && isResiliencePossible:
		warnings = append(warnings, fmt.Sprintf("only %d of %d nodes may vote, so the loss of one voter stops the "+
			"cluster: run %d nodes without NonVoter, or accept that with MaxVoters 1",
			mayVote, len(t.Nodes), minResilientNodes))
	}
	return warnings
}

// OnlyForwards reports whether some nodes are active, and all of those are ForwardOnly.
func (t *Topology) OnlyForwards() bool {
	return slices.ContainsFunc(t.Nodes, func(n *Node) bool { return n.State == NodeActive }) &&
		!slices.ContainsFunc(t.Nodes, func(n *Node) bool { return n.State == NodeActive && !n.ForwardOnly })
}
