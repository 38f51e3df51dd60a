package placement

import (
	"math"
	"slices"
)

// newRoles puts the question who leads: each partition has one place, on one of its
// replicas.
func newRoles(c *cluster) *solver {
	s := newSolver(c)
	s.uneven = PrimariesUneven
	s.quotas = s.roleQuotas
	s.stride = 1
	s.zoneCap = s.stride
	s.held = make([]int32, len(c.Replicas))
	s.may = make([][]int32, len(c.Replicas))
	for p, given := range c.Replicas {
		s.readCandidates(small(p), given)
	}
	return s
}

// readCandidates notes who may lead p, and who leads it.
func (s *solver) readCandidates(p int32, given []int32) {
	leader := s.number(s.Primary, p)
	// A primary on a node marked NoPrimary is better than none.
	desperate := !slices.ContainsFunc(given, func(g int32) bool { return !s.Nodes[g].NoPrimary })
	for _, g := range given {
		n := s.rank[g]
		if n == leader {
			s.held[p], s.count[p] = n, 1
			s.load[n]++
			s.before = append(s.before, n)
		}
		if n == leader || desperate || !s.Nodes[g].NoPrimary {
			s.may[p] = append(s.may[p], n)
		}
	}
	if len(s.may[p]) > 0 {
		s.want[p] = 1
	}
	if s.count[p] == 0 { // whoever leads it first changes nothing
		s.before = append(s.before, s.may[p]...)
		s.free = true
	}
	s.off[p+1] = small(len(s.before))
}

// roleQuotas turns weights into ranges of primaries per node. A node marked
// NoPrimary can keep what it leads at most.
func (s *solver) roleQuotas() []quota {
	claims := make([]claim, len(s.Nodes))
	for n := range claims {
		claims[n].weight = s.weight[n]
	}
	for p, candidates := range s.may {
		desperate := !slices.ContainsFunc(candidates, func(n int32) bool { return !s.node(n).NoPrimary })
		for _, n := range candidates {
			if desperate || !s.node(n).NoPrimary || s.holds(small(p), n) {
				claims[n].limit++
			}
		}
	}
	return quotas(s.total(), claims, []int64{math.MaxInt64 / 2})
}

// primaries translates the result to the given node indexes.
func (s *solver) primaries() Placement {
	out := Placement{Primary: make([]int32, len(s.want)), Conflicts: s.conflicts}
	for p := range out.Primary {
		out.Primary[p] = -1
		if s.count[p] > 0 {
			out.Primary[p] = s.given[s.held[p]]
		}
		if s.Primary != nil && s.Primary[p] >= 0 && s.Primary[p] != out.Primary[p] {
			out.PrimaryMoves++
		}
	}
	return out
}
