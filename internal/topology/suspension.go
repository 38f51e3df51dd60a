package topology

import (
	"fmt"
	"slices"
)

// Suspension records that a node cannot serve, so that primary roles and the Raft leadership prefer other nodes.
// The zero value means that the node has no record. Package rebalance has the rule that sets it.
//
// Reports alone cannot do that. Suppose that a job fails on node-3, and that its roles move. No run is left to fail
// there, so the report ends, and balancing would return the roles.
//
// A suspension forbids nothing. The node keeps the roles for which there is no better node.
type Suspension struct {
	Phase  SuspensionPhase
	Reason SuspensionReason
	// Detail describes the first evidence for people, such as "the calls of 3 of its 4 peers failed".
	Detail string `json:",omitempty"`
	// Job and Error are the name and the last error of a failing job or hook. Error may contain secrets.
	Job, Error string `json:",omitempty"`
	// Partitions has the indexes of the partitions that avoid the node. If it is empty, they all do.
	Partitions []int `json:",omitempty"`
	// Trial is the index of the one partition that the node leads in PhaseTrial. Other phases ignore it.
	Trial int `json:",omitempty"`
	// Relapses counts how often the node has failed its trial or its probation.
	Relapses int `json:",omitempty"`
}

// SuspensionPhase says how far a suspended node is on its way back.
type SuspensionPhase string

// The phases, in their order. New evidence leads back to the first.
const (
	PhaseFailing   SuspensionPhase = "failing"   // The evidence lasts.
	PhaseWaiting   SuspensionPhase = "waiting"   // It has ended, but perhaps only because the roles or the load have.
	PhaseTrial     SuspensionPhase = "trial"     // The node leads one partition, and the others still avoid it.
	PhaseProbation SuspensionPhase = "probation" // The node serves again. The record remains to count a relapse.
)

// SuspensionReason is the kind of evidence against a node: its own [Impairment], or one of the constants.
type SuspensionReason string

// The reasons other than impairments.
const (
	SuspendedUnreachable SuspensionReason = "unreachable"  // Its peers cannot call it.
	SuspendedLagging     SuspensionReason = "lagging"      // Primaries have removed it from their in-sync sets.
	SuspendedIsolated    SuspensionReason = "isolated"     // It alone fails to replicate to its followers.
	SuspendedSlowLink    SuspensionReason = "slow link"    // Its round trips to the Raft leader endanger its lease.
	SuspendedFlapping    SuspensionReason = "flapping"     // It fails and returns repeatedly.
	SuspendedJob         SuspensionReason = "job failing"  // A job or singleton keeps failing on it.
	SuspendedHook        SuspensionReason = "hook failing" // Its hooks keep failing to promote its store.
)

// InForce reports whether some or all partitions avoid the node.
func (s Suspension) InForce() bool {
	return s.Phase == PhaseFailing || s.Phase == PhaseWaiting || s.Phase == PhaseTrial
}

// Tries reports whether the node is on trial in the partition with the given index.
func (s Suspension) Tries(partition int) bool { return s.Phase == PhaseTrial && s.Trial == partition }

// Covers reports whether the partition with the given index avoids the node.
func (s Suspension) Covers(partition int) bool {
	return s.InForce() && !s.Tries(partition) && (len(s.Partitions) == 0 || slices.Contains(s.Partitions, partition))
}

// Renewed returns the suspension that follows s because of new evidence, whose Phase and Relapses it ignores.
func (s Suspension) Renewed(evidence Suspension) Suspension {
	evidence.Phase, evidence.Relapses = PhaseFailing, s.Relapses
	if s.Phase == PhaseTrial && len(s.Partitions) == 0 {
		evidence.Partitions = nil // The partition of the trial stands for all.
	}
	if s.Phase == PhaseTrial || s.Phase == PhaseProbation {
		evidence.Relapses++
	}
	return evidence
}

// Validate checks the value of Node.Suspension in a cluster with the given number of partitions.
func (s Suspension) Validate(partitions int) error {
	isUnknown := func(index int) bool { return index < 0 || index >= partitions }
	hasPhase := s.InForce() || s.Phase == PhaseProbation
	if hasPhase != (s.Reason != "") || s.Relapses < 0 || isUnknown(s.Trial) ||
		slices.ContainsFunc(s.Partitions, isUnknown) {
		return fmt.Errorf("suspension for %.80q: give it a phase, a reason, a count and existing partitions", s.Reason)
	}
	return nil
}

// Fitness says how well a node as a whole can serve. Higher is better. A suspension moves a primary role or the Raft
// leadership only to a fitter node, so nothing circulates among nodes that have the same trouble.
type Fitness int

// The values of Fitness.
const (
	Stuck   Fitness = iota // Its disk or its store does not respond, so it cannot even read.
	Unfit                  // Its disk or its network fails or delays requests right now.
	Doubted                // It answers requests, but is suspended.
	Fit                    // It is suspended in single partitions at most.
)

// Fitness returns the fitness of a node with this suspension.
func (s Suspension) Fitness() Fitness {
	switch {
	case !s.InForce() || len(s.Partitions) > 0:
		return Fit
	case s.Phase != PhaseFailing || s.Reason == SuspendedFlapping || s.Reason == SuspendedJob ||
		s.Reason == SuspendedHook:
		return Doubted
	case s.Reason == SuspensionReason(ImpairmentDiskStuck) || s.Reason == SuspensionReason(ImpairmentStoreDown):
		return Stuck
	}
	return Unfit
}

// IsUnfit reports whether the suspension makes its node [Unfit] or worse, so that its roles must leave immediately.
func (s Suspension) IsUnfit() bool { return s.Fitness() <= Unfit }

// IsIsolated reports whether a suspension with the reason [SuspendedIsolated] is in force.
func (n *Node) IsIsolated() bool {
	return n.Suspension.InForce() && n.Suspension.Reason == SuspendedIsolated
}

// SuspensionLabel returns the reason of the node's suspension for people. A volatile node has no disk to fill.
func (n *Node) SuspensionLabel() string {
	if n.Storage == StorageVolatile && n.Suspension.Reason == SuspensionReason(ImpairmentDiskFull) {
		return "memory full"
	}
	return string(n.Suspension.Reason)
}

// SuspensionFor returns the suspension of a node that reports i, which is not ImpairmentNone.
func SuspensionFor(i Impairment) Suspension {
	return Suspension{Phase: PhaseFailing, Reason: SuspensionReason(i), Detail: "it has reported that impairment"}
}

// IsValidImpairment reports whether i is one of the constants of its type.
func IsValidImpairment(i Impairment) bool {
	return i == ImpairmentNone || i == ImpairmentApplySlow || i == ImpairmentStoreDown ||
		i == ImpairmentDiskFull || i == ImpairmentDiskSlow || i == ImpairmentDiskStuck
}

// Impaired reports whether the node is active and has reported an impairment.
func (n *Node) Impaired() bool { return n.State == NodeActive && n.Impairment != ImpairmentNone }
