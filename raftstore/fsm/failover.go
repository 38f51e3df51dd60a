package fsm

import "github.com/skshohagmiah/clusterkit/internal/topology"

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
	p.Primary = nodeID
	p.PrimaryIncarnation = d.next.Node(nodeID).Incarnation
	for i := range p.Replicas {
		p.Replicas[i].FallingBehind = false // The new primary measures its own copies.
	}
	if d.cachedPrimaryCounts != nil {
		d.cachedPrimaryCounts[nodeID]++
	}
}

// clearPrimary leaves p without a primary. It ends any comparison of positions.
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
	p.Primary = ""
	p.PrimaryIncarnation = 0
	p.HandoverReason = ""
}

// failOver promotes the best in-sync replica on a serving node, after the primary of p has failed. If there is none,
// p stays offline, and an election follows.
func (d *draft) failOver(p *topology.Partition) {
	best := d.bestByState(p, false)
	if best == nil {
		return
	}
	d.setPrimary(p, best.Node)
	d.demoteDownReplicas(p)
	// Learners copied from the previous primary, and may be missing writes that only the in-sync replicas have.
	// A new session makes them copy again, and invalidates their acknowledgements in flight.
	d.restartCopies(p, func(r topology.Replica) bool { return r.State == topology.ReplicaLearner })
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
// acknowledge writes without them. Call it only if p has a primary. An offline partition accepts no writes, so its
// replicas stay in-sync while they are down.
func (d *draft) demoteDownReplicas(p *topology.Partition) {
	d.restartCopies(p, func(r topology.Replica) bool {
		return r.State == topology.ReplicaInSync && !d.next.Active(r.Node)
	})
}
