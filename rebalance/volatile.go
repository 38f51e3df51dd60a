package rebalance

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/topology"
)

// shouldStartEmpty reports whether all replicas of the offline partition p were volatile and are gone, and another
// node can take the partition.
//
// A process that has stopped or crashed has certainly lost its data. The planner waits only promotionDelay, so that a
// quick restart moves nothing. Any other node may be behind a network partition, with its data. It gets HealAfter to
// return. If its replica is in-sync, giving up discards acknowledged writes, which requires AllowUncleanPromotion.
func shouldStartEmpty(in *Input, p *topology.Partition, out *Output) bool {
	t := in.Topology
	if !fsm.HasOnlyDownVolatileReplicas(t, p) || !slices.ContainsFunc(t.Nodes, (*topology.Node).Eligible) {
		return false
	}
	for _, r := range p.Replicas {
		n := t.Node(r.Node)
		delay := healDelay(in, n)
		switch {
		case n.Reason == topology.DownStopped || n.Reason == topology.DownCrash:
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
