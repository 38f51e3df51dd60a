package rebalance

import (
	"cmp"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/rebalance/primaries"
)

// singletonSpread gives the nodes equal numbers of singletons, by moving the primary roles of their home partitions.
//
// Suppose that node-1 runs "billing" and "mailer", and node-2 runs none. There are three steps:
//
//  1. If node-2 has a replica of neither home, and no chain of role moves reaches it, reserveReplicas makes the solver
//     give it one. The solver evens out the replicas with other partitions.
//  2. plan moves the primary role of that home to node-2.
//  3. Balancing by count or load comes last. preserve lets it move a home only if the spread stays as even.
//
// Step 2 makes the spread more even, and step 3 never makes it less so. The steps therefore cannot undo each other.
// Weights play no part: a singleton is one piece of work, however large its node is.
type singletonSpread struct {
	in    *Input
	model *placementModel
	// running has the singletons that the primary of each partition declares, by partition index.
	running map[int][]topology.Workload
	// homes has the partitions in running. The last one to have changed comes first, and the search tries it first. So
	// after a failover, the singleton that has just started moves on, and not the one that it has joined.
	homes []*topology.Partition
}

func newSingletonSpread(in *Input, model *placementModel) *singletonSpread {
	t := in.Topology
	s := &singletonSpread{in: in, model: model, running: make(map[int][]topology.Workload)}
	for _, singleton := range t.Singletons {
		p := t.Partitions[singleton.Home]
		if model.problem.Primary[p.Index] < 0 || !t.Node(p.Primary).Declares(singleton.Workload()) {
			continue
		}
		if s.running[p.Index] == nil {
			s.homes = append(s.homes, p)
		}
		s.running[p.Index] = append(s.running[p.Index], singleton.Workload())
	}
	slices.SortStableFunc(s.homes, func(a, b *topology.Partition) int { return cmp.Compare(b.Version, a.Version) })
	return s
}

// problem returns an element for each of s.homes, whose load is the number of its singletons.
func (s *singletonSpread) problem() primaries.Problem {
	problem := primaries.Problem{Weights: slices.Repeat([]int{1}, len(s.model.nodes))}
	for _, p := range s.homes {
		problem.Partitions = append(problem.Partitions, primaries.Partition{
			Primary: s.model.problem.Primary[p.Index], Candidates: s.candidates(p),
			Load: float64(len(s.running[p.Index])),
		})
	}
	return problem
}

// candidates returns the nodes that may take the primary role of p, and would run its singletons.
func (s *singletonSpread) candidates(p *topology.Partition) []int32 {
	candidates := primaryCandidates(s.in, s.model, p)
	for _, w := range s.running[p.Index] {
		candidates = slices.DeleteFunc(candidates, func(k int32) bool { return !s.model.nodes[k].Declares(w) })
	}
	return candidates
}

// candidatesAmong returns the candidates that p would have once the given nodes have caught up with it.
func (s *singletonSpread) candidatesAmong(p *topology.Partition, nodes []int32) []int32 {
	future := *p
	future.Replicas = make([]topology.Replica, len(nodes))
	for i, k := range nodes {
		r := topology.Replica{Node: s.model.nodes[k].ID}
		if current := p.Replica(r.Node); current != nil {
			r = *current
		}
		r.State = topology.ReplicaInSync
		future.Replicas[i] = r
	}
	return s.candidates(&future)
}

// plan returns the role moves that make the spread more even. No copy or move may be in flight.
func (s *singletonSpread) plan() []fsm.Command {
	var cmds []fsm.Command
	for _, move := range primaries.Even(s.problem(), s.in.limits.roleMoves) {
		cmds = append(cmds, primaryMove(s.homes[move.Partition], s.model.nodes[move.To].ID, topology.ReasonSingleton))
	}
	return cmds
}

// reserveReplicas finds the node that should run the singletons of each home, and pins a replica there in the model.
// It uses the replicas that exist as far as they go, and only then asks for copies.
func (s *singletonSpread) reserveReplicas() {
	if len(s.homes) == 1 {
		s.model.singletonHosts[s.homes[0].Index] = s.model.problem.Primary[s.homes[0].Index]
	}
	if len(s.homes) < 2 {
		return
	}
	holders, problem := s.model.problem.Replicas, s.problem()
	for i, p := range s.homes {
		problem.Partitions[i].Candidates = s.candidatesAmong(p, holders[p.Index])
		if m := p.Move; m != nil && m.From == p.Primary { // The model treats each move as complete.
			if k, ok := s.model.index[m.To]; ok {
				problem.Partitions[i].Primary = k
			}
		}
	}
	evenOut(problem)
	if slices.Max(singletonCounts(problem)) > 1 {
		s.addCopyTargets(problem)
		evenOut(problem)
	}
	for i, p := range s.homes {
		home := problem.Partitions[i]
		s.model.singletonHosts[p.Index] = home.Primary
		if slices.Contains(holders[p.Index], home.Primary) || slices.Contains(home.Candidates, home.Primary) {
			s.reserve(p, home.Primary)
		}
	}
}

// addCopyTargets extends the candidates of each home by the nodes that could copy it. No data is copied while a node is
// away or unwell, as in a rolling restart, because its return would make the copy unnecessary.
func (s *singletonSpread) addCopyTargets(problem primaries.Problem) {
	solver := &s.model.problem
	awaitsNode := slices.ContainsFunc(s.model.nodes, func(n *topology.Node) bool {
		return !n.CanStayPrimary() || n.Suspension.Fitness() < topology.Fit
	})
	for i, p := range s.homes {
		if p.Move != nil || !s.canPin(p) || (awaitsNode && !s.in.Topology.IsStateless(p)) {
			continue
		}
		nodes := slices.Clone(solver.Replicas[p.Index])
		for _, n := range s.model.nodes {
			k := s.model.index[n.ID]
			isBarred := solver.Barred != nil && slices.Contains(solver.Barred[p.Index], k)
			if p.Replica(n.ID) == nil && !solver.Nodes[k].Cordoned && !isBarred && !slices.Contains(nodes, k) {
				nodes = append(nodes, k)
			}
		}
		problem.Partitions[i].Candidates = s.candidatesAmong(p, nodes)
	}
}

// canPin reports whether the model has a replica of p that is not pinned yet.
func (s *singletonSpread) canPin(p *topology.Partition) bool {
	solver := &s.model.problem
	return solver.Pinned == nil || len(solver.Pinned[p.Index]) < solver.ReplicationFactor
}

// reserve makes the solver keep a replica of p on node k. If k has none, it takes the place of a replica that is down,
// or else of the one that the solver finds surplus.
func (s *singletonSpread) reserve(p *topology.Partition, k int32) {
	solver := &s.model.problem
	if solver.Pinned == nil {
		solver.Pinned = make([][]int32, len(solver.Replicas))
	}
	holders, pinned := solver.Replicas[p.Index], solver.Pinned[p.Index]
	if slices.Contains(pinned, k) || !s.canPin(p) {
		return
	}
	if !slices.Contains(holders, k) {
		down := slices.IndexFunc(holders, func(holder int32) bool {
			return s.model.nodes[holder].State != topology.NodeActive && !slices.Contains(pinned, holder)
		})
		if down >= 0 {
			holders = slices.Delete(holders, down, down+1)
		}
		solver.Replicas[p.Index] = append(holders, k)
	}
	solver.Pinned[p.Index] = append(slices.Clip(pinned), k)
}

// preserve returns the moves that balance finds for a problem with all partitions. While they would make the spread
// less even, it forbids the harmful ones and calls balance again. It does not modify the problem.
func (s *singletonSpread) preserve(
	problem primaries.Problem, balance func(primaries.Problem) []primaries.Move,
) []primaries.Move {
	for { // Each round removes a candidate of a home.
		moves := balance(problem)
		harmful := s.harmfulMoves(moves)
		if len(harmful) == 0 {
			return moves
		}
		problem.Partitions = slices.Clone(problem.Partitions)
		for _, move := range harmful {
			p := &problem.Partitions[move.Partition]
			p.Candidates = slices.DeleteFunc(slices.Clone(p.Candidates), func(k int32) bool { return k == move.To })
		}
	}
}

// harmfulMoves returns nil if the spread is as even after all the moves, as it is if two homes exchange their nodes.
// Otherwise it returns the moves that would leave their target with more singletons than their source had.
func (s *singletonSpread) harmfulMoves(moves []primaries.Move) (harmful []primaries.Move) {
	primaryOf := s.model.problem.Primary
	before := make([]int, len(s.model.nodes))
	for _, p := range s.homes {
		before[primaryOf[p.Index]] += len(s.running[p.Index])
	}
	afterAll, afterHarmless := slices.Clone(before), slices.Clone(before)
	for _, move := range moves {
		count, from := len(s.running[move.Partition]), primaryOf[move.Partition]
		afterAll[from] -= count
		afterAll[move.To] += count
		if count > 0 && afterHarmless[move.To]+count > afterHarmless[from] {
			harmful = append(harmful, move)
			continue
		}
		afterHarmless[from] -= count
		afterHarmless[move.To] += count
	}
	if slices.Compare(highestFirst(afterAll), highestFirst(before)) <= 0 {
		return nil
	}
	return harmful
}

// highestFirst sorts counts in descending order, and returns them.
func highestFirst(counts []int) []int {
	slices.Sort(counts)
	slices.Reverse(counts)
	return counts
}

// singletonCounts returns the load of each node in a result of singletonSpread.problem.
func singletonCounts(problem primaries.Problem) []float64 {
	counts := make([]float64, len(problem.Weights))
	for _, p := range problem.Partitions {
		counts[p.Primary] += p.Load
	}
	return counts
}
