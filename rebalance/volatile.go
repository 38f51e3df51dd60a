package rebalance

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// shouldStartEmpty reports whether all replicas of the offline partition p were volatile and are gone, and another
// node can take the partition.
func shouldStartEmpty(in *Input, p *topology.Partition, members map[string]topology.Member, out *Output) bool {
	t := in.Topology
	return fsm.HasOnlyDownVolatileReplicas(t, p) && slices.ContainsFunc(t.Nodes, (*topology.Node).CanTakeReplicas) &&
		!slices.ContainsFunc(p.Replicas, func(r topology.Replica) bool { return awaitsReturn(in, &r, members, out) })
}

// awaitsReturn reports whether it is too early to give up the data of r, whose node is down.
//
// A volatile process that has exited has lost its data. The planner waits only promotionDelay, so that a
// quick restart moves nothing. Any other node may be behind a network partition, with its data. It gets HealAfter to
// return. If its replica is in-sync, giving up discards acknowledged writes, so only an operator may do that.
func awaitsReturn(in *Input, r *topology.Replica, members map[string]topology.Member, out *Output) bool {
	n := in.Topology.Node(r.Node)
	delay := timeToReturn(in, n)
	switch {
	case n.Storage == topology.StorageNone, hasExited(n, members[n.UUID]):
		delay = promotionDelay
	case delay < 0, r.State == topology.ReplicaInSync:
		return true
	}
	return !in.hasHeldFor(downFact(n), delay, out)
}

// primaryAfterDataLoss handles an offline partition whose in-sync replicas are all on nodes that are down and keep
// nothing on disk. It returns the active replica that becomes the primary although it may lack writes, or "" if better
// data may still exist. See awaitsReturn.
//
// It prefers the volatile replica with the most data. Next is a durable
// replica, if it is the only one and the in-sync replicas had no data. That is a canary with a store among stateless
// nodes. A replica without data is promoted only if no disk would have to copy from it.
func primaryAfterDataLoss(in *Input, p *topology.Partition, members map[string]topology.Member, out *Output) string {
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
				awaitsReturn(in, &r, members, out) {
				return ""
			}
			inSyncIsStateless = inSyncIsStateless && storage == topology.StorageNone
			continue
		}
		if storage == topology.StorageDurable {
			disks++
		}
		if oldest, ok := oldestActive[storage]; n.CanServe() && (!ok || hasMoreData(&r, &oldest)) {
			oldestActive[storage] = r
		}
	}
	mayReturnWithData := func(r topology.Replica) bool {
		return !r.Emptied && !t.Active(r.Node) && awaitsReturn(in, &r, members, out)
	}
	switch volatile := oldestActive[topology.StorageVolatile]; {
	case volatile.Node != "" && !volatile.MayBeComplete() && slices.ContainsFunc(p.Replicas, mayReturnWithData):
		return ""
	case volatile.Node != "":
		return volatile.Node
	case disks == 1 && inSyncIsStateless:
		return oldestActive[topology.StorageDurable].Node
	case disks == 0:
		return oldestActive[topology.StorageNone].Node
	}
	return ""
}

// hasMoreData reports whether a probably has more data than b. Neither is in-sync. A replica that has once been
// complete wins over one that has not. Otherwise the oldest session has had the most time to copy.
func hasMoreData(a, b *topology.Replica) bool {
	if a.Emptied != b.Emptied {
		return b.Emptied
	}
	return a.Session < b.Session
}

// hasExited reports whether the process of a down node has ended. Gossip may know more than the committed reason. For
// example, a firewall that resets connections looks like a crash until the node refutes it. Crash evidence that follows
// a silence does not count, because a network partition can also end with reset connections.
func hasExited(n *topology.Node, member topology.Member) bool {
	isSameProcess := member.Incarnation == n.Incarnation
	switch {
	case n.Reason == topology.DownStopped:
		return true
	case n.Reason == topology.DownCrash:
		return !isSameProcess || member.State != topology.MemberAlive
	case isSameProcess:
		return member.State == topology.MemberLeft
	default:
		return member.LastExited == n.Incarnation
	}
}
