package topology

import "slices"

// Penalty measures the work that would not get done in a partition if a certain node were its primary. It is 0 for a
// node that can do everything, and lower is better. Only the order of two values has a meaning.
type Penalty int

const (
	// suspended is the penalty of a node whose suspension covers the partition.
	suspended Penalty = 1
	// undeclaredSingleton is the penalty for each singleton that the node does not declare. It outweighs a
	// suspension, because a job that fails may recover, and one that is missing cannot.
	undeclaredSingleton = 2 * suspended
)

// Penalty returns the penalty of n as the primary of p. It does not allocate.
//
// A partition avoids the nodes that are suspended in it; see [Suspension]. The home of a singleton also avoids the
// nodes that do not declare it, because the singleton can run nowhere else. Missing routes, jobs and state machines do
// not count: a canary that adds one would take every partition.
func (t *Topology) Penalty(p *Partition, n *Node) (penalty Penalty) {
	if n.Suspension.Covers(p.Index) {
		penalty = suspended
	}
	for _, s := range t.Singletons {
		if s.Home == p.Index && t.lacks(n, s) {
			penalty += undeclaredSingleton
		}
	}
	return penalty
}

// HasPenalty reports whether a node that may run work has a penalty in any partition.
func (t *Topology) HasPenalty() bool {
	return slices.ContainsFunc(t.Nodes, func(n *Node) bool {
		isMissing := func(s Singleton) bool { return t.lacks(n, s) }
		return n.State == NodeActive && !n.ForwardOnly &&
			(n.Suspension.InForce() || slices.ContainsFunc(t.Singletons, isMissing))
	})
}

// lacks reports whether n does not declare a singleton that another node could run.
func (t *Topology) lacks(n *Node, s Singleton) bool {
	couldRun := func(other *Node) bool {
		return other.State == NodeActive && !other.ForwardOnly && other.Declares(s.Workload())
	}
	return !n.Declares(s.Workload()) && slices.ContainsFunc(t.Nodes, couldRun)
}
