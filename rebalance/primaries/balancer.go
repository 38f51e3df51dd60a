package primaries

import (
	"cmp"
	"iter"
	"math"
	"slices"
)

// goal says which chains a balancer looks for.
type goal struct {
	// mayGive reports whether a chain may start at a node.
	mayGive func(node int32) bool
	// ceiling is the highest level that the last node of a chain may reach.
	ceiling float64
	// minGain is how far each move of a chain must lower the highest level among the chain's nodes.
	minGain float64
	// maxChain limits the moves of one chain, and maxMoves those of all.
	maxChain, maxMoves int
	// maxOffers limits the chains that one search continues through the same node.
	maxOffers int
	// maxRoomMoves limits the moves of search.makeRoom, which 0 turns off.
	maxRoomMoves int
}

// balancer holds an assignment while chains of moves change it.
type balancer struct {
	partitions []Partition
	weight     []float64 // by node; 0 for a node that has no role and can take none
	load       []float64 // by node
	// partitionsOn lists the partitions that each node had at the start.
	partitionsOn [][]int32
	// exits caches the results of exitsOf.
	exits    [][]exit
	hasMoved []bool // by partition
	moves    []Move

	roles       int // the partitions that have a primary
	totalWeight float64
	meanLevel   float64
	peakLevel   float64 // the highest level after the moves so far
	// rounding is subtracted from a load before it is divided by the weight.
	rounding float64
}

// exit lists the partitions that one node can give to another, heaviest first.
type exit struct {
	to         int32
	partitions []int32
}

// newBalancer returns a balancer in which the given nodes have a share even if they are no candidates.
func newBalancer(p Problem, futureCandidates ...int32) *balancer {
	nodes := len(p.Weights)
	b := &balancer{
		partitions: p.Partitions, weight: make([]float64, nodes), load: make([]float64, nodes),
		partitionsOn: make([][]int32, nodes), exits: make([][]exit, nodes), hasMoved: make([]bool, len(p.Partitions)),
	}
	totalLoad := 0.0
	for i, partition := range p.Partitions {
		primary := partition.Primary
		if primary < 0 {
			continue
		}
		b.roles++
		totalLoad += partition.Load
		b.load[primary] += partition.Load
		b.partitionsOn[primary] = append(b.partitionsOn[primary], int32(i))
		b.weight[primary] = float64(p.Weights[primary])
		for _, node := range partition.Candidates {
			b.weight[node] = float64(p.Weights[node])
		}
	}
	for _, node := range futureCandidates {
		b.weight[node] = float64(p.Weights[node])
	}
	for _, weight := range b.weight {
		b.totalWeight += weight
	}
	if b.roles > 0 {
		b.meanLevel = totalLoad / b.totalWeight
	}
	return b
}

// nodes yields the nodes that have a role or can take one.
func (b *balancer) nodes() iter.Seq[int32] {
	return func(yield func(int32) bool) {
		for node, weight := range b.weight {
			if weight > 0 && !yield(int32(node)) {
				return
			}
		}
	}
}

// level returns the level that a node would have if its load changed by the given amount.
func (b *balancer) level(node int32, change float64) float64 {
	return (b.load[node] + change - b.rounding) / b.weight[node]
}

// minGain returns the least change of a level that is worth a move.
func (b *balancer) minGain() float64 {
	nodes := 0.0
	for range b.nodes() {
		nodes++
	}
	return b.meanLevel * min(minGainOfNode, minGainOfPartition*nodes/float64(max(b.roles, 1)))
}

// exitsOf returns the moves that start at a node, by target.
func (b *balancer) exitsOf(node int32) []exit {
	if b.exits[node] != nil {
		return b.exits[node]
	}
	heaviestFirst := func(p, q int32) int { return cmp.Compare(b.partitions[q].Load, b.partitions[p].Load) }
	slices.SortStableFunc(b.partitionsOn[node], heaviestFirst)
	exits, position := []exit{}, make(map[int32]int)
	for _, p := range b.partitionsOn[node] {
		for _, to := range b.partitions[p].Candidates {
			if to == node || b.partitions[p].Load == 0 {
				continue
			}
			if _, ok := position[to]; !ok {
				position[to] = len(exits)
				exits = append(exits, exit{to: to})
			}
			exits[position[to]].partitions = append(exits[position[to]].partitions, p)
		}
	}
	b.exits[node] = exits
	return exits
}

// offers yields the partitions of an exit that have not moved, heaviest first. If the rest all have the same load, it
// yields only the first of them, so a search among equal loads takes constant time for each exit.
func (b *balancer) offers(e *exit) iter.Seq[int32] {
	return func(yield func(int32) bool) {
		for len(e.partitions) > 0 && b.hasMoved[e.partitions[0]] {
			e.partitions = e.partitions[1:]
		}
		for _, p := range e.partitions {
			if b.hasMoved[p] {
				continue
			}
			lightest := e.partitions[len(e.partitions)-1]
			if !yield(p) || b.partitions[p].Load == b.partitions[lightest].Load {
				return
			}
		}
	}
}

// pursue applies chains that start at the busiest node that the goal allows, until none is left.
func (b *balancer) pursue(g goal) {
	isStuck := make([]bool, len(b.weight))
	s := &search{balancer: b, goal: g, offered: make([]int, len(b.weight)), isDeadEnd: make([]bool, len(b.weight))}
	for len(b.moves) < g.maxMoves {
		source := b.busiest(func(node int32) bool { return !isStuck[node] && !s.isDeadEnd[node] && g.mayGive(node) })
		if source < 0 {
			return
		}
		chain := s.chainFrom(source)
		if len(chain) == 0 && g.maxRoomMoves > 0 {
			chain = s.makeRoom()
		}
		isStuck[source] = len(chain) == 0
		for _, move := range chain {
			b.apply(move)
		}
	}
}

// busiest returns the node with the highest level among those that match, or -1. It first updates b.peakLevel.
func (b *balancer) busiest(matches func(node int32) bool) int32 {
	b.peakLevel = math.Inf(-1)
	for node := range b.nodes() {
		b.peakLevel = max(b.peakLevel, b.level(node, 0))
	}
	busiest := int32(-1)
	for node := range b.nodes() {
		if (busiest < 0 || b.level(node, 0) > b.level(busiest, 0)) && matches(node) {
			busiest = node
		}
	}
	return busiest
}

func (b *balancer) apply(move Move) {
	p := b.partitions[move.Partition]
	b.load[p.Primary] -= p.Load
	b.load[move.To] += p.Load
	b.hasMoved[move.Partition] = true
	b.moves = append(b.moves, move)
}
