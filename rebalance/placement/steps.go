package placement

import (
	"cmp"
	"slices"
)

// fill assigns missing slots to nodes below their maximum, starting with the partitions that miss the
// most.
func (s *solver) fill() {
	maxMissing := int32(0)
	for p, w := range s.want {
		maxMissing = max(maxMissing, w-s.count[p])
	}
	for missing := maxMissing; missing > 0; missing-- {
		for p := range toInt32(len(s.want)) {
			if s.want[p]-s.count[p] < missing {
				continue
			}
			n := s.rankForPartition(s.Ideal, p)
			if n < 0 || s.load[n] >= s.quota[n].hi || !s.fits(p, n, -1) {
				n = s.leastLoaded(p, -1)
			}
			if n >= 0 {
				s.add(p, n)
			}
		}
	}
}

// copyPreferred makes each copy of Problem.Preferred whose target is below the given bound of its quota. It uses a
// missing slot, or else that of the holder furthest above the bound, and the primary's last.
func (s *solver) copyPreferred(bound func(quota) int32) {
	excess := func(n int32) int32 { return s.load[n] - bound(s.quota[n]) }
	for _, c := range s.Preferred {
		p, from, to := toInt32(c.Partition), int32(-1), s.rank[c.To]
		primary := s.rankForPartition(s.Primary, p)
		for _, n := range s.holders(p) {
			isBetter := from < 0 || from == primary || (n != primary && excess(n) > excess(from))
			if isBetter && excess(n) > 0 && s.fits(p, to, n) {
				from = n
			}
		}
		switch {
		case excess(to) >= 0:
		case s.count[p] < s.want[p] && s.fits(p, to, -1):
			s.add(p, to)
		case from >= 0 && !s.hasFreeMoves: // Keeping a trimmed replica may be cheaper.
			s.move(p, from, to)
		}
	}
}

// shed moves slots from nodes above their maximum to the least loaded nodes that fit. It moves primaries
// last.
func (s *solver) shed() {
	for n := range toInt32(len(s.load)) {
		for _, includePrimaries := range []bool{false, true} {
			s.forEachPartition(n, func(p int32) bool {
				if s.load[n] <= s.quota[n].hi {
					return false
				}
				if includePrimaries || s.rankForPartition(s.Primary, p) != n {
					if to := s.leastLoaded(p, n); to >= 0 {
						s.move(p, n, to)
					}
				}
				return true
			})
		}
	}
}

// pull moves slots to nodes below their minimum. It takes them from nodes above their minimum, highest
// relative load first.
func (s *solver) pull() {
	var underloaded, donors []int32
	for n := range toInt32(len(s.load)) {
		switch {
		case s.load[n] < s.quota[n].lo:
			underloaded = append(underloaded, n)
		case s.load[n] > s.quota[n].lo:
			donors = append(donors, n)
		}
	}
	if len(underloaded) == 0 {
		return
	}
	slices.SortFunc(donors, func(a, b int32) int {
		x, y := float64(s.load[a])/s.quota[a].share, float64(s.load[b])/s.quota[b].share
		return cmp.Or(cmp.Compare(y, x), cmp.Compare(s.tieBreak(a), s.tieBreak(b)))
	})
	open := s.openZones()
	for _, to := range underloaded {
		for _, from := range donors {
			if s.load[to] >= s.quota[to].lo {
				break
			}
			crossZone := s.zone[from] != s.zone[to]
			if crossZone && !open[s.zone[to]] {
				continue
			}
			moved := s.pullFrom(from, to)
			if moved && crossZone {
				open[s.zone[from]] = true // The move freed capacity in the source zone.
			}
		}
	}
}

// openZones reports, for each zone, whether it can take another slot of any partition.
func (s *solver) openZones() []bool {
	open := make([]bool, len(s.zones))
	for z := range toInt32(len(open)) {
		for p := int32(0); p < toInt32(len(s.want)) && !open[z]; p++ {
			open[z] = s.zoneHasCapacity(z, p, -1)
		}
	}
	return open
}

// pullFrom moves slots between two nodes until one of them reaches its minimum. It moves primaries last,
// and reports whether it moved anything.
func (s *solver) pullFrom(from, to int32) (moved bool) {
	reachedMinimum := func() bool { return s.load[from] <= s.quota[from].lo || s.load[to] >= s.quota[to].lo }
	s.deferredPrimaries = s.deferredPrimaries[:0]
	s.forEachPartition(from, func(p int32) bool {
		switch {
		case reachedMinimum():
			return false
		case !s.fits(p, to, from):
		case s.rankForPartition(s.Primary, p) == from:
			s.deferredPrimaries = append(s.deferredPrimaries, p)
		default:
			s.move(p, from, to)
			moved = true
		}
		return true
	})
	for _, p := range s.deferredPrimaries {
		if reachedMinimum() {
			break
		}
		if s.holds(p, from) { // partitionsOn may list p twice.
			s.move(p, from, to)
			moved = true
		}
	}
	return moved
}

// overfill assigns the remaining slots to the least loaded nodes, ignoring quotas. An overloaded node is
// better than a missing replica.
func (s *solver) overfill() {
	for p := range toInt32(len(s.want)) {
		for s.count[p] < s.want[p] {
			best, lowest := int32(-1), 0.0
			for n := range toInt32(len(s.load)) {
				if !s.fits(p, n, -1) {
					continue
				}
				if level := float64(s.load[n]+1) / float64(s.weight[n]); best < 0 || level < lowest {
					best, lowest = n, level
				}
			}
			if best < 0 {
				break
			}
			s.add(p, best)
		}
	}
}
