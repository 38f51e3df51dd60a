package placement

import (
	"math"
	"slices"
)

// newPrimarySolver returns a solver that chooses primaries. Each partition has one slot, which must go
// to one of its replicas.
func newPrimarySolver(c *cluster) *solver {
	s := newSolver(c)
	s.unevenKind = PrimariesUneven
	s.calculateQuotas = s.primaryQuotas
	s.stride = 1
	s.zoneCap = s.stride
	s.held = make([]int32, len(c.Replicas))
	s.allowed = make([][]int32, len(c.Replicas))
	for p, inputNodes := range c.Replicas {
		s.readCandidates(toInt32(p), inputNodes)
	}
	return s
}

// readCandidates records the current primary of p and the nodes that may become its primary.
func (s *solver) readCandidates(p int32, inputNodes []int32) {
	primary := s.rankForPartition(s.Primary, p)
	// A primary on a node marked NoPrimary is better than none.
	noOtherCandidate := !slices.ContainsFunc(inputNodes, func(inputIdx int32) bool {
		return !s.Nodes[inputIdx].NoPrimary
	})
	for _, inputIdx := range inputNodes {
		n := s.rank[inputIdx]
		if n == primary {
			s.held[p] = n
			s.count[p] = 1
			s.load[n]++
			s.before = append(s.before, n)
		}
		if n == primary || noOtherCandidate || !s.Nodes[inputIdx].NoPrimary {
			s.allowed[p] = append(s.allowed[p], n)
		}
	}
	if len(s.allowed[p]) > 0 {
		s.want[p] = 1
	}
	if s.count[p] == 0 { // Without a current primary, every candidate has zero cost.
		s.before = append(s.before, s.allowed[p]...)
		s.hasFreeMoves = true
	}
	s.beforeOffset[p+1] = toInt32(len(s.before))
}

// primaryQuotas returns the primary quota of each node. A NoPrimary node can only keep its current roles
// and take those that have no other candidate.
func (s *solver) primaryQuotas() []quota {
	claims := make([]claim, len(s.Nodes))
	for n := range claims {
		claims[n].weight = s.weight[n]
	}
	for p, candidates := range s.allowed {
		noOtherCandidate := !slices.ContainsFunc(candidates, func(n int32) bool { return !s.node(n).NoPrimary })
		for _, n := range candidates {
			if noOtherCandidate || !s.node(n).NoPrimary || s.holds(toInt32(p), n) {
				claims[n].limit++
			}
		}
	}
	// Zones do not constrain primaries, so all claims share one zone whose limit is never reached.
	const noZoneLimit = math.MaxInt64 / 2
	return computeQuotas(s.totalSlots(), claims, []int64{noZoneLimit})
}

// primaryResult converts the slots to a Placement, with nodes as indexes into Problem.Nodes.
func (s *solver) primaryResult() Placement {
	out := Placement{Primary: make([]int32, len(s.want)), Conflicts: s.conflicts}
	for p := range out.Primary {
		out.Primary[p] = -1
		if s.count[p] > 0 {
			out.Primary[p] = s.inputIndex[s.held[p]]
		}
		if s.Primary != nil && s.Primary[p] >= 0 && s.Primary[p] != out.Primary[p] {
			out.PrimaryMoves++
		}
	}
	return out
}
