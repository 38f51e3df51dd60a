package placement

import (
	"math"
	"slices"
)

// This file finds augmenting paths, which fix imbalances that no single move can. Suppose that node A
// has one replica too many, that B has its quota, and that C has one too few. C is barred from all of
// A's partitions, so no single move helps. But partition p can move from A to B, if partition q moves
// from B to C. That is a path of two moves.
//
// The cost of a path is the number of changes that it adds. A move costs 1 if its target did not hold
// the partition before the plan, and saves 1 if it undoes such a move.
//
// Costs can be negative, so the search is a queue-based Bellman-Ford search over nodes, with a cost
// bound that grows by iterative deepening. Successive shortest paths never get cheaper, so the search
// accepts the first path that it finds within the bound.

// pathGoal defines the nodes at which an augmenting path may start (isSource) and end (isSink).
type pathGoal struct {
	isSource, isSink func(n int32) bool
	fillMissing      bool // a path may also start at an unassigned slot
}

// overloadGoal selects paths from unassigned slots and nodes above their quota to nodes below their
// maximum.
func (s *solver) overloadGoal() pathGoal {
	return pathGoal{
		isSource:    func(n int32) bool { return s.load[n] > s.quota[n].hi },
		isSink:      func(n int32) bool { return s.load[n] < s.quota[n].hi },
		fillMissing: true,
	}
}

// underloadGoal selects paths from nodes above their minimum to nodes below their minimum.
func (s *solver) underloadGoal() pathGoal {
	return pathGoal{
		isSource: func(n int32) bool { return s.load[n] > s.quota[n].lo },
		isSink:   func(n int32) bool { return s.load[n] < s.quota[n].lo },
	}
}

// reduceImbalance moves nodes that cannot reach their quota as close to it as possible. Every path that
// it applies lowers the sum of load*load/weight over all nodes, so it terminates.
func (s *solver) reduceImbalance() {
	// improves reports whether moving one slot lowers the sum. The target's term grows by
	// (2*load+1)/weight, and the source's term shrinks by (2*load-1)/weight.
	improves := func(from, to int32) bool {
		return (2*int64(s.load[to])+1)*s.weight[from] < (2*int64(s.load[from])-1)*s.weight[to]
	}
	for n := range toInt32(len(s.load)) {
		if s.load[n] > s.quota[n].hi {
			s.augment(pathGoal{
				isSource: func(m int32) bool { return m == n && s.load[n] > s.quota[n].hi },
				isSink:   func(m int32) bool { return improves(n, m) },
			}, anyCost)
		}
		if s.load[n] < s.quota[n].lo {
			s.augment(pathGoal{
				isSource: func(m int32) bool { return improves(m, n) },
				isSink:   func(m int32) bool { return m == n && s.load[n] < s.quota[n].lo },
			}, anyCost)
		}
	}
}

const (
	// anyCost is a cost limit that no path reaches.
	anyCost = math.MaxInt32 / 2
	// unvisited is the cost of a node that the search has not reached.
	unvisited = math.MaxInt32
	// searchWorkPerSlot limits the moves that one call of augment examines, per slot. A typical plan needs
	// fewer than one.
	searchWorkPerSlot = 64
	// maxBannedPartitions limits how many invalid paths one call of augment tolerates.
	maxBannedPartitions = 64
)

// pathSearch is the state of the search for augmenting paths.
type pathSearch struct {
	pathGoal
	bound     int32   // the highest path cost that the search currently accepts
	pruned    bool    // the search skipped a path because of bound
	cost      []int32 // by node: the cost of giving it one more slot, or unvisited
	from      []int32 // by node: its predecessor on the path, or -1 for an unassigned slot
	partition []int32 // by node: the partition that moves to it, or -1 at the start of a path
	queued    []bool
	queue     []int32
	// candidates[c+1] lists, by zone, the nodes whose cost may still be above c. The search removes other
	// nodes lazily.
	candidates [][][]int32
	lastSource int32          // the source of the previous path
	end        int32          // the last node of the path found, or -1
	workLeft   int            // the remaining work budget
	banned     map[int32]bool // partitions that made an earlier path invalid
}

// augment applies paths that cost at most limit, until none is left or the work budget is spent.
func (s *solver) augment(goal pathGoal, limit int32) {
	n := len(s.load)
	search := &pathSearch{
		pathGoal:  goal,
		cost:      make([]int32, n),
		from:      make([]int32, n),
		partition: make([]int32, n),
		queued:    make([]bool, n),
		workLeft:  searchWorkPerSlot * (len(s.held) + n),
		banned:    map[int32]bool{},
	}
	for {
		starts, unassigned := s.pathSources(goal)
		if len(starts)+len(unassigned) == 0 || !s.hasSink(goal) {
			return
		}
		s.findPath(search, starts, unassigned)
		switch {
		case search.workLeft < 0:
			return
		case search.end >= 0:
			applied := s.applyPath(search)
			if !applied && len(search.banned) > maxBannedPartitions {
				return
			}
		case !search.pruned || search.bound >= limit:
			return
		default:
			search.bound++
		}
	}
}

// pathSources returns the nodes at which a path may start, and the partitions that have unassigned
// slots.
func (s *solver) pathSources(goal pathGoal) (nodes, unassigned []int32) {
	for n := range toInt32(len(s.load)) {
		if goal.isSource(n) {
			nodes = append(nodes, n)
		}
	}
	if !goal.fillMissing {
		return nodes, nil
	}
	for p, left := int32(0), s.missing; left > 0; p++ {
		if missing := s.want[p] - s.count[p]; missing > 0 {
			unassigned = append(unassigned, p)
			left -= missing
		}
	}
	return nodes, unassigned
}

func (s *solver) hasSink(goal pathGoal) bool {
	for n := range toInt32(len(s.load)) {
		if goal.isSink(n) {
			return true
		}
	}
	return false
}

// findPath searches for a path within the cost bound. It sets search.end to the last node of the path,
// or to -1.
func (s *solver) findPath(search *pathSearch, starts, unassigned []int32) {
	search.end = -1
	search.pruned = false
	search.queue = search.queue[:0]
	search.candidates = search.candidates[:0]
	for n := range search.cost {
		search.cost[n] = unvisited
		search.queued[n] = false
	}
	// Resume at the previous path's source, because the previous search found no path from the nodes before
	// it.
	i, _ := slices.BinarySearch(starts, search.lastSource)
	for _, n := range slices.Concat(starts[i:], starts[:i]) {
		search.cost[n] = 0
		search.partition[n], search.from[n] = -1, -1
		search.queued[n] = true
		search.queue = append(search.queue, n)
	}
	for _, p := range unassigned {
		s.relaxMoves(search, p, -1, 0)
		if search.end >= 0 || search.workLeft < 0 {
			return
		}
	}
	for i := 0; i < len(search.queue) && search.workLeft >= 0; i++ {
		n := search.queue[i]
		search.queued[n] = false
		for _, p := range s.partitionsOn[n] {
			if s.holds(p, n) {
				s.relaxMoves(search, p, n, search.cost[n])
			}
			if search.end >= 0 || search.workLeft < 0 {
				return
			}
		}
	}
}

// relaxMoves relaxes the edge to every node that could take p from holder. The holder is -1 for an
// unassigned slot, and cost is the cost of the path up to the holder.
func (s *solver) relaxMoves(search *pathSearch, p, holder, cost int32) {
	if search.banned[p] {
		return
	}
	search.workLeft--
	if holder >= 0 && !s.heldBefore(p, holder) {
		cost-- // The move undoes a planned copy.
	}
	for _, n := range s.holdersBefore(p) {
		s.relax(search, p, holder, n, cost)
	}
	cost++ // Any other target needs a new copy.
	if cost > search.bound+1 {
		search.pruned = true
		return
	}
	// The total cost of a path is never negative, but the cost of a prefix can be.
	k := int(max(cost, -1)) + 1
	for len(search.candidates) <= k {
		search.candidates = append(search.candidates, s.receivers())
	}
	for z, nodes := range search.candidates[k] {
		search.workLeft--
		if len(nodes) == 0 || search.end >= 0 || !s.zoneHasCapacity(toInt32(z), p, holder) {
			continue
		}
		search.candidates[k][z] = slices.DeleteFunc(nodes, func(n int32) bool {
			search.workLeft--
			s.relax(search, p, holder, n, cost)
			return search.cost[n] <= cost
		})
	}
}

// relax records the move of p from holder to n, if it is allowed and lowers the cost of n.
func (s *solver) relax(search *pathSearch, p, holder, n, cost int32) {
	if search.end < 0 && cost < search.cost[n] && s.fits(p, n, holder) {
		s.visit(search, p, holder, n, cost)
	}
}

// receivers returns all nodes that may receive replicas, by zone.
func (s *solver) receivers() [][]int32 {
	all := make([][]int32, len(s.zones))
	for n, ok := range s.canReceive {
		if ok {
			all[s.zone[n]] = append(all[s.zone[n]], int32(n))
		}
	}
	return all
}

// visit records a cheaper path to n. It finishes the search if n is a sink within the cost bound.
func (s *solver) visit(search *pathSearch, p, holder, n, cost int32) {
	if cost > search.bound+1 {
		search.pruned = true
		return
	}
	search.cost[n] = cost
	search.from[n] = holder
	search.partition[n] = p
	if search.isSink(n) {
		if cost <= search.bound {
			search.end = n
			return
		}
		search.pruned = true
	}
	if !search.queued[n] {
		search.queued[n] = true
		search.queue = append(search.queue, n)
	}
}

// applyPath applies the moves of the path found, last move first. Two moves of one partition can each be
// valid but conflict with each other. In that case applyPath rolls back, bans the partition from the
// search and returns false.
func (s *solver) applyPath(search *pathSearch) bool {
	type step struct{ p, from, to int32 }
	var applied []step
	for n := search.end; search.partition[n] >= 0 && len(applied) <= len(s.load); n = search.from[n] {
		m := step{search.partition[n], search.from[n], n}
		if !s.fits(m.p, m.to, m.from) || (m.from >= 0 && !s.holds(m.p, m.from)) {
			for i := len(applied) - 1; i >= 0; i-- {
				if undo := applied[i]; undo.from >= 0 {
					s.move(undo.p, undo.to, undo.from)
				} else {
					s.remove(undo.p, undo.to)
				}
			}
			search.banned[m.p] = true
			return false
		}
		if m.from >= 0 {
			s.move(m.p, m.from, m.to)
		} else {
			s.add(m.p, m.to)
		}
		search.lastSource = m.from
		applied = append(applied, m)
		if m.from < 0 {
			break
		}
	}
	return true
}
