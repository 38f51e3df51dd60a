package topology

import "slices"

// Absence is the way in which a partition would lose a replica. See [Topology.Needs].
type Absence uint8

const (
	// AbsenceStop means that the replica's node stops. The replica stays assigned, and its data stays on disk.
	AbsenceStop Absence = iota + 1
	// AbsenceUnassign means that the replica is removed from the topology, so that its node deletes the data.
	AbsenceUnassign
	// AbsencePlannedStop is an AbsenceStop that first waits for the lagging replicas, which rejoin for it. It does not
	// count on replicas whose machine has stopped, so that the rollout of a faulty build halts.
	AbsencePlannedStop
)

// Need is the reason why a partition cannot spare a replica. The value completes a sentence that starts with the ID
// of the partition.
type Need string

const (
	// NeedNone means that the partition can spare the replica.
	NeedNone Need = ""
	// NeedLastCopy means that no other replica could serve the partition.
	NeedLastCopy Need = "has no other in-sync replica"
	// NeedRepair means that the replica may have the last intact copy of a key, because the partition has damage or
	// a mismatch.
	NeedRepair Need = "has no other intact replica: wait for its repair"
	// NeedMachine means that a state machine has stopped on the other replicas.
	NeedMachine Need = "has a state machine that has stopped on the other replicas: fix or roll back those nodes first"
	// NeedWrites means that the partition would refuse writes. See [Topology.MinInSyncReplicas].
	NeedWrites Need = "would have too few in-sync replicas to accept writes"
	// NeedReplacement means that the partition would stay below the replication factor.
	NeedReplacement Need = "has no in-sync replacement for the replica"
)

// CanSpare reports whether [Topology.Needs] returns NeedNone.
func (t *Topology) CanSpare(p *Partition, nodeID string, absence Absence) bool {
	return t.Needs(p, nodeID, absence) == NeedNone
}

// Needs returns the most serious reason why p cannot do without its replica on the node, or NeedNone. It is the one
// rule behind readiness, a graceful stop, and every stop check, move and removal.
//
// The rule puts each of the other replicas into a class, and decides from their counts. Above all it counts those that
// can serve: they are in-sync and undamaged, on nodes that are active, have not announced a stop, and have a disk that
// responds. Suppose that a partition with tables has a replication factor of 3, and in-sync replicas on a, b and c:
//
//   - Node c can stop, because a and b can accept writes. While c is away, b cannot stop.
//   - The replica on c cannot be unassigned, even after c has been down for a week. It may become the last copy.
//   - Once a move has copied the partition from c to d, the replica on c can go. That holds even if b has fallen behind
//     in the meantime, as long as enough replicas remain to accept writes.
//
// An operator who drains a node accepts fewer replicas if too few nodes remain, but never too few for writes.
//
// Needs takes O(replicas) time for a healthy partition, and otherwise O(nodes).
func (t *Topology) Needs(p *Partition, nodeID string, absence Absence) Need {
	r := p.Replica(nodeID)
	switch {
	case r == nil:
		return NeedNone
	case absence == AbsenceUnassign:
		return t.needsForUnassignment(p, r, t.countOthers(p, r, absence))
	case r.State == ReplicaInSync || r.waitsOnlyForMachine():
		return t.needsForStop(p, t.countOthers(p, r, absence))
	}
	return NeedNone // No write depends on the replica, and a stop keeps its data.
}

// replicaClass says what a replica can do for its partition while another replica is absent.
type replicaClass uint8

const (
	// classServing is the usual class. The replica stores writes, and could be the primary.
	classServing replicaClass = iota
	// classUnavailable means that the replica is not in-sync, or that its node is down, stopping or stuck.
	classUnavailable
	// classBadData means that the replica has data that is unreadable or wrong.
	classBadData
	// classMachineStopped means that the replica cannot serve, because its state machine has stopped.
	classMachineStopped
	// classLogOnly is like classMachineStopped, but the replica's log counts toward the minimum for writes.
	classLogOnly
	// classJoinsForWrites means that the replica is not in-sync, but joins as soon as writes need it. It occurs only
	// while stopped machines are ignored.
	classJoinsForWrites

	classCount
)

// classify returns the class of the replica r on the node n, during the absence of another replica. If
// ignoresMachines is set, only the tables of r matter.
func classify(r *Replica, n *Node, absence Absence, ignoresMachines bool) replicaClass {
	storesWrites := n.Stays() && n.CanServe() && n.Impairment != ImpairmentDiskStuck
	switch {
	case r.HasBadData():
		return classBadData
	case r.MachineStopped && !ignoresMachines:
		if absence == AbsenceStop && storesWrites && (r.State == ReplicaInSync || r.waitsOnlyForMachine()) {
			return classLogOnly
		}
		return classMachineStopped
	case !storesWrites:
		return classUnavailable
	case r.State == ReplicaInSync:
		return classServing
	case absence == AbsencePlannedStop && canRejoin(r, n):
		return classServing // The stop waits until the replica is in-sync.
	case r.waitsOnlyForMachine():
		return classJoinsForWrites
	}
	return classUnavailable
}

// canRejoin reports whether the replica r on the node n is lagging, and can be expected to catch up.
func canRejoin(r *Replica, n *Node) bool {
	return r.State == ReplicaLagging && !r.FallingBehind && n.Impairment != ImpairmentDiskFull
}

// replicaCounts has the number of replicas in each class.
type replicaCounts [classCount]int

// countOthers classifies the replicas of p other than the absent one.
func (t *Topology) countOthers(p *Partition, absent *Replica, absence Absence) (others replicaCounts) {
	// A machine that has stopped here loses nothing by a stop, which may bring its fix. Only the tables count then.
	ignoresMachines := absent.MachineStopped && absence != AbsenceUnassign
	for i := range p.Replicas {
		if r := &p.Replicas[i]; r.Node != absent.Node {
			others[classify(r, t.Node(r.Node), absence, ignoresMachines)]++
		}
	}
	return others
}

// needsForStop decides whether the other replicas can serve p alone for a while.
func (t *Topology) needsForStop(p *Partition, others replicaCounts) Need {
	switch {
	case others[classServing] == 0:
		return others.whyNoneServes()
	case !t.acceptsWritesWith(p, others):
		return NeedWrites
	}
	return NeedNone
}

// needsForUnassignment decides whether the other replicas can replace r permanently. It asks more than needsForStop,
// because the node of r will delete its data.
func (t *Topology) needsForUnassignment(p *Partition, r *Replica, others replicaCounts) Need {
	serving := others[classServing]
	switch {
	case serving == 0:
		return others.whyNoneServes()
	case p.Primary == "":
		// The replicas of an offline partition may have lost writes. Only its election shows which one is the newest.
		return NeedLastCopy
	case p.isUnfinishedCopy(r):
		return NeedNone // The partition has never counted on this data.
	case !p.survivesDeletionOf(r):
		return NeedRepair
	case !t.acceptsWritesWith(p, others):
		return NeedWrites
	case serving < t.Config.ReplicationFactor && serving < t.replicasToKeep(p, r):
		return NeedReplacement
	}
	return NeedNone
}

// whyNoneServes returns the reason to keep the last replica that can serve. It names what an operator must fix first.
func (c replicaCounts) whyNoneServes() Need {
	switch {
	case c[classBadData] > 0:
		return NeedRepair
	case c[classMachineStopped]+c[classLogOnly] > 0:
		return NeedMachine
	}
	return NeedLastCopy
}

// acceptsWritesWith reports whether the counted replicas reach the minimum for writes. A cluster without stores has no
// such minimum.
func (t *Topology) acceptsWritesWith(p *Partition, c replicaCounts) bool {
	return c[classServing]+c[classLogOnly]+c[classJoinsForWrites] >= t.MinInSyncReplicas(p) || !t.HasStores()
}

// waitsOnlyForMachine reports whether only a stopped machine keeps r out of the in-sync set. It receives all writes,
// and joins as soon as they need it.
func (r *Replica) waitsOnlyForMachine() bool {
	return r.MachineStopped && r.State == ReplicaLearner && !r.HasBadData() && !r.FallingBehind && !r.CopyFailed()
}

// LacksRedundancy reports whether p could not spare whichever node stops next, and another copy can change that. A new
// node is not ready until then, because an orchestrator takes its readiness as the signal to delete an old node.
//
// Suppose that a partition with tables has its three replicas on a, b and c, and that a is stopping. Writes need both b
// and c now. If d has joined, the partition lacks redundancy until d is in-sync. Without d it does not, because it
// has every copy that the staying nodes allow.
//
// The result is false if waiting would not help: while p is offline, and while healing is paused or disabled. For the
// same reason a lagging or damaged replica counts as a copy, because the planner does not replace it.
func (t *Topology) LacksRedundancy(p *Partition) bool {
	if p.Primary == "" || t.Pause != nil || t.Settings.HealAfter < 0 {
		return false
	}
	isStayingCopy := func(r Replica) bool {
		isComplete := r.State == ReplicaInSync || r.State == ReplicaLagging || r.Damaged()
		return isComplete && t.Node(r.Node).Stays()
	}
	isNeeded := func(r Replica) bool { return !t.CanSpare(p, r.Node, AbsenceStop) }
	canAddCopy := func(n *Node) bool {
		r := p.Replica(n.ID)
		return n.Stays() && n.CanTakeReplicas() && !t.LacksStoreFor(p, n) && (r == nil || !isStayingCopy(*r))
	}
	return CountFunc(p.Replicas, isStayingCopy) < t.Config.ReplicationFactor && !t.IsStateless(p) &&
		slices.ContainsFunc(p.Replicas, isNeeded) && slices.ContainsFunc(t.Nodes, canAddCopy)
}

// SettledNewcomers returns the active nodes whose Node.Newcomer mark can be cleared. That is the case once no partition
// is offline or lacks redundancy, and the node has been given a replica or cannot expect one.
func (t *Topology) SettledNewcomers() (settled []*Node) {
	empty := make(map[string]bool)
	for _, n := range t.Nodes {
		if n.Newcomer && n.State == NodeActive {
			settled = append(settled, n)
			empty[n.ID] = true
		}
	}
	if len(settled) > 0 && t.DataNodeCount() <= len(t.Partitions)*t.Config.ReplicationFactor {
		t.deleteReplicaHolders(empty)
		settled = slices.DeleteFunc(settled, func(n *Node) bool { return empty[n.ID] && n.CanTakeReplicas() })
	}
	mayLackCopy := func(p *Partition) bool { return p.Primary == "" || t.LacksRedundancy(p) }
	if len(settled) == 0 || slices.ContainsFunc(t.Partitions, mayLackCopy) {
		return nil
	}
	return settled
}

// replicasToKeep returns the number of replicas that must remain if r is unassigned. It returns 0 if only
// the minimum for writes applies.
func (t *Topology) replicasToKeep(p *Partition, r *Replica) int {
	n := t.Node(r.Node)
	if r.State != ReplicaInSync && (p.hasReplaced(r) || n.Draining() || n.Storage != StorageDurable) {
		// A better replica has taken its place, an operator wants it gone, or its data ends with its process anyway.
		return 0
	}
	keep := t.Config.ReplicationFactor
	switch {
	case p.hasReplaced(r):
		// The move does not wait for replicas that are behind, because they may never catch up. But the source stays in
		// place of a replica that is missing, or whose node is down.
		keep -= CountFunc(p.Replicas, func(other Replica) bool {
			return other.Node != r.Node && other.State != ReplicaInSync && !other.CopyFailed() && t.Active(other.Node)
		})
	case n.Draining():
		// The replacement may have come from an earlier move. The drain then ends as if that move had been its own.
		keep -= CountFunc(p.Replicas, func(other Replica) bool {
			return other.State == ReplicaLagging && t.Node(other.Node).CanKeepReplicas()
		})
	}
	if n.Draining() {
		keep = min(keep, t.DataNodeCountFor(p))
	}
	return keep
}

// hasReplaced reports whether r is the source of p's move, and the target is now intact.
func (p *Partition) hasReplaced(r *Replica) bool {
	if p.Move == nil || p.Move.RoleOnly || p.Move.From != r.Node {
		return false
	}
	target := p.Replica(p.Move.To)
	return target != nil && target.Intact()
}

// isUnfinishedCopy reports whether r is the target of p's move, and has never been in-sync. A damaged target is being
// repaired, so it is treated like any other replica.
func (p *Partition) isUnfinishedCopy(r *Replica) bool {
	isTarget := p.Move != nil && p.Move.Stage == StagePrepare && p.Move.To == r.Node
	return isTarget && r.State != ReplicaInSync && !r.Damaged()
}

// survivesDeletionOf reports whether every key of p is known to be readable without r.
//
// Replicas that count as intact may have undetected damage. Only a complete copy proves that every key is readable
// elsewhere. While p has damage, each of its replicas therefore needs an intact replacement. During a mismatch a copy
// proves nothing, because it comes from a primary that may be wrong. A replica whose machine has stopped, such as
// the new one of a faulty build, has nothing that those whose machines run lack.
func (p *Partition) survivesDeletionOf(r *Replica) bool {
	hasBadData := slices.ContainsFunc(p.Replicas, func(other Replica) bool { return other.HasBadData() })
	return !p.Mismatch && (!p.HasDamage() || p.hasReplaced(r) || (r.MachineStopped && !hasBadData))
}
