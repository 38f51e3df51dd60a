package primaries

import (
	"math"
	"slices"
)

// Problem describes the nodes and partitions, which it identifies by index.
type Problem struct {
	// Weights has the relative capacity of each node, which is at least 1.
	Weights []int
	// Partitions has the partitions, in any order.
	Partitions []Partition
}

// Partition is one primary role.
type Partition struct {
	// Primary is the node that has the role, or -1 if the partition is offline. An offline partition is ignored.
	Primary int32
	// Candidates lists the nodes that may take the role, without duplicates. It may include Primary. A partition
	// without another candidate stays, and still counts toward the load of its node.
	Candidates []int32
	// Load is the work that goes with the role, in any unit. It is finite and not negative.
	Load float64
}

// Move gives the primary role of a partition to another node. No result has two moves of one partition.
type Move struct {
	// Partition is an index into Problem.Partitions.
	Partition int
	// To is an index into Problem.Weights.
	To int32
}

const (
	// Tolerance is how far a node may be above its share of the load before [Relieve] acts.
	Tolerance = 0.1
	// bottleneckRange is how far a node may be below the busiest one, and still be worth relieving. If one partition
	// gives its node three times its share, that node limits the cluster, and other moves only disturb.
	bottleneckRange = 1 + 3*Tolerance
	// A move must lower the level of a node by minGainOfNode of the mean level, or by minGainOfPartition of the mean
	// partition if that is less. A fixed part of the node would forbid every move of many small partitions.
	minGainOfNode      = 0.03
	minGainOfPartition = 1.0 / 3
	// maxOffers is how many partitions a node is offered, heaviest first, in the search for a second move. It bounds
	// the search, which would otherwise try all pairs of partitions.
	maxOffers = 16
	// maxRoomMoves is the most moves that are worth making to place one partition.
	maxRoomMoves = 4
)

// Even returns moves that make the levels more equal, until no chain does. The loads must be whole numbers. If all are
// 1, and maxMoves does not end the search, each node gets its share of the partitions as far as the candidates allow.
// Shares are rounded as in the Sainte-Laguë method, which favors neither large nor small weights.
//
// A partition moves at most once, so the caller repeats Even after the moves, until it returns none. The result may
// exceed maxMoves by the rest of one chain.
func Even(p Problem, maxMoves int) []Move {
	b := newBalancer(p)
	b.rounding = 0.5
	exact := goal{maxChain: math.MaxInt, maxOffers: 1, maxMoves: maxMoves, mayGive: anyNode, ceiling: math.Inf(1)}
	// To need few moves, start with those from above a share to below one, and with single moves before chains.
	towardShares := exact
	towardShares.mayGive = func(node int32) bool { return b.level(node, b.rounding) > b.meanLevel }
	towardShares.ceiling = b.meanLevel
	direct := towardShares
	direct.maxChain = 1
	for _, g := range []goal{direct, towardShares, exact} {
		b.pursue(g)
	}
	return b.moves
}

// Relieve returns moves that lower the nodes that are more than [Tolerance] above their share of the load, the busiest
// first. It lowers only the nodes for which mayGive returns true. Each move has a minimum gain, so small changes of the
// loads cause none. The result may exceed maxMoves by three.
func Relieve(p Problem, mayGive func(node int32) bool, maxMoves int) []Move {
	b := newBalancer(p)
	isOverloaded := func(node int32) bool {
		level := b.level(node, 0)
		return level > (1+Tolerance)*b.meanLevel && level*bottleneckRange >= b.peakLevel && mayGive(node)
	}
	b.pursue(goal{
		maxChain: 2, maxOffers: maxOffers, maxRoomMoves: maxRoomMoves, maxMoves: maxMoves, minGain: b.minGain(),
		mayGive: isOverloaded, ceiling: math.Inf(1),
	})
	return b.moves
}

// NodeLoad describes the load of one node.
type NodeLoad struct {
	// Total is the load of all its roles, Hottest that of the heaviest, and Fixed that of those that cannot move.
	Total, Hottest, Fixed float64
	// Share is its part of the whole load by weight. Ratio is Total divided by Share, or 0 without any load.
	Share, Ratio float64
	// HasShare is false for a node that has no role and can take none.
	HasShare bool
}

// Loads returns the load of each node.
func Loads(p Problem) []NodeLoad {
	b, loads := newBalancer(p), make([]NodeLoad, len(p.Weights))
	for node := range b.nodes() {
		l := NodeLoad{Total: b.load[node], Share: b.meanLevel * b.weight[node], HasShare: true}
		if l.Share > 0 {
			l.Ratio = l.Total / l.Share
		}
		for _, i := range b.partitionsOn[node] {
			l.Hottest = max(l.Hottest, p.Partitions[i].Load)
			if !slices.ContainsFunc(p.Partitions[i].Candidates, func(other int32) bool { return other != node }) {
				l.Fixed += p.Partitions[i].Load
			}
		}
		loads[node] = l
	}
	return loads
}

func anyNode(int32) bool { return true }
