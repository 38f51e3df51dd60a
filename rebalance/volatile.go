package rebalance

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/topology"
)

// shouldStartEmpty reports whether all replicas of the offline partition p were volatile and are gone, and another
// node can take the partition.
//
// A process that has exited has lost its data. The planner waits only promotionDelay, so that a
// quick restart moves nothing. Any other node may be behind a network partition, with its data. It gets HealAfter to
// return. If its replica is in-sync, giving up discards acknowledged writes, which requires AllowUncleanPromotion.
func shouldStartEmpty(in *Input, p *topology.Partition, members map[string]fsm.Member, out *Output) bool {
	t := in.Topology
	if !fsm.HasOnlyDownVolatileReplicas(t, p) || !slices.ContainsFunc(t.Nodes, (*topology.Node).Eligible) {
		return false
	}
	for _, r := range p.Replicas {
		n := t.Node(r.Node)
		delay := healDelay(in, n)
		switch {
		case hasExited(n, members[n.UUID]):
			delay = promotionDelay
		case delay < 0, r.State == topology.ReplicaInSync && !t.Config.AllowUncleanPromotion:
			return false
		}
		if !in.hasHeldFor(downFact(n), delay, out) {
			return false
		}
	}
	return true
}

// hasExited reports whether the process of a down node has ended. Gossip may know more than the committed reason. For
// example, a firewall that resets connections looks like a crash until the node refutes it. Crash evidence that follows
// a silence does not count, because a network partition can also end with reset connections.
func hasExited(n *topology.Node, member fsm.Member) bool {
	isSameProcess := member.Incarnation == n.Incarnation
	switch {
	case n.Reason == topology.DownStopped:
		return true
	case n.Reason == topology.DownCrash:
		return !isSameProcess || member.State != fsm.MemberAlive
	case isSameProcess:
		return member.State == fsm.MemberLeft
	default:
		return member.LastExited == n.Incarnation
	}
}
