package placement

import (
	"slices"
)

// readHolders initializes the slots from Problem.Replicas.
func (s *solver) readHolders() {
	total := 0
	maxReplicas := min(s.ReplicationFactor, len(s.Nodes))
	for _, inputNodes := range s.Replicas {
		total += len(inputNodes)
		maxReplicas = max(maxReplicas, len(inputNodes))
	}
	s.stride = toInt32(maxReplicas)
	s.before = make([]int32, 0, total)
	s.held = make([]int32, len(s.Replicas)*maxReplicas)
	for p, inputNodes := range s.Replicas {
		row := s.held[p*maxReplicas:]
		for i, inputIdx := range inputNodes {
			n := s.rank[inputIdx]
			row[i] = n
			s.load[n]++
			s.before = append(s.before, n)
		}
		s.count[p] = toInt32(len(inputNodes))
		s.beforeOffset[p+1] = toInt32(len(s.before))
	}
}

// setReplicaCounts computes how many replicas each partition can have, and how many of them one zone may
// hold.
func (s *solver) setReplicaCounts() {
	receivers := 0
	perZone := make([]int32, len(s.zones))
	for n, ok := range s.canReceive {
		if ok {
			receivers++
			perZone[s.zone[n]]++
		}
	}
	rf := s.ReplicationFactor
	if receivers < rf {
		// Every receiver must hold every partition, and cordoned nodes keep their replicas. That leaves no
		// choice, so disable the zone cap.
		s.zoneCap = s.stride
		minReplicas := rf
		for p := range s.want {
			n := receivers
			for _, h := range s.holdersBefore(int32(p)) {
				if !s.canReceive[h] {
					n++
				}
			}
			s.want[p] = toInt32(min(n, rf))
			minReplicas = min(minReplicas, n)
		}
		if minReplicas < rf {
			s.conflicts = append(s.conflicts, Conflict{Kind: TooFewNodes, Want: rf, Got: minReplicas})
		}
		return
	}
	for p := range s.want {
		s.want[p] = toInt32(rf)
	}
	usedZones := int32(0)
	for z, n := range perZone {
		if n > 0 && s.isNamedZone(toInt32(z)) {
			usedZones++
		}
	}
	if usedZones == 0 {
		s.zoneCap = s.stride
		return
	}
	evenCap := (toInt32(rf) + usedZones - 1) / usedZones
	s.zoneCap = s.smallestZoneCap(perZone, evenCap, toInt32(rf))
	if s.zoneCap > evenCap {
		s.conflicts = append(s.conflicts, Conflict{Kind: ZonesTooSmall, Want: int(evenCap), Got: int(s.zoneCap)})
	}
}

// currentQuotas returns the quota of each node. A cordoned node's quota is at most its current
// load.
func (s *solver) currentQuotas() []quota {
	claims := make([]claim, len(s.Nodes))
	for n := range claims {
		claims[n] = claim{weight: s.weight[n], limit: int64(len(s.want)) - s.barredCount[n], zone: s.zone[n]}
		if !s.canReceive[n] {
			claims[n].limit = int64(s.load[n])
		}
	}
	limits := make([]int64, len(s.zones))
	for z := range limits {
		limits[z] = s.zoneLimit(toInt32(z))
	}
	return computeQuotas(s.totalSlots(), claims, limits)
}

// totalSlots returns the number of slots to assign.
func (s *solver) totalSlots() int64 {
	total := int64(0)
	for _, w := range s.want {
		total += int64(w)
	}
	return total
}

// reportWeightConflicts records a conflict for each zone or node whose weight calls for more replicas
// than it can hold.
func (s *solver) reportWeightConflicts() {
	var weight int64
	zoneWeight := make([]int64, len(s.zones))
	for n, w := range s.weight {
		weight += w
		zoneWeight[s.zone[n]] += w
	}
	total, partitions := s.totalSlots(), int64(len(s.want))
	for z, w := range zoneWeight {
		limit := s.zoneLimit(toInt32(z))
		if share := ceilDiv(total*w, weight); share > limit {
			s.conflicts = append(s.conflicts,
				Conflict{Kind: ZoneOutweighed, Zone: s.zones[z], Want: int(share), Got: int(limit)})
		}
	}
	for n, w := range s.weight {
		if share := ceilDiv(total*w, weight); share > partitions {
			s.conflicts = append(s.conflicts,
				Conflict{Kind: NodeOutweighed, Node: s.node(int32(n)).Key, Want: int(share), Got: int(partitions)})
		}
	}
}

// reportPinConflicts records a conflict for each zone in which the pins of some partition exceed the zone cap.
func (s *solver) reportPinConflicts() {
	worst := make([]Conflict, len(s.zones))
	for p, inputNodes := range s.Pinned {
		limit := int(s.zoneCapOf(toInt32(p)))
		if len(inputNodes) <= limit {
			continue
		}
		perZone := make([]int, len(s.zones))
		for _, inputIdx := range inputNodes {
			z := s.zone[s.rank[inputIdx]]
			perZone[z]++
			if s.isNamedZone(z) && perZone[z] > max(limit, worst[z].Got) {
				worst[z] = Conflict{Kind: PinsShareZone, Zone: s.zones[z], Want: limit, Got: perZone[z]}
			}
		}
	}
	s.conflicts = append(s.conflicts, slices.DeleteFunc(worst, func(c Conflict) bool { return c.Got == 0 })...)
}

func ceilDiv(a, b int64) int64 { return (a + b - 1) / b }

// result converts the slots to a Placement, with nodes as indexes into Problem.Nodes.
func (s *solver) result() Placement {
	out := Placement{Replicas: make([][]int32, len(s.want)), Conflicts: s.conflicts}
	flat := make([]int32, 0, s.totalSlots())
	for p := range toInt32(len(s.want)) {
		start := len(flat)
		for _, n := range s.holdersBefore(p) {
			if s.holds(p, n) {
				flat = append(flat, s.inputIndex[n])
			}
		}
		for _, n := range s.holders(p) {
			if !s.heldBefore(p, n) {
				flat = append(flat, s.inputIndex[n])
				out.Copies++
			}
		}
		out.Replicas[p] = flat[start:len(flat):len(flat)]
	}
	return out
}

// applyBarred adjusts the problem for barred nodes. It lowers the replica count of a partition that has
// too few allowed nodes, and raises its zone cap if the allowed nodes are in too few zones.
func (s *solver) applyBarred() {
	s.barredCount = make([]int64, len(s.Nodes))
	if s.Barred == nil {
		return
	}
	s.zoneCaps = slices.Repeat([]int32{s.zoneCap}, len(s.Barred))
	s.barredBits = make([][]uint64, len(s.Barred))
	tooFewNodes := Conflict{Kind: TooFewNodes, Got: s.ReplicationFactor}
	zonesTooSmall := Conflict{Kind: ZonesTooSmall, Want: int(s.zoneCap), Got: int(s.zoneCap)}
	perZone := make([]int32, len(s.zones))
	receiversPerZone := make([]int32, len(s.zones))
	for n, ok := range s.canReceive {
		if ok {
			receiversPerZone[s.zone[n]]++
		}
	}
	for p, inputNodes := range s.Barred {
		if len(inputNodes) == 0 {
			continue
		}
		s.barredBits[p] = make([]uint64, len(s.Nodes)/64+1)
		for _, inputIdx := range inputNodes {
			n := s.rank[inputIdx]
			s.barredCount[n]++
			s.barredBits[p][n/64] |= 1 << (n % 64)
		}
		copy(perZone, receiversPerZone)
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

// countAllowedNodes returns the number of nodes that may hold p. The caller fills perZone with the number of nodes
// that are not cordoned, and countAllowedNodes corrects these counts for p.
func (s *solver) countAllowedNodes(p int32, perZone []int32) (total int32) {
	for _, inputIdx := range s.Barred[p] {
		if n := s.rank[inputIdx]; s.canReceive[n] {
			perZone[s.zone[n]]--
		}
	}
	for _, n := range s.holdersBefore(p) {
		if !s.canReceive[n] {
			perZone[s.zone[n]]++
		}
	}
	for _, count := range perZone {
		total += count
	}
	return total
}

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
