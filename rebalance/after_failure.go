package rebalance

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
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
	return !in.SkipJoinDelay && slices.ContainsFunc(in.Topology.Nodes, func(n *topology.Node) bool {
		hasFailed := n.State == topology.NodeDown && n.Reason != topology.DownStopped && !n.ForwardOnly
		return hasFailed && len(n.Workloads) > 0 && n.StateIndex > lastActivation &&
			!in.hasHeldFor(downFact(n), failureQuietPeriod, out)
	})
}
