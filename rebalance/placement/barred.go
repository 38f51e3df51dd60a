package placement

// bars are the nodes that partitions must not get, by number.
type bars struct {
	of    [][]int32 // by partition
	count []int64   // by node
	// zoneCap is, for each partition, how many of its replicas a zone may hold:
	// more than elsewhere where the bars leave too little room.
	zoneCap []int32
}

// readBarred translates the given bars to node numbers, and lowers what is
// wanted of partitions that are barred from so many nodes that too few are left.
func (s *solver) readBarred() {
	if s.Barred == nil {
		return
	}
	b := &bars{
		of: make([][]int32, len(s.Barred)), count: make([]int64, len(s.Nodes)), zoneCap: make([]int32, len(s.Barred)),
	}
	s.barred = b
	few := Conflict{Kind: TooFewNodes, Got: s.ReplicationFactor}
	crowded := Conflict{Kind: ZonesTooSmall, Want: int(s.zoneCap), Got: int(s.zoneCap)}
	perZone := make([]int32, len(s.zones))
	for p, given := range s.Barred {
		b.zoneCap[p] = s.zoneCap
		if len(given) == 0 {
			continue
		}
		for _, g := range given {
			b.of[p] = append(b.of[p], s.rank[g])
			b.count[s.rank[g]]++
		}
		room := s.roomPerZone(int32(p), perZone)
		if s.want[p] > room {
			if int(room) < few.Got {
				few.Want, few.Got = int(s.want[p]), int(room)
			}
			s.want[p] = room
		}
		for b.zoneCap[p] < s.stride && s.capped(perZone, b.zoneCap[p]) < s.want[p] {
			b.zoneCap[p]++
		}
		crowded.Got = max(crowded.Got, int(b.zoneCap[p]))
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

// bars returns the nodes that must not get p.
func (s *solver) bars(p int32) []int32 {
	if s.barred == nil {
		return nil
	}
	return s.barred.of[p]
}

// barsOf counts the partitions that n must not get.
func (s *solver) barsOf(n int32) int64 {
	if s.barred == nil {
		return 0
	}
	return s.barred.count[n]
}
