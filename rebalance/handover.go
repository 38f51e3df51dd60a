package rebalance

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

const (
	// unreachableGrace is how long a node may be marked as slow or unreachable before its primaries move.
	// It is short, because a majority of the primaries have already waited for the node before they marked it.
	unreachableGrace = 500 * time.Millisecond
	// probationPeriod is how long a node must stay without that mark before balancing returns primaries to it.
	// A slow node can catch up and fall behind repeatedly, and its roles must not follow.
	probationPeriod = 10 * time.Second
)

func unreachableFact(n *topology.Node) fact {
	return fact{Kind: factUnreachable, Incarnation: n.Process()}
}

func probationFact(n *topology.Node) fact { return fact{Kind: factProbation, Incarnation: n.Process()} }

// recordProbation starts the probation of a node whose unreachable mark has just cleared, or continues it.
// The probation does not end while the node is marked again.
func recordProbation(previous, next Memory, n *topology.Node, now time.Duration) {
	_, wasMarked := previous[unreachableFact(n)]
	since, onProbation := previous[probationFact(n)]
	switch {
	case wasMarked && !n.Unreachable:
		next[probationFact(n)] = now
	case onProbation && (n.Unreachable || now-since < probationPeriod):
		next[probationFact(n)] = since
	}
}

// onProbation reports whether n was recently marked as unreachable.
func (in *Input) onProbation(n *topology.Node) bool {
	_, ok := in.Memory[probationFact(n)]
	return ok
}

// debounceUnreachable returns a copy of n in which Unreachable is set only after unreachableGrace has
// passed. It also returns the remaining grace period. A node on probation gets no grace period.
func (in *Input) debounceUnreachable(n *topology.Node) (debounced topology.Node, left time.Duration) {
	debounced = *n
	if n.Unreachable && !in.onProbation(n) {
		left = unreachableGrace - in.age(unreachableFact(n))
		debounced.Unreachable = left <= 0
	}
	return debounced, left
}

// planHandovers moves primaries off nodes that are draining, about to restart, flapping, unreachable or
// impaired, and off damaged replicas. Each role goes to the in-sync replica that fsm.BestPrimary
// chooses. A handover copies no data, so neither the copy limits nor a pause apply.
func planHandovers(in *Input, out *Output) []fsm.Command {
	t := in.Topology
	mustHandOver := make(map[string]bool)
	for _, n := range t.Nodes {
		debounced, left := in.debounceUnreachable(n)
		out.replanAfter(left)
		if in.onProbation(n) {
			out.replanAfter(probationPeriod - in.age(probationFact(n)))
		}
		if n.State == topology.NodeActive && !fsm.CanStayPrimary(&debounced) {
			mustHandOver[n.ID] = true
		}
	}
	var cmds []fsm.Command
	picker := successorPicker{topo: t}
	for _, p := range t.Partitions {
		damaged := hasDamagedPrimary(p)
		switch {
		case !mustHandOver[p.Primary] && !damaged:
		case p.Move == nil && damaged:
			cmds = append(cmds, picker.handOver(p, topology.ReasonHeal)...)
		case p.Move == nil:
			cmds = append(cmds, picker.handOver(p, topology.ReasonDrain)...)
		case p.Move.Stage != topology.StagePrepare:
		case (damaged || cannotWait(t.Node(p.Primary))) && picker.pick(p) != nil:
			// A copy can take hours, and the role cannot move until it ends.
			cmds = append(cmds, fsm.MoveAbort{Partition: p.Index, Session: p.Move.Session})
		}
	}
	return cmds
}

func hasDamagedPrimary(p *topology.Partition) bool {
	return p.HasDamage() && p.Primary != "" && p.Replica(p.Primary).Damaged()
}

// cannotWait reports whether the node is about to stop, or serves its partitions badly right now.
func cannotWait(n *topology.Node) bool { return n.RestartTTL != 0 || n.Impaired() || n.Unreachable }

// successorPicker chooses new primaries. It counts its earlier choices to spread the roles evenly.
type successorPicker struct {
	topo    *topology.Topology
	ranking fsm.Ranking // has the planned numbers of primaries; computed on first use
}

// handOver returns the command that moves the primary role of p to another in-sync replica. It returns
// nil if no replica is eligible.
func (s *successorPicker) handOver(p *topology.Partition, reason topology.MoveReason) []fsm.Command {
	to := s.pick(p)
	if to == nil {
		return nil
	}
	s.ranking.Primaries[p.Primary]--
	s.ranking.Primaries[to.ID]++
	return []fsm.Command{primaryMove(p, to.ID, reason)}
}

// pick returns the best successor of p's primary, or nil if there is none. An impaired primary accepts any
// in-sync replica that is not impaired. The role cannot bounce back, because no node picks an impaired one.
// Likewise, a damaged primary accepts any replica that can serve all keys, and that replica picks no damaged one.
func (s *successorPicker) pick(p *topology.Partition) *topology.Node {
	if s.ranking.Primaries == nil {
		s.ranking = fsm.NewRanking(s.topo)
	}
	primary, primaryNode := p.Replica(p.Primary), s.topo.Node(p.Primary)
	return fsm.BestPrimary(s.topo, p, s.ranking, func(r *topology.Replica, n *topology.Node) bool {
		switch {
		case r.State != topology.ReplicaInSync || r == primary:
			return false
		case r.Damaged() && fsm.CanServeAllKeys(s.topo, primary):
			return false
		case primary.Damaged() && fsm.CanServeAllKeys(s.topo, r):
			return true
		case primary.Damaged() && fsm.CanStayPrimary(primaryNode):
			return false
		}
		return fsm.CanBecomePrimary(n) || (primaryNode.Impaired() && !n.Impaired())
	})
}
