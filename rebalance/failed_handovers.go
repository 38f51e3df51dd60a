package rebalance

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// Failed handovers
//
// Suppose that the hook that demotes the store of node-3 hangs. Each attempt to balance the roles then stops a
// partition for half a minute, and gains nothing. Optional moves therefore take no role from node-3 for 5 min, and
// after the next failure for 20 min. A restart of the node, or a new leader, ends the wait.

const (
	// revokeTimeout is how long a primary without hooks may take to release its role before the move is aborted.
	revokeTimeout = 10 * time.Second
	// ackAllowance lets a primary whose hooks have used all their time still acknowledge the revocation.
	ackAllowance = 3 * time.Second
	// firstHandoverWait is the wait after the first failure.
	firstHandoverWait = 5 * time.Minute
)

// handoverTimeout returns how long a move may stay in StageRevoke.
func handoverTimeout(primary *topology.Node) time.Duration {
	if primary.HasOwnStore() {
		return primary.RoleChangeTimeout + ackAllowance
	}
	return revokeTimeout
}

func failedHandoverFact(n *topology.Node, relapses int) fact {
	return fact{Kind: factFailedHandover, Incarnation: n.Process(), Duration: longerWait(firstHandoverWait, relapses)}
}

// handoverWait returns how many handovers of n have failed, up to maxRelapses+1, and when its wait ends.
func (m Memory) handoverWait(n *topology.Node) (failures int, end time.Duration) {
	for relapses := range maxRelapses + 1 {
		f := failedHandoverFact(n, relapses)
		if since, ok := m[f]; ok {
			failures, end = relapses+1, since+f.Duration
		}
	}
	return failures, end
}

// recordFailedHandovers starts a wait for each primary whose handover has timed out, unless it already waits. It
// remembers a wait for probationPeriod after its end. next must have the stages of the moves.
func recordFailedHandovers(before, next Memory, t *topology.Topology, now time.Duration) {
	for f, since := range before {
		if f.Kind == factFailedHandover && now-since < f.Duration+probationPeriod {
			next[f] = since
		}
	}
	for _, p := range t.Partitions {
		if !p.Move.HasRevoked() || p.Move.IsSplit() {
			continue
		}
		n := t.Node(p.Move.From)
		if failures, end := next.handoverWait(n); now >= end && now-next[stageFact(p)] >= handoverTimeout(n) {
			next[failedHandoverFact(n, failures)] = now
		}
	}
}

// keepsRole reports whether optional moves must leave the primary role of p where it is, because a handover of its
// node has failed, because that node is on trial in p, or because a failover may have passed over its followers.
func (in *Input) keepsRole(p *topology.Partition) bool {
	n := in.Topology.Node(p.Primary)
	if n == nil || fsm.MustHandOver(in.Topology, p, n) {
		return false
	}
	_, end := in.Memory.handoverWait(n)
	followersMayTrail := fsm.MayHavePartialCopies(n) && slices.ContainsFunc(in.Topology.Nodes, in.hasJustFailed)
	return in.Now < end || n.Suspension.Tries(p.Index) || followersMayTrail
}

// hasJustFailed reports whether n has been down without a plan, or unfit, for less than catchUpTime.
func (in *Input) hasJustFailed(n *topology.Node) bool {
	if n.State == topology.NodeDown {
		return !isPlannedStop(n) && in.age(downFact(n)) < catchUpTime
	}
	return n.Suspension.IsUnfit() && in.Memory.unfitTime(n, in.Now) < catchUpTime
}
