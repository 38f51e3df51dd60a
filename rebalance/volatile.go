package rebalance

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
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
		case n.Storage == topology.StorageNone, hasExited(n, members[n.UUID]):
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

// primaryAfterDataLoss handles an offline partition whose in-sync replicas are all on nodes that are down and keep
// nothing on disk. It returns the active replica that becomes the primary although it may lack writes, or "" if better
// data may still exist. It waits promotionDelay, because the down nodes may only be behind a network partition.
//
// It prefers the volatile replica with the oldest session, which has had the most time to copy. Next is a durable
// replica, if it is the only one and the in-sync replicas had no data. That is a canary with a store among stateless
// nodes. A replica without data is promoted only if no disk would have to copy from it.
func primaryAfterDataLoss(in *Input, p *topology.Partition, out *Output) string {
	t := in.Topology
	if t.IsStateless(p) {
		return "" // planStatelessRestarts starts it without recording a loss.
	}
	oldestActive := make(map[topology.Storage]topology.Replica)
	disks, inSyncIsStateless := 0, p.InSync() > 0
	for _, r := range p.Replicas {
		n := t.Node(r.Node)
		storage := n.Storage
		if r.State == topology.ReplicaInSync {
			if n.State == topology.NodeActive || storage == topology.StorageDurable ||
				!in.hasHeldFor(downFact(n), promotionDelay, out) {
				return ""
			}
			inSyncIsStateless = inSyncIsStateless && storage == topology.StorageNone
			continue
		}
		if storage == topology.StorageDurable {
			disks++
		}
		if oldest, ok := oldestActive[storage]; n.Electable() && (!ok || hasMoreData(&r, &oldest)) {
			oldestActive[storage] = r
		}
	}
	switch {
	case oldestActive[topology.StorageVolatile].Node != "":
		return oldestActive[topology.StorageVolatile].Node
	case disks == 1 && inSyncIsStateless:
		return oldestActive[topology.StorageDurable].Node
	case disks == 0:
		return oldestActive[topology.StorageNone].Node
	}
	return ""
}

// hasMoreData reports whether a probably has more data than b. Neither is in-sync.
func hasMoreData(a, b *topology.Replica) bool {
	if a.Emptied != b.Emptied {
		return b.Emptied
	}
	return a.Session < b.Session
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
