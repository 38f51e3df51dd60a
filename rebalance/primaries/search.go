package primaries

import (
	"cmp"
	"math"
	"slices"
)

// search finds the shortest chain that lowers a node. It is breadth-first, and ends at the first length that has a
// chain, because every move interrupts the jobs and streams of a partition.
type search struct {
	*balancer
	goal goal
	// isDeadEnd marks the nodes from which a search of unlimited length has found no chain. Later chains start at
	// lower levels, so they need not look there again.
	isDeadEnd []bool

	// The fields below belong to one call of chainFrom.
	source  int32
	limit   float64 // every node that the chain changes must end below this level
	links   []link  // the unfinished chains; links[0] is the empty one
	offered []int   // by node: the links that end there
	best    link
	hasBest bool
}

// link is the last move of a chain.
type link struct {
	previous  int // an index into search.links
	partition int32
	to        int32
	amount    float64 // the load of the partition
	// given is the load that the source has given away in the first move.
	given float64
	// raised is the highest level of the nodes between the source and to that gain load, or minus infinity.
	raised float64
	// distance and takerLevel rate a finished chain; see finish.
	distance, takerLevel float64
}

// chainFrom returns the best of the shortest chains that start at source, or nil.
func (s *search) chainFrom(source int32) []Move {
	s.source, s.limit, s.hasBest = source, s.level(source, 0), false
	s.links = append(s.links[:0], link{to: source, raised: math.Inf(-1)})
	clear(s.offered)
	// The best chain usually goes to the least busy node. Once it is known, the search skips most others.
	byLevel := func(a, b exit) int { return cmp.Compare(s.level(a.to, 0), s.level(b.to, 0)) }
	slices.SortStableFunc(s.exitsOf(source), byLevel)
	for length, first := 1, 0; length <= s.goal.maxChain && first < len(s.links); length++ {
		s.limit -= s.goal.minGain
		for end := len(s.links); first < end; first++ {
			s.extend(first, length < s.goal.maxChain)
		}
		if s.hasBest {
			return s.movesOf(s.best)
		}
	}
	if s.goal.maxChain == math.MaxInt {
		for _, l := range s.links {
			s.isDeadEnd[l.to] = true
		}
	}
	return nil
}

// extend tries each move by which the last node of a chain can pass load on.
func (s *search) extend(index int, mayContinue bool) {
	exits := s.exitsOf(s.links[index].to)
	for i := range exits {
		if e := &exits[i]; !s.isDeadEnd[e.to] && !s.passesThrough(index, e.to) {
			s.extendThrough(index, e, mayContinue && e.to != s.source)
		}
	}
}

// extendThrough tries the partitions of one exit. They get lighter, so it stops at the first that is too light.
func (s *search) extendThrough(index int, e *exit, mayContinue bool) {
	last, level := s.links[index], s.level(e.to, 0)
	mayFinish := e.to == s.source || (level < s.limit && level <= s.goal.ceiling)
	for p := range s.offers(e) {
		amount := s.partitions[p].Load
		next := link{previous: index, partition: p, to: e.to, amount: amount, raised: last.raised}
		next.given = cmp.Or(last.given, amount)
		if amount < last.amount {
			next.raised = max(next.raised, s.level(last.to, last.amount-amount))
		}
		peak := max(next.raised, s.level(s.source, -next.given))
		if peak >= s.limit || (s.hasBest && peak-s.meanLevel > s.best.distance) {
			return
		}
		if mayContinue && s.offered[e.to] < s.goal.maxOffers {
			s.offered[e.to]++
			s.links = append(s.links, next)
		} else if !mayFinish {
			return
		}
		s.finish(next)
	}
}

// passesThrough reports whether a move of a chain goes to the node.
func (s *search) passesThrough(index int, node int32) bool {
	for ; index > 0; index = s.links[index].previous {
		if s.links[index].to == node {
			return true
		}
	}
	return false
}

// finish considers ending a chain with the move l. A chain that ends at its source exchanges partitions.
//
// The best chain leaves the source closest to its share, without raising another node further above its own. Among
// equals, it ends at the least busy node.
func (s *search) finish(l link) {
	sourceLevel := s.level(s.source, -l.given)
	l.takerLevel = s.level(l.to, l.amount)
	if l.to == s.source {
		sourceLevel = s.level(s.source, l.amount-l.given)
		l.takerLevel = sourceLevel
	}
	if l.takerLevel >= s.limit || l.takerLevel > s.goal.ceiling {
		return
	}
	l.distance = max(math.Abs(sourceLevel-s.meanLevel), max(l.raised, l.takerLevel)-s.meanLevel)
	order := cmp.Or(cmp.Compare(l.distance, s.best.distance), cmp.Compare(l.takerLevel, s.best.takerLevel))
	if !s.hasBest || order < 0 {
		s.best, s.hasBest = l, true
	}
}

// movesOf returns the moves of the chain that ends with l, starting at the source.
func (s *search) movesOf(l link) []Move {
	moves := []Move{{Partition: int(l.partition), To: l.to}}
	for l.previous > 0 {
		l = s.links[l.previous]
		moves = append(moves, Move{Partition: int(l.partition), To: l.to})
	}
	slices.Reverse(moves)
	return moves
}
