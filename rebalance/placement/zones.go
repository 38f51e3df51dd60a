package placement

// isNamedZone reports whether z is a real zone rather than the group of nodes without a zone.
func (c *cluster) isNamedZone(z int32) bool { return c.zones[z] != "" }

// smallestZoneCap returns the smallest zone cap, starting at zoneCap, that allows the wanted number of
// replicas. perZone holds the number of available nodes in each zone.
func (s *solver) smallestZoneCap(perZone []int32, zoneCap, wanted int32) int32 {
	for ; zoneCap < s.stride; zoneCap++ {
		capacity := int32(0)
		for z, n := range perZone {
			if s.isNamedZone(toInt32(z)) {
				n = min(n, zoneCap)
			}
			capacity += n
		}
		if capacity >= wanted {
			break
		}
	}
	return zoneCap
}

// zoneCapOf returns how many replicas of p one zone may hold.
func (s *solver) zoneCapOf(p int32) int32 {
	if s.zoneCaps == nil {
		return s.zoneCap
	}
	return s.zoneCaps[p]
}

// zoneLimit returns how many replicas the zone may hold over all partitions.
func (s *solver) zoneLimit(z int32) int64 {
	if !s.isNamedZone(z) {
		return s.totalSlots()
	}
	return int64(len(s.want)) * int64(s.zoneCap)
}
