package rebalance

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// failureQuietPeriod is how long after a failure balancing leaves routes and jobs where they are. It equals the
// default HealAfter, by which time the node has usually returned or is being replaced.
const failureQuietPeriod = time.Minute

// isQuietAfterFailure reports whether a node has failed within failureQuietPeriod, and none has joined or returned
// since. Nodes that only forward do not count.
//
// Suppose that one of five nodes hangs, and that the failover leaves the others with 5, 4, 4 and 3 primaries. A move
// from the first to the last would cancel the jobs and streams of a healthy node. It would also be in vain, because
// the roles move again when the fifth node returns.
func (in *Input) isQuietAfterFailure(out *Output) bool {
	var lastActivation uint64
	for _, n := range in.Topology.Nodes {
		if n.State == topology.NodeActive && !n.ForwardOnly {
			lastActivation = max(lastActivation, n.StateIndex)
		}
	}
	return !in.SkipDelays && slices.ContainsFunc(in.Topology.Nodes, func(n *topology.Node) bool {
		hasFailed := n.State == topology.NodeDown && n.Reason != topology.DownStopped && !n.ForwardOnly
		return hasFailed && len(n.Workloads) > 0 && n.StateIndex > lastActivation &&
			!in.hasHeldFor(downFact(n), failureQuietPeriod, out)
	})
}

const (
	// joinSeriesGap is the longest time between two joins of a series, and the longest wait for the next one.
	joinSeriesGap = 3 * time.Second
	// joinSeriesLimit is how long a series of joins can keep the roles from moving.
	joinSeriesLimit = 10 * time.Second
)

// expectsJoin reports whether nodes are joining one after the other. Their copies start immediately, but roles wait,
// because each node would pass some on to the next, and each such move restarts jobs.
//
// The wait is twice the longest gap in the series. So there is none for a single node, and hardly any for nodes that
// start together. After joins at 0 and 0.5 s, the roles wait until 1.5 s. They never wait in a program that has only
// OnPartitionChange, because a role move runs none of its code.
func (in *Input) expectsJoin(out *Output) bool {
	var joins []time.Duration
	for f, since := range in.Memory {
		if f.Kind == factJoined {
			joins = append(joins, since)
		}
	}
	followsRoles := func(n *topology.Node) bool { return !hasOnlyChangeHook(n) || len(n.Workloads) > 0 }
	if len(joins) == 0 || in.SkipDelays || !slices.ContainsFunc(in.Topology.Nodes, followsRoles) {
		return false
	}
	slices.Sort(joins)
	first, last, longestGap := joins[0], joins[0], time.Duration(0)
	for _, at := range joins {
		if longestGap = max(longestGap, at-last); longestGap > joinSeriesGap {
			first, longestGap = at, 0
		}
		last = at
	}
	wait := min(last+2*longestGap, last+joinSeriesGap, first+joinSeriesLimit) - in.Now
	out.replanAfter(wait)
	return wait > 0
}
