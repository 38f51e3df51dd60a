package topology

import "slices"

// Shortfall measures the work that would not get done in a partition if a certain node were its primary. It is 0 for a
// node that can do everything, and lower is better. Only the order of two values has a meaning.
type Shortfall int

const (
	// suspendedJob is the shortfall for each job or singleton from which the node is suspended.
	suspendedJob Shortfall = 1
	// undeclaredSingleton is the shortfall for each singleton that the node does not declare. It outweighs all
	// suspensions, because a job that fails may recover, and one that is missing cannot.
	undeclaredSingleton = (maxWorkloads + 1) * suspendedJob
)

// Suitability says how well each node suits each partition as its primary. It is immutable. The zero value finds all
// nodes equally suitable.
//
// A partition avoids the nodes on which a job keeps failing; see [Suspension]. The home of a singleton also avoids the
// nodes that do not declare it, because the singleton can run nowhere else. Routes, jobs and state machines do not
// count: a canary that adds one would take every partition.
type Suitability struct {
	// general has the shortfall that a node has in every partition, by node ID. It omits zeros.
	general map[string]Shortfall
	// local has the further shortfalls in single partitions, by index and then by node ID. It omits zeros.
	local map[int]map[string]Shortfall
}

// Suitability rates the nodes of t. If all active nodes run the same program and none is suspended, it only compares
// their declarations, and does not allocate. Its cost never depends on the number of partitions.
func (t *Topology) Suitability() Suitability {
	if t.areActiveNodesAlike() {
		return Suitability{}
	}
	s := Suitability{general: make(map[string]Shortfall), local: make(map[int]map[string]Shortfall)}
	s.addUndeclaredSingletons(t)
	for _, n := range t.Nodes {
		for _, suspension := range n.Suspensions {
			switch {
			case suspension.IsLifted:
			case suspension.AllPartitions:
				s.general[n.ID] += suspendedJob
			default:
				s.addLocal(t.SuspendedPartition(suspension), n, suspendedJob)
			}
		}
	}
	return s
}

// Shortfall returns what n would lack as the primary of p.
func (s Suitability) Shortfall(p *Partition, n *Node) Shortfall {
	return s.general[n.ID] + s.local[p.Index][n.ID]
}

// GeneralShortfall returns the part of its shortfall that n has in every partition.
func (s Suitability) GeneralShortfall(n *Node) Shortfall { return s.general[n.ID] }

// HasLocalShortfall reports whether the shortfall of some node in p exceeds its general one.
func (s Suitability) HasLocalShortfall(p *Partition) bool { return s.local[p.Index] != nil }

// IsUniform reports whether no node has a shortfall in any partition.
func (s Suitability) IsUniform() bool { return len(s.general)+len(s.local) == 0 }

// mayRunWork reports whether n could run the singletons that it declares.
func (n *Node) mayRunWork() bool { return n.State == NodeActive && !n.ForwardOnly }

// areActiveNodesAlike reports whether the nodes that may run work have the same declarations, and none is suspended.
func (t *Topology) areActiveNodesAlike() bool {
	var first *Node
	for _, n := range t.Nodes {
		if !n.mayRunWork() {
			continue
		}
		if first == nil {
			first = n
		}
		if n.IsSuspended() || !slices.Equal(n.Workloads, first.Workloads) {
			return false
		}
	}
	return true
}

// addUndeclaredSingletons rates the nodes for the home of each singleton that some node could run.
func (s Suitability) addUndeclaredSingletons(t *Topology) {
	for _, singleton := range t.Singletons {
		w := singleton.Workload()
		if !slices.ContainsFunc(t.Nodes, func(n *Node) bool { return n.mayRunWork() && n.Declares(w) }) {
			continue
		}
		for _, n := range t.Nodes {
			if !n.ForwardOnly && !n.Declares(w) {
				s.addLocal(t.Partitions[singleton.Home], n, undeclaredSingleton)
			}
		}
	}
}

// addLocal adds to the shortfall of n in p. It does nothing if p is nil.
func (s Suitability) addLocal(p *Partition, n *Node, amount Shortfall) {
	if p == nil {
		return
	}
	if s.local[p.Index] == nil {
		s.local[p.Index] = make(map[string]Shortfall)
	}
	s.local[p.Index][n.ID] += amount
}
