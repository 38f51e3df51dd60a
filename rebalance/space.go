package rebalance

import (
	"cmp"
	"iter"
	"slices"
	"sync"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// Disk watermarks
//
// Suppose that node-3 has a capacity of 100 GiB, and that its partitions have grown to 93 GiB. That is above its high
// watermark of 90 GiB, so the planner moves its largest replica, of 8 GiB, to another node. The remaining 85 GiB are
// above the low watermark of 80 GiB, so node-3 gets no replica back.
//
// The planner never looks at free space, which lags behind its own moves: node-3 would look too full until it has
// deleted that replica. It compares each node's capacity with the sizes of the partitions that are assigned to it. A
// move changes neither number, and both are in the topology. A new leader therefore decides as the old one did, and a
// slow deletion causes no further moves. These are the rules:
//
//   - A node gets a replica only if it then stays within its low watermark. If no node can take a missing replica
//     that way, the high watermark applies.
//   - A node above its high watermark gives up its largest replicas, until the rest is within that watermark.
//     Pinned replicas go last.
//   - A full node also gives up the replicas that are out of sync, if it has not recovered within HealAfter.
//
// No move takes its target above the high watermark, so no move makes another node give up a replica. A replica
// leaves only through an ordinary move, so it stays if no other node has room.

func diskFullFact(n *topology.Node) fact { return fact{Kind: factDiskFull, Incarnation: n.Process()} }

// isFullOrRecovering reports whether diskFullFact holds for n. The fact lasts until the node's replicas have caught up.
// A snapshot that does not fit fills the disk and then frees it, and each attempt would otherwise restart the timer.
func isFullOrRecovering(before Memory, t *topology.Topology, n *topology.Node) bool {
	if n.Impairment == topology.ImpairmentDiskFull {
		return true
	}
	_, wasFull := before[diskFullFact(n)]
	return wasFull && slices.ContainsFunc(t.Partitions, func(p *topology.Partition) bool {
		r := p.Replica(n.ID)
		return r != nil && (r.CatchingUp() || r.IsExpectedBack())
	})
}

// placementWatermark returns the watermark that a new replica of p must not exceed.
func (m *placementModel) placementWatermark(t *topology.Topology, p *topology.Partition) topology.Watermark {
	if t.LacksReplica(p) && !m.fitsAnywhere(t, p) {
		return topology.WatermarkHigh
	}
	return topology.WatermarkLow
}

// fitsAnywhere reports whether any node can take a new replica of p within its low watermark.
func (m *placementModel) fitsAnywhere(t *topology.Topology, p *topology.Partition) bool {
	for range m.nodesWithRoom(t, p, topology.WatermarkLow) {
		return true
	}
	return false
}

// nodesWithRoom yields the nodes that can take a new replica of p within a watermark. Those that had the most room at
// the start of the plan come first.
func (m *placementModel) nodesWithRoom(
	t *topology.Topology, p *topology.Partition, w topology.Watermark,
) iter.Seq[*topology.Node] {
	return func(yield func(*topology.Node) bool) {
		size := t.SizeOf(p)
		for _, room := range slices.Backward(m.byRoom[w]) {
			if size > room.bytes {
				return
			}
			n := m.nodes[room.node]
			if n.CanTakeReplicas() && n.Stays() && p.Replica(n.ID) == nil && size <= m.usage.Room(n, w) && !yield(n) {
				return
			}
		}
	}
}

// barNodesWithoutRoom prevents the solver from placing a partition on a node that lacks room for it. The solver may
// still choose more partitions for a node than fit together. The scheduler starts those that fit, and the next plan
// bars the others.
func (m *placementModel) barNodesWithoutRoom(t *topology.Topology) {
	m.byRoom = [...][]nodeRoom{
		topology.WatermarkLow:  m.nodesByRoom(topology.WatermarkLow),
		topology.WatermarkHigh: m.nodesByRoom(topology.WatermarkHigh),
	}
	holds := make([]*topology.Partition, len(m.nodes)) // by node: the last visited partition that the node holds
	for _, p := range t.Partitions {
		size := t.SizeOf(p)
		if low := m.byRoom[topology.WatermarkLow]; len(low) == 0 || size <= low[0].bytes {
			continue
		}
		if len(p.Replicas) == 0 && !m.fitsAnywhere(t, p) {
			continue // The partition is empty, and would otherwise stay offline.
		}
		for _, r := range p.Replicas {
			if k, ok := m.index[r.Node]; ok {
				holds[k] = p
			}
		}
		for _, room := range m.byRoom[m.placementWatermark(t, p)] {
			if size <= room.bytes {
				break
			}
			if holds[room.node] != p {
				m.bar(p, room.node)
			}
		}
	}
}

// nodeRoom is the room of one node below a watermark.
type nodeRoom struct {
	node  int32 // index in placementModel.nodes
	bytes int64
}

// nodesByRoom returns the room of each node, in ascending order.
func (m *placementModel) nodesByRoom(w topology.Watermark) []nodeRoom {
	rooms := make([]nodeRoom, len(m.nodes))
	for k, n := range m.nodes {
		rooms[k] = nodeRoom{node: m.index[n.ID], bytes: m.usage.Room(n, w)}
	}
	slices.SortStableFunc(rooms, func(a, b nodeRoom) int { return cmp.Compare(a.bytes, b.bytes) })
	return rooms
}

// hasRoom reports whether n can take a replica of p, in addition to the copies that have started.
func (s *scheduler) hasRoom(n *topology.Node, p *topology.Partition) bool {
	return s.topo.SizeOf(p) <= s.model.usage.Room(n, s.model.placementWatermark(s.topo, p))
}

// relieveDisks moves replicas off the nodes that are short of space. It reports whether any such move remains to be
// started. It returns after the first node that needs commands, so that no partition gets two moves.
func (s *scheduler) relieveDisks(out *Output) (pending bool) {
	healAfter := s.in.Settings.HealAfter
	partitionsByNode := sync.OnceValue(s.partitionsByNode)
	for _, n := range s.model.nodes {
		if n.State != topology.NodeActive {
			continue
		}
		staysFull := n.Impairment == topology.ImpairmentDiskFull && healAfter >= 0 &&
			s.in.hasHeldFor(diskFullFact(n), healAfter, out)
		if !staysFull && s.model.usage.Room(n, topology.WatermarkHigh) >= 0 {
			continue
		}
		if s.relieveNode(n, partitionsByNode()[n.ID], staysFull) {
			pending = true
		}
		if len(s.cmds) > 0 {
			return true
		}
	}
	return pending
}

// partitionsByNode returns the partitions of each node, except those that are moving away from it.
func (s *scheduler) partitionsByNode() map[string][]*topology.Partition {
	byNode := make(map[string][]*topology.Partition)
	for _, p := range s.topo.Partitions {
		for _, r := range p.Replicas {
			if p.Move == nil || p.Move.RoleOnly || p.Move.From != r.Node {
				byNode[r.Node] = append(byNode[r.Node], p)
			}
		}
	}
	return byNode
}

// relieveNode evicts the largest replicas of n until the others are within its high watermark. If staysFull is set, it
// also evicts those that are out of sync. It reports whether it found a replica that can leave.
func (s *scheduler) relieveNode(n *topology.Node, staying []*topology.Partition, staysFull bool) (found bool) {
	var stayingBytes int64
	for _, p := range staying {
		stayingBytes += s.topo.SizeOf(p)
	}
	slices.SortStableFunc(staying, func(a, b *topology.Partition) int {
		pinnedLast := cmp.Compare(a.Replica(n.ID).Pin, b.Replica(n.ID).Pin)
		return cmp.Or(pinnedLast, cmp.Compare(s.topo.SizeOf(b), s.topo.SizeOf(a)))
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
	diff := replicaDiff{Partition: p}
	switch {
	case p.Primary == "":
		return false
	case p.Move != nil && p.Move.Stage == topology.StagePrepare && p.Move.To == from.ID:
		s.cmds = append(s.cmds, fsm.MoveAbort{Partition: p.Index, Session: p.Move.Session})
		return true
	case p.Move != nil:
		return p.Move.Stage != topology.StagePrepare
	case s.topo.CanSpare(p, from.ID, topology.AbsenceUnassign):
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
	var targets, inCrowdedZones []string
	for n := range s.model.nodesWithRoom(s.topo, p, s.model.placementWatermark(s.topo, p)) {
		if othersByZone[n.Zone] > othersByZone[from.Zone] {
			inCrowdedZones = append(inCrowdedZones, n.ID)
		} else {
			targets = append(targets, n.ID)
		}
	}
	if len(targets) == 0 && p.Replica(from.ID).State != topology.ReplicaInSync {
		targets = inCrowdedZones
	}
	return targets
}
