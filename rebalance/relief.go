package rebalance

import (
	"cmp"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/rebalance/placement"
	"github.com/skshohagmiah/clusterkit/rebalance/primaries"
)

// Roles follow each copy
//
// People add a node because the others are overloaded, and only a primary role takes requests from them. One replica in
// three is a primary, so a third of the copies brings all the relief if they are the right ones. While copies remain,
// each plan therefore asks primaries.Early which roles can move now, and which partitions the solver and the scheduler
// should copy first. The exact balancing of primaries.go comes after the last copy, and usually finds nothing to do.

// planRelief returns the roles that can move now, and makes the model prefer the copies that let more roles move.
// The model must have the reservations of the singletons.
func planRelief(in *Input, model *placementModel) []primaries.Move {
	t := in.Topology
	hasData := func(p *topology.Partition) bool { return !t.IsStateless(p) }
	if !slices.ContainsFunc(t.Partitions, hasData) || (t.PrimariesFollowLoad && in.Load == nil) {
		return nil
	}
	b := newPrimaryBalancer(in, model)
	u := primaries.Unfinished{IsCopying: make([]bool, len(t.Partitions))}
	for f := range replicasWithFact(t, factCopy) {
		u.IsCopying[f.Partition] = true // Another primary would have to start the copy again.
	}
	for i, p := range t.Partitions {
		role, holders := &b.problem.Partitions[i], model.problem.Replicas[i]
		if k, ok := model.boundPrimary(p); ok {
			role.Primary, role.Candidates = k, nil
		} else if u.IsCopying[i] = u.IsCopying[i] || hasMove(p); u.IsCopying[i] {
			role.Candidates = b.singletons.candidatesAmong(p, holders)
		}
		if role.Primary < 0 && p.Primary != "" {
			return nil // A draining node hands over as its copies end, and the shares are unknown until then.
		}
		role.Candidates = slices.DeleteFunc(role.Candidates, func(k int32) bool { return !slices.Contains(holders, k) })
	}
	u.Problem, u.Takers = b.problem, b.earlyTakers()
	if t.PrimariesFollowLoad {
		if u.IsMeasured = in.mayRelieve(); u.IsMeasured {
			u.Problem = b.withRates()
		}
		u.Problem = in.restrict(u.Problem, func(int32) bool { return false })
	}
	now, afterCopy := primaries.Early(u)
	if in.Load != nil && in.Settings.BalanceBy == topology.BalanceByLoad {
		b.sortBusiestFirst(afterCopy)
	}
	for _, move := range afterCopy {
		model.problem.Preferred = append(model.problem.Preferred, placement.Copy(move))
	}
	return now
}

// boundPrimary returns the node that has or will get the role of p regardless of balancing: because of the move in
// flight, an operator's pin, or a singleton.
func (m *placementModel) boundPrimary(p *topology.Partition) (k int32, ok bool) {
	switch pinned := p.PinnedPrimary(); {
	case p.Move != nil && p.Move.From == p.Primary:
		k, ok = m.index[p.Move.To]
	case pinned != nil && m.topo.Active(pinned.Node):
		k, ok = m.index[pinned.Node]
	default:
		k, ok = m.singletonHosts[p.Index]
	}
	return k, ok
}

// earlyTakers returns the nodes that may get roles while copies remain.
func (b *primaryBalancer) earlyTakers() (takers []int32) {
	hasEnough, counts := b.hasEnough(), primaries.Loads(b.problem)
	for _, n := range b.nodes {
		// A slow node serves few requests, so only the count keeps it from attracting roles.
		k := b.singletons.model.index[n.ID]
		if n.CanBecomePrimary() && !n.Suspension.InForce() && !hasEnough(k) && counts[k].Ratio < 1 {
			takers = append(takers, k)
		}
	}
	return takers
}

// sortBusiestFirst orders moves by the measured load that their source has after the earlier ones.
func (b *primaryBalancer) sortBusiestFirst(moves []primaries.Move) {
	problem := b.withRates()
	loads, levels := primaries.Loads(problem), make(map[primaries.Move]float64, len(moves))
	for _, move := range moves {
		role := problem.Partitions[move.Partition]
		levels[move] = loads[role.Primary].Total / float64(problem.Weights[role.Primary])
		loads[role.Primary].Total -= role.Load
	}
	slices.SortStableFunc(moves, func(m, n primaries.Move) int { return cmp.Compare(levels[n], levels[m]) })
}

// orderForRelief puts the preferred copies first in s.diffs, and those that relieve a draining primary.
// Others that replace a primary come last.
func (s *scheduler) orderForRelief() {
	preferred, rank := s.model.problem.Preferred, make(map[int]int)
	for i, c := range preferred {
		rank[c.Partition] = i
	}
	for i := range s.diffs {
		d, at := &s.diffs[i], -1
		if r, ok := rank[d.Index]; ok {
			at = slices.Index(d.add, s.model.nodes[preferred[r].To].ID)
		}
		switch {
		case at >= 0:
			d.add[0], d.add[at] = d.add[at], d.add[0]
			d.priority = len(preferred) - rank[d.Index]
		case s.topo.Node(d.Primary).Draining():
			d.priority = 1
		case slices.Contains(d.drop, d.Primary):
			d.priority = -1
		}
	}
	slices.SortFunc(s.diffs, func(a, b replicaDiff) int { return cmp.Or(b.priority-a.priority, a.Index-b.Index) })
}

// mayFindBetterCopy reports whether d should wait for the other copies, because it would take a role to a node that
// has no need for it. After more roles have left its source, the solver usually takes a follower from there instead.
func (s *scheduler) mayFindBetterCopy(d replicaDiff) bool {
	hasOtherWork := s.diffs[0].priority >= 0 && s.allCopies.total > 0
	return d.takesRoleAlong() && d.priority < 0 && hasOtherWork
}

// followCopies returns those of s.earlyMoves that the limit allows. The plan must have no other moves, because
// planRelief has not counted the roles that they take along.
func (s *scheduler) followCopies() (cmds []fsm.Command) {
	if !s.topo.PrimariesFollowLoad && s.in.mayRelieve() && s.isSkewed() {
		return []fsm.Command{fsm.SetFollowLoad{Follow: true}}
	}
	count := min(len(s.earlyMoves), s.roleBudget(topology.ReasonBalance))
	for _, move := range s.earlyMoves[:count] {
		p, to := s.topo.Partitions[move.Partition], s.model.nodes[move.To]
		cmds = append(cmds, primaryMove(p, to.ID, topology.ReasonBalance))
	}
	return cmds
}

// isSkewed reports whether a node would need relief even with its share of the roles, because its partitions are busier
// than the others. A join puts all old nodes above their share, so this weighs each node by the roles that it has.
func (s *scheduler) isSkewed() bool {
	b, roles := newPrimaryBalancer(s.in, s.model), fsm.PrimaryCounts(s.topo)
	b.problem = b.in.restrict(b.problem, func(k int32) bool { return roles[b.nodes[k].ID] == 0 })
	for k, n := range b.nodes {
		b.problem.Weights[k] = max(1, roles[n.ID])
	}
	return len(b.relieve()) > 0
}

// roleBudget returns how many more roles may start to move for the given reason.
func (s *scheduler) roleBudget(reason topology.MoveReason) int {
	inFlight := topology.CountFunc(s.topo.Partitions, func(p *topology.Partition) bool {
		return p.Move != nil && p.Move.RoleOnly && p.Move.Reason == reason
	})
	return max(0, s.in.limits.roleMoves-inFlight)
}
