package placement

import "slices"

// readBarred lowers what is wanted of partitions that are barred from so many nodes that too few
// are left, and lets their zones hold more where the bars leave too little room.
func (s *solver) readBarred() {
	s.bars = make([]int64, len(s.Nodes))
	if s.Barred == nil {
		return
	}
	s.zoneCaps = slices.Repeat([]int32{s.zoneCap}, len(s.Barred))
	few := Conflict{Kind: TooFewNodes, Got: s.ReplicationFactor}
	crowded := Conflict{Kind: ZonesTooSmall, Want: int(s.zoneCap), Got: int(s.zoneCap)}
	perZone := make([]int32, len(s.zones))
	for p, given := range s.Barred {
		if len(given) == 0 {
			continue
		}
		for _, g := range given {
			s.bars[s.rank[g]]++
		}
		room := s.roomPerZone(int32(p), perZone)
		if s.want[p] > room {
			if int(room) < few.Got {
				few.Want, few.Got = int(s.want[p]), int(room)
			}
			s.want[p] = room
		}
		s.zoneCaps[p] = s.leastCap(perZone, s.zoneCap, s.want[p])
		crowded.Got = max(crowded.Got, int(s.zoneCaps[p]))
	}
	if few.Want > 0 {
		s.conflicts = append(s.conflicts, few)
	}
	if crowded.Got > crowded.Want {
		s.conflicts = append(s.conflicts, crowded)
	}
}

// roomPerZone counts the nodes that may hold p, in all and by zone.
func (s *solver) roomPerZone(p int32, perZone []int32) (total int32) {
	clear(perZone)
	for n := range small(len(s.receive)) {
		if s.mayHold(p, n) {
			perZone[s.zone[n]]++
			total++
		}
	}
	return total
}
