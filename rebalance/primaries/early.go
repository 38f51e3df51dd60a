package primaries

import (
	"cmp"
	"math"
	"slices"
)

// Unfinished is a [Problem] whose replicas are still being copied.
type Unfinished struct {
	// Problem has the roles. One without any candidate never moves.
	Problem
	// IsCopying marks each partition whose role must wait for a copy. Its candidates include the target of that copy.
	IsCopying []bool
	// Takers lists the nodes that may take roles, in ascending order. Each has a share even before it has a replica.
	Takers []int32
	// IsMeasured is true for measured loads, and false if each load is 1.
	IsMeasured bool
}

// Early returns the moves that are worth making before all replicas are in place: those that are possible now, and
// those whose copies should come next. Both lists start with the busiest node.
//
// Suppose that three nodes have 6, 5 and 5 roles, and that a fourth is going to get 12 replicas. Early asks for two
// partitions of the first node, and one of each other. It moves each role when the copy has ended, so all nodes have 4
// roles after 4 of the 12 copies.
//
// Copies end in any order, and a role that went to whichever node has one might have to move again. So a move takes
// a node above its share only if no node is emptier, and below its share only if no busier one is waiting for a copy.
func Early(u Unfinished) (now, afterCopy []Move) {
	if len(u.Takers) == 0 {
		return nil, nil
	}
	b := earlyBalancer{balancer: newBalancer(u.Problem, u.Takers...), Unfinished: u}
	if u.IsMeasured {
		b.leastGain = b.minGain()
		b.sortByFit()
	} else {
		b.rounding = 0.5
	}
	now = b.shed(func(p int32) (int32, bool) { return b.emptiestCandidate(p), !u.IsCopying[p] })
	b.shed(func(p int32) (int32, bool) { return b.emptiestCandidate(p), true }) // These need no further copy.
	afterCopy = b.shed(func(p int32) (int32, bool) { return b.emptiest, !u.IsCopying[p] })
	return now, afterCopy
}

// earlyBalancer holds the state of one call of Early.
type earlyBalancer struct {
	*balancer
	Unfinished
	leastGain float64 // how far a move must lower the higher level of its two nodes
	emptiest  int32   // the taker that should get the next role
}

// sortByFit puts those partitions of each node first that are closest to its load above its share.
func (b *earlyBalancer) sortByFit() {
	for node, partitions := range b.partitionsOn {
		surplus := b.load[node] - b.meanLevel*b.weight[node]
		slices.SortStableFunc(partitions, func(p, q int32) int {
			return cmp.Compare(math.Abs(b.partitions[p].Load-surplus), math.Abs(b.partitions[q].Load-surplus))
		})
	}
}

// shed offers each role once, always from the busiest node, and applies and returns the moves. takerOf returns the node
// to offer a role to, or -1, and whether the role is free to move.
func (b *earlyBalancer) shed(takerOf func(p int32) (taker int32, isFree bool)) []Move {
	first, unoffered := len(b.moves), slices.Clone(b.partitionsOn)
	isWaiting := make([]bool, len(b.weight)) // by node: it would give a role, but lacks the copy
	waitingLevel := math.Inf(-1)             // of the busiest such node that has offered all its roles
	mayGive := func(node int32) bool { return len(unoffered[node]) > 0 && b.level(node, 0) > b.nextLevel(b.emptiest) }
	for {
		b.emptiest = slices.MinFunc(b.Takers, b.byNextLevel)
		source := b.busiest(mayGive)
		if source < 0 {
			return b.moves[first:len(b.moves):len(b.moves)]
		}
		for hasGiven := false; !hasGiven && len(unoffered[source]) > 0; unoffered[source] = unoffered[source][1:] {
			p := unoffered[source][0]
			if b.hasMoved[p] || len(b.partitions[p].Candidates) == 0 || !b.helps(p, b.emptiest) {
				continue
			}
			taker, isFree := takerOf(p)
			if hasGiven = isFree && taker >= 0 && b.helps(p, taker) && b.isFinal(p, taker, waitingLevel); hasGiven {
				b.apply(Move{Partition: int(p), To: taker})
			} else {
				isWaiting[source] = true
			}
		}
		if len(unoffered[source]) == 0 && isWaiting[source] {
			waitingLevel = max(waitingLevel, b.level(source, 0))
		}
	}
}

// helps reports whether moving the role of p to the taker makes the two nodes more equal.
func (b *earlyBalancer) helps(p, taker int32) bool {
	source, amount := b.partitions[p].Primary, b.partitions[p].Load
	return max(b.level(source, -amount), b.level(taker, amount)) < b.level(source, 0)-b.leastGain
}

// isFinal reports whether no later move would have to make up for moving the role of p to the taker.
func (b *earlyBalancer) isFinal(p, taker int32, waitingLevel float64) bool {
	source, amount := b.partitions[p].Primary, b.partitions[p].Load
	mayGive := (b.load[source]-amount)/b.weight[source] >= b.meanLevel || b.level(source, 0) >= waitingLevel
	mayTake := (b.load[taker]+amount)/b.weight[taker] <= b.meanLevel || b.byNextLevel(taker, b.emptiest) == 0
	return mayGive && mayTake
}

// emptiestCandidate returns the emptiest taker among the candidates of p, or -1.
func (b *earlyBalancer) emptiestCandidate(p int32) int32 {
	best := int32(-1)
	for _, node := range b.partitions[p].Candidates {
		if _, isTaker := slices.BinarySearch(b.Takers, node); isTaker && (best < 0 || b.byNextLevel(node, best) < 0) {
			best = node
		}
	}
	return best
}

// nextLevel returns the level of a node with one more role. A measured role may be as light as 0.
func (b *earlyBalancer) nextLevel(node int32) float64 {
	if b.IsMeasured {
		return b.level(node, 0)
	}
	return b.level(node, 1)
}

func (b *earlyBalancer) byNextLevel(m, n int32) int {
	return cmp.Compare(b.nextLevel(m), b.nextLevel(n))
}
