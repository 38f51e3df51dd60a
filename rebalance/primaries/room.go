package primaries

import "slices"

// makeRoom returns the fewest moves in which a node takes one partition of the source, and passes several lighter ones
// on. It returns nil if that does not help either. It continues the last call of chainFrom, which has found no chain.
//
// Suppose that the source has 117 % of its share, in partitions of 17 %. Their replicas are on nodes with 106 %, whose
// own partitions have only 6 % each. No single one of those makes room for a large one, but three do.
func (s *search) makeRoom() (best []Move) {
	for _, first := range s.links[1:] {
		if first.previous > 0 {
			break
		}
		if moves := s.passOn(first); moves != nil && (best == nil || len(moves) < len(best)) {
			best = moves
		}
	}
	return best
}

// passOn follows the first move of a chain with moves of the heaviest partitions of its target, until they pay off.
// It raises no other node above its share. It returns nil if the limit of moves comes first.
func (s *search) passOn(first link) []Move {
	moves := []Move{{Partition: int(first.partition), To: first.to}}
	changes := map[int32]float64{s.source: -first.amount, first.to: first.amount}
	for _, p := range s.partitionsOn[first.to] { // exitsOf has sorted them.
		amount := s.partitions[p].Load
		if len(moves) == s.goal.maxRoomMoves || amount < s.goal.minGain*s.weight[first.to] {
			break
		}
		k := slices.IndexFunc(s.partitions[p].Candidates, func(node int32) bool {
			return node != first.to && node != s.source && s.level(node, changes[node]+amount) <= s.meanLevel
		})
		if k < 0 || s.hasMoved[p] {
			continue
		}
		to := s.partitions[p].Candidates[k]
		moves = append(moves, Move{Partition: int(p), To: to})
		changes[first.to] -= amount
		changes[to] += amount
		peak := max(s.level(s.source, changes[s.source]), s.level(first.to, changes[first.to]))
		if s.paysOff(peak, len(moves)) {
			return moves
		}
	}
	return nil
}

// paysOff reports whether lowering the source to the given level is worth a number of moves. Each must have the minimum
// gain, unless they end the overload together.
func (s *search) paysOff(level float64, moves int) bool {
	gain := s.level(s.source, 0) - level
	endsOverload := level <= (1+Tolerance)*s.meanLevel && gain > s.goal.minGain
	return endsOverload || gain > float64(moves)*s.goal.minGain
}
