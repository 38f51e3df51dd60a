package placement

import "slices"

// applyBarred adjusts the problem for barred nodes. It lowers the replica count of a partition that has
// too few allowed nodes, and raises its zone cap if the allowed nodes are in too few zones.
func (s *solver) applyBarred() {
	s.barredCount = make([]int64, len(s.Nodes))
	if s.Barred == nil {
		return
	}
	s.zoneCaps = slices.Repeat([]int32{s.zoneCap}, len(s.Barred))
	tooFewNodes := Conflict{Kind: TooFewNodes, Got: s.ReplicationFactor}
	zonesTooSmall := Conflict{Kind: ZonesTooSmall, Want: int(s.zoneCap), Got: int(s.zoneCap)}
	perZone := make([]int32, len(s.zones))
	for p, inputNodes := range s.Barred {
		if len(inputNodes) == 0 {
			continue
		}
		for _, inputIdx := range inputNodes {
			s.barredCount[s.rank[inputIdx]]++
		}
		allowed := s.countAllowedNodes(int32(p), perZone)
		if s.want[p] > allowed {
			if int(allowed) < tooFewNodes.Got {
				tooFewNodes.Want = int(s.want[p])
				tooFewNodes.Got = int(allowed)
			}
			s.want[p] = allowed
		}
		s.zoneCaps[p] = s.smallestZoneCap(perZone, s.zoneCap, s.want[p])
		zonesTooSmall.Got = max(zonesTooSmall.Got, int(s.zoneCaps[p]))
	}
	if tooFewNodes.Want > 0 {
		s.conflicts = append(s.conflicts, tooFewNodes)
	}
	if zonesTooSmall.Got > zonesTooSmall.Want {
		s.conflicts = append(s.conflicts, zonesTooSmall)
	}
}

// countAllowedNodes returns the number of nodes that may hold p, and stores the count for each zone in
// perZone.
func (s *solver) countAllowedNodes(p int32, perZone []int32) (total int32) {
	clear(perZone)
	for n := range toInt32(len(s.canReceive)) {
		if s.mayHold(p, n) {
			perZone[s.zone[n]]++
			total++
		}
	}
	return total
}
