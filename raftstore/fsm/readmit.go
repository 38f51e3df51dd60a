package fsm

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// Replicas that have missed nothing
//
// Suppose that a, b and c have a partition whose writes need two replicas. Node c fails, and then b. Node a now refuses
// all writes, so b misses none, and is marked as Replica.UpToDate. Kafka's KIP-966 reasons in the same way.
//
// For tables, that lets b stand in for a in an election. A program's own store gains more, because it could only catch
// up by copying the whole partition: when b returns, it is readmitted to the in-sync set without a copy. Node c has
// missed writes, and copies as usual. The same rule ends the outage after a stop of all nodes, and lets b take over if
// a returns with an empty store.
//
// If b has crashed, its disk may have lost its last writes. It is then Replica.Unverified, and is readmitted only if
// it reports the same position as the primary. Without OnPosition it copies, unless it has a proof of its own; see
// RegisterNode.StoppedIncarnation.

// markUpToDateReplicas maintains Replica.UpToDate for partition i.
func (d *draft) markUpToDateReplicas(i int, hasTables bool) {
	p := d.next.Partitions[i]
	hasOwnStores := slices.ContainsFunc(p.Replicas, d.hasOwnStore)
	refusesWrites := p.InSync() < d.next.MinInSyncReplicas(p) && (hasTables || hasOwnStores)
	for k, r := range p.Replicas {
		upToDate := refusesWrites && r.State != topology.ReplicaInSync && (r.UpToDate || d.wasInSync(i, r.Node)) &&
			!d.hasFoundRollback(r.Node) && (!hasOwnStores || d.mayBeReadmitted(p, r))
		if r.UpToDate != upToDate {
			d.mutablePartition(i).Replicas[k].UpToDate = upToDate
		}
	}
}

// wasInSync reports whether the node had an in-sync replica of partition i before this entry.
func (d *draft) wasInSync(i int, nodeID string) bool {
	if i >= len(d.base.Partitions) {
		return false
	}
	before := d.base.Partitions[i].Replica(nodeID)
	return before != nil && before.State == topology.ReplicaInSync
}

// hasFoundRollback reports whether this entry has found that the node's disk lacks acknowledged writes.
func (d *draft) hasFoundRollback(nodeID string) bool {
	before := d.base.Node(nodeID)
	return before != nil && d.next.Node(nodeID).Rollbacks > before.Rollbacks
}

// hasOwnStore reports whether r has data besides tables.
func (d *draft) hasOwnStore(r topology.Replica) bool { return d.next.Node(r.Node).HasOwnStore() }

// mayBeReadmitted reports whether an own store that has left the in-sync set can still do without a copy.
func (d *draft) mayBeReadmitted(p *topology.Partition, r topology.Replica) bool {
	needsCopies := func(other topology.Replica) bool { // Without Write there is no minimum. Tables must catch up.
		n := d.next.Node(other.Node)
		return !n.StoreUsesWrite || !n.HasOwnStore() || n.HasTables
	}
	hasLostWrites := p.LossIndex == d.index // r may have some that the primary now lacks.
	if r.State != topology.ReplicaOut || r.Missed || r.Emptied || hasLostWrites ||
		slices.ContainsFunc(p.Replicas, needsCopies) {
		return false
	}
	if primary := p.Replica(p.Primary); primary != nil && primary.Position.Known && r.Position.Known {
		return r.Position == primary.Position && d.next.Node(p.Primary).CanServe() && d.next.Node(r.Node).CanServe()
	}
	return !r.Unverified || d.next.Node(r.Node).ReportsPositions
}

// readmitReplicas makes the own stores of partition i in-sync that are up to date and running. It reports whether
// there were any. markUpToDateReplicas must have run before, because it compares the positions.
func (d *draft) readmitReplicas(i int) (hasReadmitted bool) {
	for k := range d.next.Partitions[i].Replicas {
		p := d.next.Partitions[i]
		r, primary := p.Replicas[k], p.Replica(p.Primary)
		if !r.UpToDate || (primary == nil && p.InSync() > 0) || !d.hasOwnStore(r) || p.Absentee(r.Node) != nil {
			continue
		}
		isVerified := !r.Unverified || (r.Position.Known && primary != nil && primary.Position.Known)
		if isVerified && d.next.Node(r.Node).CanServe() {
			p, hasReadmitted = d.mutablePartition(i), true
			d.advanceReplica(&p.Replicas[k], topology.EventReadmitted)
			if primary == nil {
				d.tryBringOnline(p, onlineOptions{})
				d.cancelMoveIfInvalid(p)
			}
		}
	}
	return hasReadmitted
}

// forgetComparedPositions clears the positions that partition i no longer needs, so that none is used after a write.
func (d *draft) forgetComparedPositions(i int) {
	p := d.next.Partitions[i]
	for k, r := range p.Replicas {
		if r.Position.Known && !p.ComparesPositionOf(r.Node) {
			d.mutablePartition(i).Replicas[k].ClearPositions()
		}
	}
}
