package rebalance

import (
	"cmp"
	"slices"

	"github.com/skshohagmiah/clusterkit/rebalance/placement"
	"github.com/skshohagmiah/clusterkit/topology"
)

// schedule turns the difference between the replicas as they are and as they
// should be into moves, as many as the limits allow at a time.
type schedule struct {
	in    *Input
	t     *topology.Topology
	board *board
	wants []want
	cmds  []topology.Command

	// all are the copies under way, quick those that healing has to wait for.
	all, quick *budget
	staying    int // active nodes that are not on their way out
	successors successors
}

// want is a partition whose replicas are not where they should be.
type want struct {
	*topology.Partition
	// add are the nodes that should get a replica, and drop those that hold one and
	// should not; both in node order.
	add, drop []string
	live      int // in-sync replicas on active nodes
}

func newSchedule(in *Input, b *board, target [][]int32) *schedule {
	s := &schedule{
		in: in, t: in.Topology, board: b, all: newBudget(), quick: newBudget(), staying: in.Topology.Staying(),
		successors: successors{t: in.Topology},
	}
	for f, node := range replicasWith(s.t, factCopy) {
		p := s.t.Partitions[f.Partition]
		if s.all.count(p, node); in.age(f) < slowCopy {
			s.quick.count(p, node)
		}
	}
	for i, p := range s.t.Partitions {
		if w := s.compare(p, target[i]); len(w.add)+len(w.drop) > 0 {
			s.wants = append(s.wants, w)
		}
	}
	return s
}

// fits reports whether the limits allow one more copy beside the counted ones.
func (s *schedule) fits(b *budget, p *topology.Partition, to string) bool {
	l := s.in.limits
	return b.copying < l.all && b.into[to] < l.of(s.t.Node(to)) && b.from[p.Primary] < l.of(s.t.Node(p.Primary))
}

// compare returns what a partition wants. One with a move under way, or without a
// primary to copy from, wants nothing.
func (s *schedule) compare(p *topology.Partition, target []int32) want {
	w := want{Partition: p}
	if p.Move != nil || p.Primary == "" {
		return w
	}
	for _, k := range target {
		if n := s.board.nodes[k]; n.State == topology.NodeActive && p.Replica(n.ID) == nil {
			w.add = append(w.add, n.ID)
		}
	}
	for _, r := range p.Replicas {
		// A replica in error stays, for people to see and as the memory of what
		// not to try again, until it is reset or its node goes or restarts.
		k, ok := s.board.number[r.Node]
		if ok && slices.Contains(target, k) || r.State == topology.ReplicaError && s.t.Node(r.Node).Staying() {
			continue
		}
		w.drop = append(w.drop, r.Node)
	}
	slices.Sort(w.add)
	w.live = s.t.Live(p)
	return w
}

// heal restores the number of replicas, partitions with the fewest in-sync
// ones first: a replica on a node that will not come back is replaced, one
// that is missing is added. It looks at partitions with so many live in-sync
// replicas at most, and reports whether there was anything to heal, be it that
// the limits let nothing start now.
func (s *schedule) heal(most int) bool {
	needs := slices.DeleteFunc(slices.Clone(s.wants), func(w want) bool {
		// What balance or a drain would move from one live node to another is
		// not missing; a second one to be added beside it is.
		missing := len(w.add) > len(w.drop) || len(w.add) > 0 && s.dead(w.drop) != ""
		return !missing || w.live > most
	})
	slices.SortStableFunc(needs, func(a, b want) int { return cmp.Compare(a.live, b.live) })
	for _, w := range needs {
		s.start(s.quick, w, s.dead(w.drop), topology.ReasonHeal)
	}
	return len(needs) > 0
}

// dead returns the first of the nodes that is down, or "".
func (s *schedule) dead(ids []string) string {
	if i := slices.IndexFunc(ids, func(id string) bool { return !s.t.Active(id) }); i >= 0 {
		return ids[i]
	}
	return ""
}

// start begins a copy to the first node for which the limits have room.
func (s *schedule) start(b *budget, w want, from string, reason topology.MoveReason) {
	for _, to := range w.add {
		if s.fits(b, w.Partition, to) {
			s.cmds = append(s.cmds, move(w.Partition, from, to, reason))
			s.all.count(w.Partition, to)
			s.quick.count(w.Partition, to)
			return
		}
	}
}

// roles evens out primaries among in-sync replicas, while no copy and no move is under way.
func (s *schedule) roles() {
	p := s.board.problem
	p.Replicas = make([][]int32, len(s.t.Partitions))
	for i, part := range s.t.Partitions {
		may := make([]int32, 0, len(part.Replicas))
		for _, r := range part.Replicas {
			k, ok := s.board.number[r.Node]
			if ok && r.State == topology.ReplicaInSync && (r.Node == part.Primary || s.board.nodes[k].MayLead()) {
				may = append(may, k)
			}
		}
		p.Replicas[i] = may
	}
	led := placement.Primaries(p)
	for i, part := range s.t.Partitions {
		k := led.Primary[i]
		if part.Primary == "" || k < 0 || k == p.Primary[i] {
			continue
		}
		if len(s.cmds) == s.in.limits.all {
			return
		}
		s.cmds = append(s.cmds, moveRole(part, s.board.nodes[k].ID, topology.ReasonBalance))
	}
}

// drain moves replicas off nodes that are to hold nothing, and lets those go
// for which there is no other place. It reports whether there is anything to
// drain.
func (s *schedule) drain() bool {
	waiting := false
	for _, w := range s.wants {
		k := slices.IndexFunc(w.drop, func(id string) bool { return s.t.Node(id).Draining() })
		switch {
		case k < 0:
		case len(w.add) == 0: // with nowhere to go it is let go, or stays: that blocks nobody else
			s.shrink(w, w.drop[k:k+1], topology.ReasonDrain)
		default:
			waiting = true
			s.start(s.all, w, w.drop[k], topology.ReasonDrain)
		}
	}
	return waiting || len(s.cmds) > 0
}

// balance moves replicas from nodes that hold more than their share to nodes
// that hold less, and lets superfluous ones go. It reports whether there is
// anything to balance.
func (s *schedule) balance() bool {
	waiting := false
	for _, w := range s.wants {
		switch {
		case len(w.add) == 0:
			s.shrink(w, w.drop, topology.ReasonBalance)
		case len(w.drop) > 0:
			waiting = true
			s.start(s.all, w, w.leastMissed(w.drop), topology.ReasonBalance)
		}
	}
	return waiting || len(s.cmds) > 0
}

// leastMissed returns the source whose going costs least: rather a follower
// than the primary.
func (w want) leastMissed(drop []string) string {
	i := slices.IndexFunc(drop, func(id string) bool { return id != w.Primary })
	return drop[max(i, 0)]
}

// shrink lets a replica go that nothing replaces: the partition has more than
// it should, since a node came back after it was replaced, or there are fewer
// nodes left than it should have replicas. A primary hands its role over first.
func (s *schedule) shrink(w want, drop []string, reason topology.MoveReason) {
	if w.live < s.t.Config.ReplicationFactor {
		// Those that are away may be back, and have what the others lose meanwhile.
		drop = slices.DeleteFunc(slices.Clone(drop), func(id string) bool {
			_, expected := s.board.number[id]
			return expected && !s.t.Active(id)
		})
	}
	if len(drop) == 0 {
		return
	}
	id := w.leastMissed(drop)
	switch {
	case w.Replica(id).State == topology.ReplicaInSync && w.live <= min(s.t.Config.ReplicationFactor, s.staying):
	case id != w.Primary:
		s.cmds = append(s.cmds, move(w.Partition, id, "", reason))
	default:
		s.cmds = append(s.cmds, s.successors.handOver(w.Partition, reason)...)
	}
}

// move begins to move a replica; see topology.Move for the forms.
func move(p *topology.Partition, from, to string, reason topology.MoveReason) topology.MoveStart {
	return topology.MoveStart{Partition: p.Index, Version: p.Version, From: from, To: to, Reason: reason}
}

// moveRole begins to move the primary role alone.
func moveRole(p *topology.Partition, to string, reason topology.MoveReason) topology.MoveStart {
	m := move(p, p.Primary, to, reason)
	m.Role = true
	return m
}
