package fsm

import "github.com/skshohagmiah/clusterkit/internal/topology"

// Failovers
//
// All in-sync replicas have every acknowledged write, so the entry that fails a primary also promotes its successor.
// A program with OnPosition may have a store that replicates itself, however, and waits for only some followers.
// Suppose that its primary a fails, when b is at position 90 and c at 100.
//
//  1. a leaves the in-sync set as usual, but the partition stays without a primary. Partition.FormerPrimary is a.
//  2. b and c report their positions, as they would in an election. They read them only now, when a has stopped.
//  3. The last report promotes c. If one is missing, the planner ends the wait, and the newest known replica wins.
//
// Unlike an election, this waits for no node that is down, and starts no copy on b: its store catches up by itself.

// comparingVersion is the first cluster version in which a failover compares positions.
const comparingVersion = 14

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
	d.endRecovery(p)
	p.Epoch = max(p.Epoch+1, d.next.Offsets.Epoch)
	p.Primary, p.FormerPrimary = nodeID, ""
	p.PrimaryIncarnation = d.next.Node(nodeID).Incarnation
	for i := range p.Replicas {
		p.Replicas[i].FallingBehind = false // The new primary measures its own copies.
	}
	if d.cachedPrimaryCounts != nil {
		d.cachedPrimaryCounts[nodeID]++
	}
}

// clearPrimary leaves p without a primary, until setPrimary or failOver. It ends any comparison of positions.
func (d *draft) clearPrimary(p *topology.Partition) {
	for i := range p.Replicas {
		p.Replicas[i].ClearPositions()
	}
	if d.cachedPrimaryCounts != nil && p.Primary != "" {
		d.cachedPrimaryCounts[p.Primary]--
	}
	if former := d.next.Node(p.Primary); former != nil && (former.FailsToReplicate() || former.IsIsolated()) {
		for i := range p.Replicas {
			p.Replicas[i].Missed = false // It may be at fault, so the next primary inherits no accusation.
		}
	}
	p.Primary, p.FormerPrimary = "", p.Primary
	p.PrimaryIncarnation = 0
	p.HandoverReason = ""
}

// failOver promotes the best successor of p.FormerPrimary, unless it has to wait for positions. If there is none,
// it returns false. Then p stays offline, and an election follows.
func (d *draft) failOver(p *topology.Partition, opts onlineOptions) bool {
	best := d.bestReplica(p, func(r *topology.Replica) bool { return d.maySucceed(r, p.FormerPrimary) })
	if best == nil {
		p.FormerPrimary = ""
		return false
	}
	d.demoteDownReplicas(p)
	if opts.skipWait || !d.awaitsSuccessors(p, p.FormerPrimary) {
		d.setPrimary(p, best.Node)
		// Learners copied from the previous primary, and may be missing writes that only the in-sync replicas have.
		// A new session makes them copy again, and invalidates their acknowledgements in flight.
		d.restartCopies(p, func(r topology.Replica) bool { return r.State == topology.ReplicaLearner })
	}
	return true
}

// maySucceed reports whether r may take over from the given node in a failover. An unfit node that still serves
// accepts only a fitter one, so that the role cannot bounce back.
func (d *draft) maySucceed(r *topology.Replica, formerID string) bool {
	n, former := d.next.Node(r.Node), d.next.Node(formerID)
	needsRefuge := former != nil && former.CanServe() && former.Suspension.IsUnfit()
	return r.State == topology.ReplicaInSync && n.CanServe() && (!needsRefuge || IsRefuge(n, former))
}

// awaitsSuccessors reports whether several possible successors of the node have OnPosition, and one has yet to report.
func (d *draft) awaitsSuccessors(p *topology.Partition, formerID string) bool {
	isCompared := func(r topology.Replica) bool {
		return MayHavePartialCopies(d.next.Node(r.Node)) && d.maySucceed(&r, formerID)
	}
	if d.next.ClusterVersion < comparingVersion || topology.CountFunc(p.Replicas, isCompared) < 2 {
		return false
	}
	e, _ := d.next.Election(p)
	return topology.CountFunc(e.Silent, func(id string) bool { return isCompared(*p.Replica(id)) }) > 0
}

// restartCopies makes each matching replica copy the partition again, in a new session.
func (d *draft) restartCopies(p *topology.Partition, match func(topology.Replica) bool) {
	for i, r := range p.Replicas {
		if match(r) {
			d.advanceReplica(&p.Replicas[i], topology.EventRestarted)
		}
	}
}

// demoteDownReplicas removes the replicas on nodes that are down from the in-sync set, because p's primary will
// acknowledge writes without them. Call it only if p has a primary, or a successor is ready. Any other partition
// accepts no writes, so its replicas stay in-sync while they are down.
func (d *draft) demoteDownReplicas(p *topology.Partition) {
	d.restartCopies(p, func(r topology.Replica) bool {
		return r.State == topology.ReplicaInSync && !d.next.Active(r.Node)
	})
}
