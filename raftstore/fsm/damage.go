package fsm

import (
	"maps"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// Damaged replicas
//
// A damaged replica cannot read some of its stored keys. It still stores new writes, and its other keys are valid.
// Suppose that node-1 is the primary of three in-sync replicas, and finds a bad block:
//
//  1. It reports the damage with ReportDamage.
//  2. The planner moves the primary role to an intact replica, say node-2, with an ordinary move. A replica that is
//     not the primary skips this step.
//  3. Once the primary is intact, the replica of node-1 becomes a learner. It keeps its data.
//  4. Node-1 repairs it and reports that. Node-2 then adds it to the in-sync set.
//
// A repair does not depend on step 3. A damaged replica therefore stays in the in-sync set, and may rejoin it, while
// the primary is damaged too or while writes need the replica for MinInSyncReplicas. Damage never stops all writes.
//
// A replica whose state machine has stopped follows the same steps, with a mark of its own.
//
// Invariants:
//
//   - After each entry, no replica is due for step 3; see nextDamagedToDemote.
//   - No move unassigns a replica that may have the last intact copy of a key; see topology.Topology.Needs.

// ReportDamage reports damage or repairs in the replicas of an active incarnation. It ignores the partitions of
// which the node has no replica.
type ReportDamage struct {
	Node        string
	Incarnation uint64
	Damaged     map[int]bool // by partition index; false reports a repair
	// Stopped has new values of Replica.MachineStopped, by partition index.
	Stopped map[int]bool `json:",omitempty"`
}

func (c ReportDamage) apply(d *draft) Outcome {
	if !d.isActiveIncarnation(c.Node, c.Incarnation) {
		return conflict(reasonInactiveIncarnation)
	}
	outcome := unchanged("the replicas already have these flags")
	for _, i := range slices.Sorted(maps.Keys(c.Damaged)) {
		event := topology.EventRepaired
		if c.Damaged[i] {
			event = topology.EventDamageFound
		}
		p, ok := d.lookupPartition(i)
		if !ok || p.Replica(c.Node) == nil || !p.Replica(c.Node).Allows(event) {
			continue
		}
		d.advanceReplica(d.mutablePartition(i).Replica(c.Node), event)
		outcome = changed()
	}
	for _, i := range slices.Sorted(maps.Keys(c.Stopped)) {
		p, ok := d.lookupPartition(i)
		if ok && p.Replica(c.Node) != nil && p.Replica(c.Node).MachineStopped != c.Stopped[i] {
			r := d.mutablePartition(i).Replica(c.Node)
			r.MachineStopped, r.Missed = c.Stopped[i], false
			outcome = changed()
		}
	}
	return outcome
}

// discardDamaged accepts the loss of the keys that the primary cannot repair. As after an unclean promotion, all other
// replicas copy the partition from it.
func (d *draft) discardDamaged(p *topology.Partition, nodeID string) Outcome {
	switch {
	case p.Primary == "" || !p.NoIntactReplica():
		return conflict("the partition is offline or has an intact replica: check its status again")
	case p.Primary != nodeID:
		return conflict("only the primary can discard damaged keys: promote " + p.Primary)
	case p.Serving() != nodeID:
		return conflict("the primary is transferring its role: try again")
	case p.Replica(nodeID).Discarding():
		return unchanged("the primary already discards its damaged keys")
	}
	p = d.mutablePartition(p.Index)
	d.restartCopies(p, func(r topology.Replica) bool { return r.Node != nodeID && r.TakesWrites() })
	d.setPrimary(p, nodeID)
	d.advanceReplica(p.Replica(nodeID), topology.EventDiscardAllowed)
	p.PreviousDiscardEpoch = p.DiscardEpoch
	p.DiscardEpoch, p.LossEpoch = p.Epoch, p.Epoch
	d.recordLoss(p)
	d.cancelMoveIfInvalid(p)
	return changed()
}

// CanServeAllKeys reports whether r is intact, and on an active node whose disk responds.
func CanServeAllKeys(t *topology.Topology, r *topology.Replica) bool {
	return r.Intact() && t.Active(r.Node) && t.Node(r.Node).Impairment != topology.ImpairmentDiskStuck
}

// hasIntactPrimary reports whether the primary of p can serve all keys.
func hasIntactPrimary(t *topology.Topology, p *topology.Partition) bool {
	primary := p.Replica(p.Primary)
	return primary != nil && CanServeAllKeys(t, primary)
}

// nextDamagedToDemote returns a damaged replica that must leave the in-sync set now, or nil.
func nextDamagedToDemote(t *topology.Topology, p *topology.Partition) *topology.Replica {
	i := slices.IndexFunc(p.Replicas, func(r topology.Replica) bool {
		return r.Damaged() && r.State == topology.ReplicaInSync
	})
	if i < 0 || !hasIntactPrimary(t, p) || p.InSync() <= t.MinInSyncReplicas(p) {
		return nil
	}
	return &p.Replicas[i]
}

// demoteDamagedReplicas removes the damaged replicas of partition i from the in-sync set, where that is possible.
func (d *draft) demoteDamagedReplicas(i int) {
	for nextDamagedToDemote(&d.next, d.next.Partitions[i]) != nil {
		p := d.mutablePartition(i)
		d.advanceReplica(nextDamagedToDemote(&d.next, p), topology.EventRestarted)
		d.cancelMoveIfInvalid(p)
	}
}

const reasonAwaitsRepair = "the replica is damaged: wait for its repair"

// AwaitsRepair reports whether the learner r must be repaired before it may become in-sync.
func AwaitsRepair(t *topology.Topology, p *topology.Partition, r *topology.Replica) bool {
	return r.Damaged() && hasIntactPrimary(t, p) && p.InSync() >= t.MinInSyncReplicas(p)
}

// checkDamage verifies that no damaged replica is in-sync without a reason.
func checkDamage(t *topology.Topology, p *topology.Partition, report reportFunc) {
	if r := nextDamagedToDemote(t, p); r != nil {
		report("%s is damaged and in-sync, although the partition does not need it", r.Node)
	}
}
