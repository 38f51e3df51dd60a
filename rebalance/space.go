package rebalance

import (
	"cmp"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Disk watermarks
//
// The planner never looks at free space, which lags behind its own moves. It compares each node's capacity with the
// sizes of the partitions that are assigned to it. A move changes neither number, and both are in the topology. A new
// leader therefore decides as the old one did, and a slow deletion causes no further moves.
//
//   - A node gets a replica only if it then stays within its low watermark. If no node can take a missing replica
//     that way, the high watermark applies.
//   - A node above its high watermark gives up its largest replicas, until the rest is within that watermark.
//   - A node whose disk has been full for HealAfter also gives up the replicas that are out of sync.
//
// No move takes its target above the high watermark, so no move makes another node give up a replica. A replica
// leaves only through an ordinary move, so it stays if no other node has room.

func diskFullFact(n *topology.Node) fact { return fact{Kind: factDiskFull, Incarnation: n.Process()} }

// placementWatermark returns the watermark that a new replica of p must not exceed.
func (m *placementModel) placementWatermark(t *topology.Topology, p *topology.Partition) topology.Watermark {
	if t.LacksReplica(p) && !m.fitsAnywhere(t, p) {
		return topology.WatermarkHigh
	}
	return topology.WatermarkLow
}

// fitsAnywhere reports whether any node can take a new replica of p within its low watermark.
func (m *placementModel) fitsAnywhere(t *topology.Topology, p *topology.Partition) bool {
	return slices.ContainsFunc(m.nodes, func(n *topology.Node) bool {
		return n.Eligible() && p.Replica(n.ID) == nil && t.SizeOf(p) <= m.usage.Room(n, topology.WatermarkLow)
	})
}

// barNodesWithoutRoom prevents the solver from placing a partition on a node that lacks room for it. The solver may
// still choose more partitions for a node than fit together. The scheduler starts those that fit, and the next plan
// bars the others.
func (m *placementModel) barNodesWithoutRoom(t *topology.Topology) {
	leastRoom := topology.MaxCapacityBytes
	for _, n := range m.nodes {
		leastRoom = min(leastRoom, m.usage.Room(n, topology.WatermarkLow))
	}
	for _, p := range t.Partitions {
		if t.SizeOf(p) <= leastRoom {
			continue
		}
		if len(p.Replicas) == 0 && !m.fitsAnywhere(t, p) {
			continue // The partition is empty, and would otherwise stay offline.
		}
		watermark := m.placementWatermark(t, p)
		for _, n := range m.nodes {
			if p.Replica(n.ID) == nil && t.SizeOf(p) > m.usage.Room(n, watermark) {
				m.bar(p, m.index[n.ID])
			}
		}
	}
}

// hasRoom reports whether n can take a replica of p, in addition to the copies that have started.
func (s *scheduler) hasRoom(n *topology.Node, p *topology.Partition) bool {
	return s.topo.SizeOf(p) <= s.model.usage.Room(n, s.model.placementWatermark(s.topo, p))
}

// relieveDisks moves replicas off the nodes that are short of space. It reports whether any such move remains to be
// started. It returns after the first node that needs commands, so that no partition gets two moves.
func (s *scheduler) relieveDisks(out *Output) (pending bool) {
	healAfter := s.in.Settings.HealAfter
	for _, n := range s.model.nodes {
		if n.State != topology.NodeActive {
			continue
		}
		staysFull := n.Impairment == topology.ImpairmentDiskFull && healAfter >= 0 &&
			s.in.hasHeldFor(diskFullFact(n), healAfter, out)
		if !staysFull && s.model.usage.Room(n, topology.WatermarkHigh) >= 0 {
			continue
		}
		if s.relieveNode(n, staysFull) {
			pending = true
		}
		if len(s.cmds) > 0 {
			return true
		}
	}
	return pending
}

// relieveNode evicts the largest replicas of n until the others are within its high watermark. If staysFull is set, it
// also evicts those that are out of sync. It reports whether it found a replica that can leave.
func (s *scheduler) relieveNode(n *topology.Node, staysFull bool) (found bool) {
	var staying []*topology.Partition
	var stayingBytes int64
	for _, p := range s.topo.Partitions {
		isLeaving := p.Move != nil && !p.Move.RoleOnly && p.Move.From == n.ID
		if p.Replica(n.ID) != nil && !isLeaving {
			staying = append(staying, p)
			stayingBytes += s.topo.SizeOf(p)
		}
	}
	slices.SortStableFunc(staying, func(a, b *topology.Partition) int {
		return cmp.Compare(s.topo.SizeOf(b), s.topo.SizeOf(a))
	})
	for _, p := range staying {
		watermark := topology.WatermarkHigh
		if p.Move != nil && p.Move.To == n.ID && !p.Move.RoleOnly && p.InSync() < s.topo.Config.ReplicationFactor {
			watermark = topology.WatermarkFull // This copy may have started just below the high watermark.
		}
		freesNeededSpace := stayingBytes > watermark.Limit(n) && s.topo.SizeOf(p) > 0
		isStuck := staysFull && p.Replica(n.ID).State != topology.ReplicaInSync
		if !freesNeededSpace && !isStuck {
			continue
		}
		if canLeave := s.evict(p, n); canLeave {
			stayingBytes -= s.topo.SizeOf(p)
			found = true
		}
	}
	return found
}

// evict starts to remove the replica of p from a node. It also returns true if the removal only has to wait for the
// copy limits, or for the last stages of a move. Smaller replicas then do not leave in its place.
func (s *scheduler) evict(p *topology.Partition, from *topology.Node) (canLeave bool) {
	diff := replicaDiff{Partition: p, live: s.topo.ActiveInSync(p)}
	othersInSync := diff.live
	if p.Replica(from.ID).State == topology.ReplicaInSync {
		othersInSync--
	}
	switch {
	case p.Primary == "":
		return false
	case p.Move != nil && p.Move.Stage == topology.StagePrepare && p.Move.To == from.ID:
		s.cmds = append(s.cmds, fsm.MoveAbort{Partition: p.Index, Session: p.Move.Session})
		return true
	case p.Move != nil:
		return p.Move.Stage != topology.StagePrepare
	case othersInSync >= s.topo.Config.ReplicationFactor:
		before := len(s.cmds)
		s.dropSurplus(diff, []string{from.ID}, topology.ReasonDisk)
		return len(s.cmds) > before
	}
	diff.add = s.evictionTargets(p, from)
	s.startCopy(s.recentCopies, diff, from.ID, topology.ReasonDisk)
	return len(diff.add) > 0
}

// evictionTargets returns the nodes that can replace from as a replica of p, those with the most room first.
// An in-sync replica never moves to a zone that has more of the other replicas. One that is out of sync does so if it
// has no other target, because a replica in the wrong zone is better than none.
func (s *scheduler) evictionTargets(p *topology.Partition, from *topology.Node) []string {
	othersByZone := make(map[string]int)
	for _, r := range p.Replicas {
		if zone := s.topo.Node(r.Node).Zone; zone != "" && r.Node != from.ID {
			othersByZone[zone]++
		}
	}
	watermark := s.model.placementWatermark(s.topo, p)
	room := func(id string) int64 { return s.model.usage.Room(s.topo.Node(id), watermark) }
	var targets, inCrowdedZones []string
	for _, n := range s.model.nodes {
		switch {
		case !n.Eligible() || p.Replica(n.ID) != nil || room(n.ID) < s.topo.SizeOf(p):
		case othersByZone[n.Zone] > othersByZone[from.Zone]:
			inCrowdedZones = append(inCrowdedZones, n.ID)
		default:
			targets = append(targets, n.ID)
		}
	}
	if len(targets) == 0 && p.Replica(from.ID).State != topology.ReplicaInSync {
		targets = inCrowdedZones
	}
	slices.SortStableFunc(targets, func(a, b string) int { return cmp.Compare(room(b), room(a)) })
	return targets
}
