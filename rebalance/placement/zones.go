package placement

// zoned reports whether the number z is that of a zone, and not of the nodes
// without one.
func (c *cluster) zoned(z int32) bool { return c.zones[z] != "" }

// leastCap returns the lowest cap per zone, from least on, under which so many nodes in each zone
// have room for the replicas that are wanted.
func (s *solver) leastCap(perZone []int32, least, wanted int32) int32 {
	for ; least < s.stride; least++ {
		room := int32(0)
		for z, n := range perZone {
			if s.zoned(small(z)) {
				n = min(n, least)
			}
			room += n
		}
		if room >= wanted {
			break
		}
	}
	return least
}

// zoneCapOf is how many replicas of p a zone may hold.
func (s *solver) zoneCapOf(p int32) int32 {
	if s.zoneCaps == nil {
		return s.zoneCap
	}
	return s.zoneCaps[p]
}

// zoneLimit is how many replicas a zone may hold.
func (s *solver) zoneLimit(z int32) int64 {
	if !s.zoned(z) {
		return s.total()
	}
	return int64(len(s.want)) * int64(s.zoneCap)
}
