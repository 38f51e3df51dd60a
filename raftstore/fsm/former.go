package fsm

import (
	"slices"
	"sort"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// Former replicas
//
// A node deletes every partition that is not assigned to it. That is safe for a running node, because a move settles
// only after the remaining replicas have responded. A node that was down deletes much later, when those replicas may
// be gone. It cannot even trust the topology that it finds: after a power failure, dead nodes are listed as active
// until their leases expire. Its replicas therefore take a detour:
//
//  1. removeReplica records each replica that it takes from a durable node that is down.
//  2. The node's registration assigns those replicas again. The node never sees itself active without them.
//  3. Each one leaves with an ordinary move, which settles when all active nodes have applied it. If the partition is
//     offline or needs the replica, it stays as a learner, and an operator can promote it.

// removeReplica removes the node's replica from p, which must be mutable and have that replica.
func (d *draft) removeReplica(p *topology.Partition, nodeID string) {
	n, r := d.next.Node(nodeID), p.Replica(nodeID)
	if n.State == topology.NodeDown && n.Storage == topology.StorageDurable {
		replicas := d.next.FormerReplicas(n.UUID)
		i := sort.Search(len(replicas), func(i int) bool { return replicas[i].Partition > p.Index })
		d.setFormerReplicas(n.UUID, slices.Insert(slices.Clone(replicas), i, r.Former(p.Index)))
	}
	deleteReplica(p, nodeID)
}

// setFormerReplicas replaces the former replicas of a data directory. If there are too many directories, it forgets
// the one that has been unchanged for the longest time.
func (d *draft) setFormerReplicas(uuid string, replicas []topology.FormerReplica) {
	var disks []topology.AbsentDisk
	for _, disk := range d.next.AbsentDisks {
		if disk.UUID != uuid {
			disks = append(disks, disk)
		}
	}
	if len(replicas) > 0 {
		disks = append(disks, topology.AbsentDisk{UUID: uuid, Replicas: replicas})
	}
	d.next.AbsentDisks = disks[max(0, len(disks)-topology.MaxAbsentDisks):]
}

// reassignFormerReplicas gives a node that has just registered its former replicas.
func (d *draft) reassignFormerReplicas(n *topology.Node) {
	replicas := d.next.FormerReplicas(n.UUID)
	if len(replicas) == 0 {
		return
	}
	d.setFormerReplicas(n.UUID, nil)
	if n.Storage != topology.StorageDurable {
		return // The process ignores the data of an earlier one.
	}
	for _, former := range replicas {
		p := d.mutablePartition(former.Partition)
		addReplica(p, former.Reassign(n.ID, d.index))
		if p.Move == nil && d.next.CanSpare(p, n.ID, topology.AbsenceUnassign) {
			d.startMove(p, topology.Move{From: n.ID, Reason: topology.ReasonHeal})
		}
	}
}

// markFormerReplicasAsRebuilding records that a data directory no longer has the tables of its former replicas.
// It reports whether that has changed anything.
func (d *draft) markFormerReplicasAsRebuilding(uuid string) bool {
	before := d.next.FormerReplicas(uuid)
	after := slices.Clone(before)
	for i, former := range before {
		after[i] = topology.FormerReplica{
			Partition: former.Partition, Integrity: topology.IntegrityRebuilding, Partial: former.Partial,
			Emptied: former.Emptied,
		}
	}
	if slices.Equal(before, after) {
		return false
	}
	d.setFormerReplicas(uuid, after)
	return true
}

// splitFormerReplicas adds the children of a split from count partitions, because their keys are on the same disks.
func (d *draft) splitFormerReplicas(count int) {
	d.next.AbsentDisks = slices.Clone(d.next.AbsentDisks)
	for k, disk := range d.next.AbsentDisks {
		replicas := slices.Clone(disk.Replicas)
		for _, child := range disk.Replicas {
			child.Partition += count
			replicas = append(replicas, child)
		}
		d.next.AbsentDisks[k].Replicas = replicas
	}
}

// checkFormerReplicas verifies the invariants of Topology.AbsentDisks.
func checkFormerReplicas(t *topology.Topology, report reportFunc) {
	if len(t.AbsentDisks) > topology.MaxAbsentDisks {
		report("%d absent disks, at most %d", len(t.AbsentDisks), topology.MaxAbsentDisks)
		return
	}
	for _, disk := range t.AbsentDisks {
		n := t.NodeByUUID(disk.UUID)
		if n != nil && n.State == topology.NodeActive {
			report("node %s is active, but has former replicas", n.ID)
		}
		previous := -1
		for _, former := range disk.Replicas {
			if former.Partition <= previous || former.Partition >= len(t.Partitions) {
				report("the former replicas of %.80q are not sorted, or have no partition", disk.UUID)
				break
			}
			previous = former.Partition
			if p := t.Partitions[former.Partition]; n != nil && p != nil && p.Replica(n.ID) != nil {
				report("node %s has both a replica and a former replica of %s", n.ID, p.ID)
				break
			}
		}
	}
}
