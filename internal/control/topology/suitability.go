package topology

import "slices"

// Shortfall measures the work that would not get done in a partition if a certain node were its primary. It is 0 for a
// node that can do everything, and lower is better. Only the order of two values has a meaning.
type Shortfall int

const (
	// suspendedJob is the shortfall for each job or singleton from which the node is suspended.
	suspendedJob Shortfall = 1
	// undeclaredWork is the shortfall for each piece of work that the node does not declare. It outweighs all
	// suspensions, because a job that fails may recover, and one that is missing cannot.
	undeclaredWork = (maxWorkloads + 1) * suspendedJob
)

// Suitability says how well each node suits each partition as its primary. It is immutable. The zero value finds all
// nodes equally suitable.
//
// A partition should run every route, job and state machine that some active node declares, and the singletons whose
// home it is. Suppose that the workers declare a route and a job, and the web pods only the route. The workers then
// have no shortfall, and each web pod lacks one piece of work in every partition. A worker that is suspended from the
// job ranks between the two; see [Suspension].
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
	s.addUndeclaredWorkloads(t)
	s.addUndeclaredMachines(t)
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

// mayRunWork reports whether the declarations of n say what the partitions should run. A node that only forwards
// declares routes in order to forward them.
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
		if n.IsSuspended() || !slices.Equal(n.Workloads, first.Workloads) || !slices.Equal(n.Tables, first.Tables) {
			return false
		}
	}
	return true
}

func (s Suitability) addUndeclaredWorkloads(t *Topology) {
	declarers := make(map[Workload][]bool) // by position in t.Nodes
	for i, n := range t.Nodes {
		for _, w := range n.Workloads {
			if declarers[w] == nil {
				declarers[w] = make([]bool, len(t.Nodes))
			}
			declarers[w][i] = true
		}
	}
	for w, declares := range declarers { // The order does not affect the sums.
		for _, n := range t.nodesLacking(func(i int) bool { return declares[i] }) {
			if w.Kind != WorkloadSingleton {
				s.general[n.ID] += undeclaredWork
				continue
			}
			for _, home := range t.PartitionsOf(w) {
				s.addLocal(home, n, undeclaredWork)
			}
		}
	}
}

func (s Suitability) addUndeclaredMachines(t *Topology) {
	for _, table := range t.Tables {
		if !table.Options.StateMachine {
			continue
		}
		for _, n := range t.nodesLacking(func(i int) bool { return slices.Contains(t.Nodes[i].Tables, table.Name) }) {
			s.general[n.ID] += undeclaredWork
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

// nodesLacking returns the nodes that do not declare a piece of work, or nil if no node that may run it does.
// The argument of declares is a position in t.Nodes.
func (t *Topology) nodesLacking(declares func(i int) bool) []*Node {
	var lacking []*Node
	isWanted := false
	for i, n := range t.Nodes {
		if !declares(i) {
			lacking = append(lacking, n)
		} else if n.mayRunWork() {
			isWanted = true
		}
	}
	if !isWanted {
		return nil
	}
	return lacking
}
