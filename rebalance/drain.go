package rebalance

import (
	"math"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/rebalance/primaries"
)

// The roles of a draining node
//
// Suppose that node-4 replaces node-1 of three. If node-1 gave up its roles first, the other two would have half as
// much load again, and would pass those roles on to node-4 later. Each role therefore waits, and moves with its
// replica. It leaves sooner if that copy cannot proceed, or if an in-sync replica needs the role for its own share.

// mayAwaitCopy reports whether a requested drain is the only reason why the primary role of p must move.
func mayAwaitCopy(t *topology.Topology, p *topology.Partition) bool {
	n := t.Node(p.Primary)
	return n.DrainRequested() && !n.ForwardOnly && n.Stays() && !n.Suspension.InForce() && !hasDamagedPrimary(p)
}

// planDrainHandovers moves the roles that should not wait for a copy. For the others, it reduces the diff to the move
// that takes the role along.
func (s *scheduler) planDrainHandovers(out *Output) (cmds []fsm.Command) {
	isDraining := func(d replicaDiff) bool { return mayAwaitCopy(s.topo, d.Partition) }
	if !slices.ContainsFunc(s.diffs, isDraining) {
		return nil
	}
	isBlocked := slices.ContainsFunc(s.diffs, s.needsHealing) || s.awaitsDeclarations(out)
	failingCopies := s.topo.PrimariesOf(func(r *topology.Replica) bool {
		return r.State == topology.ReplicaOut || r.CopyFailed()
	})
	targets := make(map[int][]int32)
	for _, d := range s.diffs {
		if !isDraining(d) {
			continue
		}
		for _, id := range d.add {
			n := s.topo.Node(id)
			canTakeRole := failingCopies[id] == nil && n.CanBecomePrimary() && s.topo.Penalty(d.Partition, n) == 0
			if !isBlocked && canTakeRole && s.hasRoom(n, d.Partition) {
				targets[d.Index] = append(targets[d.Index], s.model.index[id])
			}
		}
		if targets[d.Index] == nil {
			cmds = append(cmds, s.successors.handOver(d.Partition, topology.ReasonDrain)...)
		}
	}
	if len(cmds) > 0 {
		return cmds
	}
	roles := s.spreadDrainingRoles(targets)
	for i, d := range s.diffs {
		if k := roles[d.Index].Primary; slices.Contains(targets[d.Index], k) {
			s.diffs[i].add, s.diffs[i].drop = []string{s.model.nodes[k].ID}, []string{d.Primary}
		} else if targets[d.Index] != nil {
			cmds = append(cmds, primaryMove(d.Partition, s.model.nodes[k].ID, topology.ReasonDrain))
		}
	}
	return cmds
}

// spreadDrainingRoles returns all roles as they should be after the drain. A partition in targets goes to one of those
// nodes or to an in-sync replica. The other roles stay.
func (s *scheduler) spreadDrainingRoles(targets map[int][]int32) []primaries.Partition {
	b := newPrimaryBalancer(s.in, s.model)
	roles := b.problem.Partitions
	for i, p := range s.topo.Partitions {
		if targets[i] != nil {
			roles[i].Primary = slices.Concat(roles[i].Candidates, targets[i])[0]
			continue
		}
		roles[i].Candidates = nil
		if k, ok := s.model.boundPrimary(p); ok {
			roles[i].Primary = k
		}
	}
	evenOut(b.problem) // Followers come first, because each role that waits is one more copy for a single sender.
	followsLoad := s.topo.PrimariesFollowLoad && s.in.Load != nil
	for i, nodes := range targets {
		roles[i].Candidates = append(roles[i].Candidates, nodes...)
		if followsLoad { // Equal counts would not mean equal load, so start from the placement of the replicas.
			roles[i].Primary = nodes[0]
		}
	}
	if !followsLoad {
		evenOut(b.problem)
		return roles
	}
	for _, move := range primaries.Relieve(b.withRates(), func(int32) bool { return true }, math.MaxInt) {
		roles[move.Partition].Primary = move.To
	}
	return roles
}
