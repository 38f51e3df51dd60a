package placement

// newReplicas puts the question which nodes hold what.
func newReplicas(c *cluster) *solver {
	s := newSolver(c)
	s.uneven = ReplicasUneven
	s.receive = make([]bool, len(c.Nodes))
	for i := range s.receive {
		s.receive[i] = !c.node(int32(i)).Cordoned
	}
	s.readHolders()
	s.setWants()
	s.readBarred()
	s.compareWeights()
	s.quotas = s.replicaQuotas
	return s
}

// readHolders translates the given replicas to node numbers.
func (s *solver) readHolders() {
	total := 0
	most := min(s.ReplicationFactor, len(s.Nodes))
	for _, given := range s.Replicas {
		total += len(given)
		most = max(most, len(given))
	}
	s.stride = small(most)
	s.before = make([]int32, 0, total)
	s.held = make([]int32, len(s.Replicas)*most)
	for p, given := range s.Replicas {
		row := s.held[p*most:]
		for i, g := range given {
			n := s.rank[g]
			row[i] = n
			s.load[n]++
			s.before = append(s.before, n)
		}
		s.count[p] = small(len(given))
		s.off[p+1] = small(len(s.before))
	}
}

// setWants decides how many replicas each partition can have and how many of
// them a zone may hold.
func (s *solver) setWants() {
	receivers := 0
	perZone := make([]int32, len(s.zones))
	for n, ok := range s.receive {
		if ok {
			receivers++
			perZone[s.zone[n]]++
		}
	}
	rf := s.ReplicationFactor
	if receivers < rf {
		// Every receiver holds every partition, a cordoned node what it held:
		// there is nothing for a zone cap to choose.
		s.zoneCap = s.stride
		least := rf
		for p := range s.want {
			n := receivers
			for _, h := range s.holdersBefore(int32(p)) {
				if !s.receive[h] {
					n++
				}
			}
			s.want[p] = small(min(n, rf))
			least = min(least, n)
		}
		if least < rf {
			s.conflicts = append(s.conflicts, Conflict{Kind: TooFewNodes, Want: rf, Got: least})
		}
		return
	}
	for p := range s.want {
		s.want[p] = small(rf)
	}
	used := int32(0)
	for z, n := range perZone {
		if n > 0 && s.zoned(small(z)) {
			used++
		}
	}
	if used == 0 {
		s.zoneCap = s.stride
		return
	}
	ideal := (small(rf) + used - 1) / used
	if s.zoneCap = s.leastCap(perZone, ideal, small(rf)); s.zoneCap > ideal {
		s.conflicts = append(s.conflicts, Conflict{Kind: ZonesTooSmall, Want: int(ideal), Got: int(s.zoneCap)})
	}
}

// replicaQuotas turns weights into ranges of replicas per node. A cordoned node can
// keep what it holds at most.
func (s *solver) replicaQuotas() []quota {
	claims := make([]claim, len(s.Nodes))
	for n := range claims {
		claims[n] = claim{weight: s.weight[n], limit: int64(len(s.want)) - s.bars[n], zone: s.zone[n]}
		if !s.receive[n] {
			claims[n].limit = int64(s.load[n])
		}
	}
	limits := make([]int64, len(s.zones))
	for z := range limits {
		limits[z] = s.zoneLimit(small(z))
	}
	return quotas(s.total(), claims, limits)
}

// total is the number of places there should be.
func (s *solver) total() int64 {
	total := int64(0)
	for _, w := range s.want {
		total += int64(w)
	}
	return total
}

// compareWeights reports what the weights ask for and the rules do not allow.
func (s *solver) compareWeights() {
	var weight int64
	zoneWeight := make([]int64, len(s.zones))
	for n, w := range s.weight {
		weight += w
		zoneWeight[s.zone[n]] += w
	}
	total, partitions := s.total(), int64(len(s.want))
	for z, w := range zoneWeight {
		limit := s.zoneLimit(small(z))
		if asked := ceilDiv(total*w, weight); asked > limit {
			s.conflicts = append(s.conflicts,
				Conflict{Kind: ZoneOutweighed, Zone: s.zones[z], Want: int(asked), Got: int(limit)})
		}
	}
	for n, w := range s.weight {
		if asked := ceilDiv(total*w, weight); asked > partitions {
			s.conflicts = append(s.conflicts,
				Conflict{Kind: NodeOutweighed, Node: s.node(int32(n)).Key, Want: int(asked), Got: int(partitions)})
		}
	}
}

func ceilDiv(a, b int64) int64 { return (a + b - 1) / b }

// replicas translates the result to the given node indexes.
func (s *solver) replicas() Placement {
	out := Placement{Replicas: make([][]int32, len(s.want)), Conflicts: s.conflicts}
	flat := make([]int32, 0, s.total())
	for p := range small(len(s.want)) {
		start := len(flat)
		for _, n := range s.holdersBefore(p) {
			if s.holds(p, n) {
				flat = append(flat, s.given[n])
			}
		}
		for _, n := range s.holders(p) {
			if !s.heldBefore(p, n) {
				flat = append(flat, s.given[n])
				out.Copies++
			}
		}
		out.Replicas[p] = flat[start:len(flat):len(flat)]
	}
	return out
}
