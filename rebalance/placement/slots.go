package placement

import (
	"math"
	"slices"
)

// holders returns who has a place of p now; valid until the next change of p.
func (s *solver) holders(p int32) []int32 {
	return s.held[p*s.stride:][:s.count[p]]
}

// holdersBefore returns where a place of p costs nothing.
func (s *solver) holdersBefore(p int32) []int32 {
	return s.before[s.off[p]:s.off[p+1]]
}

func (s *solver) holds(p, n int32) bool { return slices.Contains(s.holders(p), n) }

// heldBefore reports whether n had p before the plan, so that it need not copy.
func (s *solver) heldBefore(p, n int32) bool { return slices.Contains(s.holdersBefore(p), n) }

// mayHold reports whether n may have p, as far as zones and other places go.
func (s *solver) mayHold(p, n int32) bool {
	if s.may != nil {
		return slices.Contains(s.may[p], n)
	}
	return (s.receive[n] || s.heldBefore(p, n)) && (s.Barred == nil || !slices.Contains(s.Barred[p], s.given[n]))
}

// inZone counts the places of p in a zone, without the one on node except.
func (s *solver) inZone(p, zone, except int32) int32 {
	count := int32(0)
	if !s.zoned(zone) {
		return count
	}
	for _, h := range s.holders(p) {
		if s.zone[h] == zone && h != except {
			count++
		}
	}
	return count
}

// fits reports whether n may have p once from (or nobody, if -1) does not. It
// does not look at loads.
func (s *solver) fits(p, n, from int32) bool {
	return !s.holds(p, n) && s.mayHold(p, n) && s.roomIn(s.zone[n], p, from)
}

// roomIn reports whether a zone may have a place of p more once from does not.
func (s *solver) roomIn(zone, p, from int32) bool {
	limit := s.zoneCapOf(p)
	return limit >= s.stride || s.inZone(p, zone, from) < limit
}

func (s *solver) add(p, n int32) {
	s.held[p*s.stride+s.count[p]] = n
	s.count[p]++
	s.missing--
	s.at[n] = append(s.at[n], p)
	s.load[n]++
	s.changed = true
	s.rekey(n)
}

func (s *solver) remove(p, n int32) {
	row := s.holders(p)
	row[slices.Index(row, n)] = row[len(row)-1]
	s.count[p]--
	s.missing++
	s.load[n]--
	s.rekey(n)
}

func (s *solver) move(p, from, to int32) {
	row := s.holders(p)
	row[slices.Index(row, from)] = to
	s.at[to] = append(s.at[to], p)
	s.load[from]--
	s.load[to]++
	s.changed = true
	s.rekey(from)
	s.rekey(to)
}

// each calls f for the partitions that n has until f returns false. It starts
// at a place that depends on the node and its load, so that the same partitions
// are not always the first to go. f may move p away.
func (s *solver) each(n int32, f func(p int32) bool) {
	list := s.at[n]
	if len(list) == 0 {
		return
	}
	start := int(s.tie(n) % uint64(len(list))) //#nosec G115 -- less than len(list)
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

// tie breaks ties between nodes at their present loads. The load takes part so
// that nodes do not follow each other in the same order every time, which would
// give each node the same few companions in all its partitions.
func (s *solver) tie(n int32) uint64 { return s.score[n].Score(int(s.load[n])) }

// absent is the key of a node that is not in the order.
const absent = math.MaxUint64

// rekey puts n where its load belongs in the order. From the top bit down: not
// below its range, the load relative to its share, a tie break, the number.
func (s *solver) rekey(n int32) {
	key, q := uint64(absent), &s.quota[n]
	if s.load[n] < q.hi && (s.may != nil || s.receive[n]) {
		const levelBits = 31
		level := uint64(float64(s.load[n]+1) / q.share * (1 << 16))
		//#nosec G115 -- a node has a number from 0
		key = min(level, 1<<levelBits-1)<<32 | s.tie(n)&0xffff<<16 | uint64(n)
		if s.load[n] >= q.lo {
			key |= 1 << 63
		}
	}
	old := s.key[n]
	s.key[n] = key
	if s.may != nil || old == key {
		return // few nodes are asked for: see best
	}
	order := &s.order[s.zone[n]]
	if old != absent {
		i, _ := slices.BinarySearch(*order, old)
		*order = slices.Delete(*order, i, i+1)
	}
	if key != absent {
		i, _ := slices.BinarySearch(*order, key)
		*order = slices.Insert(*order, i, key)
	}
}

// best returns the relatively emptiest node, below the top of its range, on
// which p fits in place of from (or nobody, if -1). It returns -1 if there is
// none.
func (s *solver) best(p, from int32) int32 {
	best, least := int32(-1), uint64(absent)
	if s.may != nil {
		for _, n := range s.may[p] {
			if s.key[n] < least && s.fits(p, n, from) {
				best, least = n, s.key[n]
			}
		}
		return best
	}
	for z, order := range s.order {
		if !s.roomIn(small(z), p, from) {
			continue
		}
		for _, key := range order {
			if key >= least {
				break
			}
			if n := int32(key & 0xffff); s.fits(p, n, from) {
				best, least = n, key
				break
			}
		}
	}
	return best
}
