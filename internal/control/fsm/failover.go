package fsm

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/topology"
)

// primaryCounts returns the number of primaries on each node. The draft counts them once, and setPrimary and
// clearPrimary keep the counts current. An entry that fails many nodes therefore needs only one count.
func (d *draft) primaryCounts() map[string]int {
	if d.cachedPrimaryCounts == nil {
		d.cachedPrimaryCounts = PrimaryCounts(&d.next)
	}
	return d.cachedPrimaryCounts
}

// setPrimary makes the node the primary of p in a new epoch.
func (d *draft) setPrimary(p *topology.Partition, nodeID string) {
	d.clearPrimary(p)
	p.Epoch = max(p.Epoch+1, d.next.Offsets.Epoch)
	p.Primary = nodeID
	p.PrimaryIncarnation = d.next.Node(nodeID).Incarnation
	// Positions are needed only while the partition is offline.
	p.TransfersTables = false
	for i := range p.Replicas {
		clearPositions(&p.Replicas[i])
		p.Replicas[i].FallingBehind = false // The new primary measures its own copies.
	}
	if d.cachedPrimaryCounts != nil {
		d.cachedPrimaryCounts[nodeID]++
	}
}

// clearPrimary leaves p without a primary.
func (d *draft) clearPrimary(p *topology.Partition) {
	if d.cachedPrimaryCounts != nil && p.Primary != "" {
		d.cachedPrimaryCounts[p.Primary]--
	}
	p.Primary = ""
	p.PrimaryIncarnation = 0
}

// electPrimary promotes the best in-sync replica on an active node. If there is none, p stays offline, unless
// allowUnclean permits the promotion of a replica that may be missing writes.
func (d *draft) electPrimary(p *topology.Partition, allowUnclean bool) {
	// Lagging and leaving replicas have complete copies, so they are better choices than a learner.
	preference := []topology.ReplicaState{
		topology.ReplicaInSync, topology.ReplicaLagging, topology.ReplicaLeaving, topology.ReplicaLearner,
	}
	if !allowUnclean {
		preference = preference[:1] // only ReplicaInSync
	}
	for _, state := range preference {
		best := BestPrimary(&d.next, p, d.primaryCounts(), func(r *topology.Replica, n *topology.Node) bool {
			return r.State == state && n.State == topology.NodeActive && !r.Rebuilding
		})
		if best == nil {
			continue
		}
		if state != topology.ReplicaInSync {
			d.makeOnlyInSync(p, best.ID)
		}
		d.setPrimary(p, best.ID)
		d.demoteDownReplicas(p)
		// Learners copied from the previous primary, and may be missing writes that only the in-sync replicas have.
		// A new session makes them copy again, and invalidates their acknowledgements in flight.
		d.restartCopies(p, func(r topology.Replica) bool { return r.State == topology.ReplicaLearner })
		return
	}
}

// restartCopies turns each matching replica into a learner with a new session.
func (d *draft) restartCopies(p *topology.Partition, match func(topology.Replica) bool) {
	for i, r := range p.Replicas {
		if match(r) {
			p.Replicas[i].State = topology.ReplicaLearner
			p.Replicas[i].Session = d.index
			p.Replicas[i].Discarding = false
			clearPositions(&p.Replicas[i])
		}
	}
}

// onlineOptions relax the conditions under which tryBringOnline elects a primary.
type onlineOptions struct {
	skipWait     bool // do not wait for every in-sync replica to report its position
	allowUnclean bool // promote an out-of-sync replica if no in-sync replica is active
}

// tryBringOnline elects a primary for an offline partition, if it can.
//
// An in-sync replica can lose unsynced writes in a power failure. The partition therefore waits until all in-sync
// replicas have reported their positions. The most advanced replica becomes the primary, and the others copy from it.
func (d *draft) tryBringOnline(p *topology.Partition, opts onlineOptions) {
	activeInSync := d.next.ActiveInSync(p)
	awaitsReplica := slices.ContainsFunc(p.Replicas, isAwaited(&d.next))
	if (activeInSync > 0 && p.InSync() > 1 && awaitsReplica && !opts.skipWait) || AwaitsTableTransfer(&d.next, p) {
		return
	}
	if transfer := neededTableTransfer(&d.next, p); transfer != (TableTransfer{}) {
		d.startTableTransfer(p, transfer)
		return
	}
	if p.TransfersTables && activeInSync == 1 {
		p.Losses++ // The other replica of the transfer has newer data of one kind.
	}
	d.electPrimary(p, opts.allowUnclean)
	if activeInSync == 0 || p.Primary == "" {
		return
	}
	// The other replicas may be behind the new primary, so they copy from it.
	d.restartCopies(p, func(r topology.Replica) bool { return r.TakesWrites() && r.Node != p.Primary })
}

// demoteDownReplicas removes the replicas on nodes that are down from the in-sync set, because p's primary will
// acknowledge writes without them. Call it only if p has a primary. An offline partition accepts no writes, so its
// replicas stay in-sync while they are down.
func (d *draft) demoteDownReplicas(p *topology.Partition) {
	d.restartCopies(p, func(r topology.Replica) bool {
		return r.State == topology.ReplicaInSync && !d.next.Active(r.Node)
	})
}

// makeOnlyInSync makes the node's replica the only in-sync replica, so the others must copy from it. If the replica
// was not in-sync before, the partition records a possible data loss.
func (d *draft) makeOnlyInSync(p *topology.Partition, nodeID string) {
	if p.Replica(nodeID).State != topology.ReplicaInSync {
		p.Losses++
		p.TransfersTables = false // The loss counts only once.
	}
	d.restartCopies(p, func(r topology.Replica) bool {
		return r.State == topology.ReplicaInSync || r.State == topology.ReplicaLagging
	})
	r := p.Replica(nodeID)
	r.State = topology.ReplicaInSync
	r.Rebuilding = false
	r.Missed = false
	r.Problem = ""
	r.Session = d.index
}
