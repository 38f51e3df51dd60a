package placement

// newReplicaSolver returns a solver that assigns replicas to nodes.
func newReplicaSolver(c *cluster) *solver {
	s := newSolver(c)
	s.unevenKind = ReplicasUneven
	s.canReceive = make([]bool, len(c.Nodes))
	for i := range s.canReceive {
		s.canReceive[i] = !c.node(int32(i)).Cordoned
	}
	s.readHolders()
	s.setReplicaCounts()
	s.applyBarred()
	s.reportWeightConflicts()
	s.calculateQuotas = s.replicaQuotas
	return s
}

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

// replicaQuotas returns the replica quota of each node. A cordoned node's quota is at most its current
// load.
func (s *solver) replicaQuotas() []quota {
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

func ceilDiv(a, b int64) int64 { return (a + b - 1) / b }

// replicaResult converts the slots to a Placement, with nodes as indexes into Problem.Nodes.
func (s *solver) replicaResult() Placement {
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
