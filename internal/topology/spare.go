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
// The rule counts the replicas that would remain: those that are in-sync and undamaged, on other nodes that are active,
// have not announced a stop, and have a disk that responds. Suppose that a partition with tables has a replication
// factor of 3, and in-sync replicas on the nodes a, b and c:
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
	if r == nil || (absence != AbsenceUnassign && r.State != ReplicaInSync && !r.waitsOnlyForMachine()) {
		return NeedNone
	}
	unassigns := absence == AbsenceUnassign
	// A machine that has stopped here loses nothing by a stop, which may bring its fix. Only the tables count then.
	ignoresMachines := r.MachineStopped && !unassigns
	var remaining, logOnly int
	var othersHaveBadData, othersHaveStopped bool
	for _, other := range p.Replicas {
		n := t.Node(other.Node)
		storesWrites := n.Stays() && n.CanServe() && n.Impairment != ImpairmentDiskStuck
		switch {
		case n.ID == nodeID:
		case other.HasBadData():
			othersHaveBadData = true
		case other.MachineStopped && !ignoresMachines:
			othersHaveStopped = true
			if absence == AbsenceStop && storesWrites && (other.State == ReplicaInSync || other.waitsOnlyForMachine()) {
				logOnly++
			}
		case !storesWrites:
		case other.State == ReplicaInSync, absence == AbsencePlannedStop && other.State == ReplicaLagging &&
			!other.FallingBehind && n.Impairment != ImpairmentDiskFull:
			remaining++
		case other.waitsOnlyForMachine():
			logOnly++
		}
	}
	switch {
	case remaining == 0 && othersHaveBadData:
		return NeedRepair
	case remaining == 0 && othersHaveStopped:
		return NeedMachine
	case remaining == 0, unassigns && p.Primary == "":
		// The replicas of an offline partition may have lost writes. Only its election shows which one is the newest.
		return NeedLastCopy
	case p.isUnfinishedCopy(r):
		return NeedNone // The partition has never counted on this data.
	case unassigns && !p.survivesDeletionOf(r):
		return NeedRepair
	case remaining+logOnly < t.MinInSyncReplicas(p) && t.HasStores():
		return NeedWrites
	case unassigns && remaining < t.Config.ReplicationFactor && remaining < t.replicasToKeep(p, r):
		return NeedReplacement
	}
	return NeedNone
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
