package rebalance

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// Trials
//
// Suppose that the store of node-3 cannot be promoted. Once its roles have moved, nothing fails there, and only another
// promotion can show whether it has been repaired. The leader therefore gives it one role. The other roles return when
// node-3 has led that partition for a while without new evidence.

// minTrial is how long a trial lasts beyond the time that evidence needs to suspend the node.
const minTrial = 10 * time.Second

// needsTrial reports whether several roles would return to a node whose fault may show only while it has roles.
func needsTrial(s topology.Suspension) bool {
	showsWithoutRoles := s.Reason == topology.SuspendedFlapping || s.Reason == topology.SuspendedSlowLink ||
		topology.IsValidImpairment(topology.Impairment(s.Reason))
	return !showsWithoutRoles && len(s.Partitions) != 1
}

// startTrial ends the wait of n. A node that can get no role, such as a cordoned one, skips its trial.
func startTrial(in *Input, n *topology.Node) (next topology.Suspension, isDue bool) {
	t, s := in.Topology, n.Suspension
	s.Phase = topology.PhaseProbation
	if !needsTrial(s) || !n.CanBecomePrimary() {
		return s, true
	}
	mustWait := false
	for i := range t.Partitions {
		p := t.Partitions[(i+s.Relapses)%len(t.Partitions)] // The last trial may have failed because of its partition.
		if !suitsTrial(in, p, n) {
			continue
		}
		if r := p.Replica(n.ID); p.Move == nil && t.Pause == nil && (r == nil || mayTakeRole(r, n)) {
			s.Phase, s.Trial = topology.PhaseTrial, p.Index
			return s, true
		}
		mustWait = true
	}
	return s, !mustWait
}

// suitsTrial reports whether only its suspension keeps n from leading p, and that needs no new copy.
func suitsTrial(in *Input, p *topology.Partition, n *topology.Node) bool {
	t, recovered := in.Topology, *n
	recovered.Suspension = topology.Suspension{}
	if p.Primary == "" || !n.Suspension.Covers(p.Index) || t.Penalty(p, &recovered) > 0 {
		return false
	}
	isPinned := p.Replica(p.Primary).Pin != topology.PinNone
	return !isPinned && !in.keepsRole(p) && (p.Replica(n.ID) != nil || t.HasNothingToCopy(p, n))
}

// trialMove returns the command that gives n the primary role of p.
func trialMove(p *topology.Partition, n *topology.Node) fsm.Command {
	move := replicaMove(p, p.Primary, n.ID, topology.ReasonBalance)
	move.RoleOnly = p.Replica(n.ID) != nil
	return move
}

// endTrial ends the trial of a node against which there is no evidence.
func endTrial(in *Input, n *topology.Node, out *Output) (next topology.Suspension, isDue bool) {
	s, p := n.Suspension, in.Topology.Partitions[n.Suspension.Trial]
	if p.Primary != n.ID { // Unless the role is still on its way, this trial can show nothing.
		s.Phase = topology.PhaseWaiting
		return s, p.Move == nil
	}
	delay, _ := timing(s.Reason)
	s.Phase = topology.PhaseProbation
	return s, in.hasHeldFor(phaseFact(in.Topology, n), minTrial+delay, out) && !hasHookProblem(n)
}

// hasHookProblem reports whether a hook of n fails, or may turn out to hang.
func hasHookProblem(n *topology.Node) bool {
	return slices.ContainsFunc(n.Problems, func(p topology.ServiceProblem) bool {
		return isFailingHook(p) || p.Kind == topology.ProblemHookSlow
	})
}
