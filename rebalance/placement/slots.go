package placement

import (
	"math"
	"slices"
)

// holders returns the nodes that currently have a slot of p. The slice is valid until p changes.
func (s *solver) holders(p int32) []int32 {
	return s.held[p*s.stride:][:s.count[p]]
}

// holdersBefore returns the holders of p before the plan. A slot of p has zero cost on them.
func (s *solver) holdersBefore(p int32) []int32 {
	return s.before[s.beforeOffset[p]:s.beforeOffset[p+1]]
}

func (s *solver) holds(p, n int32) bool { return slices.Contains(s.holders(p), n) }

// heldBefore reports whether n held p before the plan and therefore needs no copy.
func (s *solver) heldBefore(p, n int32) bool { return slices.Contains(s.holdersBefore(p), n) }

// mayHold reports whether n is an allowed node for p. It ignores zones, loads and the other slots of p.
func (s *solver) mayHold(p, n int32) bool {
	if !s.canReceive[n] && !s.heldBefore(p, n) {
		return false
	}
	return s.Barred == nil || !s.isBarred(p, n)
}

// isBarred reports in constant time whether Problem.Barred lists n for p.
func (s *solver) isBarred(p, n int32) bool {
	bits := s.barredBits[p]
	return bits != nil && bits[n/64]&(1<<(n%64)) != 0
}

// isPinned reports whether Problem.Pinned lists n for p. n may be -1, which is never pinned.
func (s *solver) isPinned(p, n int32) bool {
	return s.Pinned != nil && n >= 0 && slices.Contains(s.Pinned[p], s.inputIndex[n])
}

// countInZone counts the slots of p in a zone, excluding the slot on node except.
func (s *solver) countInZone(p, zone, except int32) int32 {
	count := int32(0)
	if !s.isNamedZone(zone) {
		return count
	}
	for _, h := range s.holders(p) {
		if s.zone[h] == zone && h != except {
			count++
		}
	}
	return count
}

// fits reports whether a slot of p may move to n from node from, which is -1 for an unassigned slot. It
// ignores loads.
func (s *solver) fits(p, n, from int32) bool {
	return !s.holds(p, n) && s.mayHold(p, n) && s.zoneHasCapacity(s.zone[n], p, from) && !s.isPinned(p, from)
}

// zoneHasCapacity reports whether the zone can take another slot of p after node from releases its slot.
func (s *solver) zoneHasCapacity(zone, p, from int32) bool {
	limit := s.zoneCapOf(p)
	return limit >= s.stride || s.countInZone(p, zone, from) < limit
}

// add assigns an unassigned slot of p to n.
func (s *solver) add(p, n int32) {
	s.held[p*s.stride+s.count[p]] = n
	s.count[p]++
	s.missing--
	s.partitionsOn[n] = append(s.partitionsOn[n], p)
	s.load[n]++
	s.changed = true
	s.updateSortKey(n)
}

// remove takes the slot of p from n and leaves it unassigned.
func (s *solver) remove(p, n int32) {
	row := s.holders(p)
	row[slices.Index(row, n)] = row[len(row)-1]
	s.count[p]--
	s.missing++
	s.load[n]--
	s.updateSortKey(n)
}

// move reassigns a slot of p from one node to another.
func (s *solver) move(p, from, to int32) {
	row := s.holders(p)
	row[slices.Index(row, from)] = to
	s.partitionsOn[to] = append(s.partitionsOn[to], p)
	s.load[from]--
	s.load[to]++
	s.changed = true
	s.updateSortKey(from)
	s.updateSortKey(to)
}

// forEachPartition calls f for each partition on n until f returns false. The starting offset depends on
// the node and its load, so that the same partitions do not always move first. f may move p off the
// node.
func (s *solver) forEachPartition(n int32, f func(p int32) bool) {
	list := s.partitionsOn[n]
	if len(list) == 0 {
		return
	}
	start := int(s.tieBreak(n) % uint64(len(list))) //#nosec G115 -- less than len(list)
	for i := range list {
		k := start + i
		if k >= len(list) {
			k -= len(list)
		}
		if p := list[k]; s.holds(p, n) && !f(p) {
			return
		}
	}
}

// tieBreak returns a pseudo-random score for n. The score depends on the load, so that the order of the
// nodes varies. With a fixed order, each node would share all its partitions with the same few peers.
func (s *solver) tieBreak(n int32) uint64 { return s.score[n].Score(int(s.load[n])) }

// noSortKey is the sort key of a node that cannot receive another slot.
const noSortKey = math.MaxUint64

// sortKeyRankMask extracts the node's rank from a sort key.
const sortKeyRankMask = 0xffff

// updateSortKey recomputes the sort key of n and repositions n in its zone's order. The node with the
// lowest key receives the next slot. The key has these fields:
//
//	bit  63     set if the node has reached its minimum load
//	bits 32-62  load after one more slot, relative to the node's share, in fixed point
//	bits 16-31  tie-break
//	bits 0-15   the node's rank
func (s *solver) updateSortKey(n int32) {
	key, q := uint64(noSortKey), &s.quota[n]
	if s.load[n] < q.hi && s.canReceive[n] {
		const (
			levelBits  = 31
			levelScale = 1 << 16 // the fixed-point representation of 1
		)
		level := uint64(float64(s.load[n]+1) / q.share * levelScale)
		//#nosec G115 -- a rank is not negative
		key = min(level, 1<<levelBits-1)<<32 | s.tieBreak(n)&0xffff<<16 | uint64(n)
		if s.load[n] >= q.lo {
			key |= 1 << 63
		}
	}
	old := s.sortKey[n]
	s.sortKey[n] = key
	if old == key {
		return
	}
	order := &s.order[s.zone[n]]
	if old != noSortKey {
		i, _ := slices.BinarySearch(*order, old)
		*order = slices.Delete(*order, i, i+1)
	}
	if key != noSortKey {
		i, _ := slices.BinarySearch(*order, key)
		*order = slices.Insert(*order, i, key)
	}
}

// leastLoaded returns the node with the lowest relative load that is below its maximum and can take p
// from node from (-1 for an unassigned slot). It returns -1 if there is none.
func (s *solver) leastLoaded(p, from int32) int32 {
	best, bestKey := int32(-1), uint64(noSortKey)
	for z, order := range s.order {
		if !s.zoneHasCapacity(toInt32(z), p, from) {
			continue
		}
		for _, key := range order {
			if key >= bestKey {
				break
			}
			if n := int32(key & sortKeyRankMask); s.fits(p, n, from) {
				best, bestKey = n, key
				break
			}
		}
	}
	return best
}
