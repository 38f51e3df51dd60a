package placement

import (
	"cmp"
	"slices"
)

// fill gives each partition the places it misses while a node below the top of
// its range fits.
func (s *solver) fill() {
	most := int32(0)
	for p, w := range s.want {
		most = max(most, w-s.count[p])
	}
	for missing := most; missing > 0; missing-- {
		for p := range small(len(s.want)) {
			if s.want[p]-s.count[p] < missing {
				continue
			}
			n := s.number(s.Ideal, p)
			if n < 0 || s.load[n] >= s.quota[n].hi || !s.fits(p, n, -1) {
				n = s.best(p, -1)
			}
			if n >= 0 {
				s.add(p, n)
			}
		}
	}
}

// shed moves places from nodes above their range to the emptiest that fit.
func (s *solver) shed() {
	for n := range small(len(s.load)) {
		for _, primaries := range []bool{false, true} {
			s.each(n, func(p int32) bool {
				if s.load[n] <= s.quota[n].hi {
					return false
				}
				if primaries || s.number(s.Primary, p) != n {
					if to := s.best(p, n); to >= 0 {
						s.move(p, n, to)
					}
				}
				return true
			})
		}
	}
}

// pull moves places to nodes below their range from those that can spare one,
// the relatively fullest first.
func (s *solver) pull() {
	var underloaded, overloaded []int32
	for n := range small(len(s.load)) {
		switch {
		case s.load[n] < s.quota[n].lo:
			underloaded = append(underloaded, n)
		case s.load[n] > s.quota[n].lo:
			overloaded = append(overloaded, n)
		}
	}
	if len(underloaded) == 0 {
		return
	}
	slices.SortFunc(overloaded, func(a, b int32) int {
		x, y := float64(s.load[a])/s.quota[a].share, float64(s.load[b])/s.quota[b].share
		return cmp.Or(cmp.Compare(y, x), cmp.Compare(s.tie(a), s.tie(b)))
	})
	open := s.openZones()
	for _, to := range underloaded {
		for _, from := range overloaded {
			if s.load[to] >= s.quota[to].lo {
				break
			}
			across := s.zone[from] != s.zone[to]
			if across && !open[s.zone[to]] {
				continue
			}
			if s.pullFrom(from, to) && across {
				open[s.zone[from]] = true // there is room where it was
			}
		}
	}
}

// openZones tells in which zones a partition may have one place more.
func (s *solver) openZones() []bool {
	open := make([]bool, len(s.zones))
	for z := range small(len(open)) {
		for p := int32(0); p < small(len(s.want)) && !open[z]; p++ {
			open[z] = s.roomIn(z, p, -1)
		}
	}
	return open
}

// pullFrom moves what one node can spare and the other needs, those that it leads
// last, and reports whether it moved any.
func (s *solver) pullFrom(from, to int32) (moved bool) {
	enough := func() bool { return s.load[from] <= s.quota[from].lo || s.load[to] >= s.quota[to].lo }
	s.leads = s.leads[:0]
	s.each(from, func(p int32) bool {
		switch {
		case enough():
			return false
		case !s.fits(p, to, from):
		case s.number(s.Primary, p) == from:
			s.leads = append(s.leads, p)
		default:
			s.move(p, from, to)
			moved = true
		}
		return true
	})
	for _, p := range s.leads {
		if enough() {
			break
		}
		if s.holds(p, from) { // it may be listed twice
			s.move(p, from, to)
			moved = true
		}
	}
	return moved
}

// overfill gives places that fit on no node within its range to the relatively
// emptiest: a full node is better than a missing replica, or than no primary.
func (s *solver) overfill() {
	for p := range small(len(s.want)) {
		for s.count[p] < s.want[p] {
			best, lowest := int32(-1), 0.0
			for n := range small(len(s.load)) {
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
