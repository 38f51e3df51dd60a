package topology

import (
	"cmp"
	"slices"
	"strconv"
)

// Position identifies a write to a partition. A replica at a higher position has newer data.
type Position struct {
	// Known reports whether the position was reported.
	Known bool
	// Epoch and Sequence are usually those of the write. Any pair of numbers works if it increases in lexicographic
	// order, and is equal on all in-sync replicas when no write is in flight. Both are 0 for an empty replica.
	Epoch, Sequence uint64
}

// Compare returns -1 if p is behind q, 0 if they are equal, and +1 if p is ahead of q. An unknown position is behind
// every known one.
func (p Position) Compare(q Position) int {
	if p.Known != q.Known {
		if q.Known {
			return -1
		}
		return 1
	}
	return cmp.Or(cmp.Compare(p.Epoch, q.Epoch), cmp.Compare(p.Sequence, q.Sequence))
}

// String returns the epoch and the sequence, such as "3:1204", or "unknown".
func (p Position) String() string {
	if !p.Known {
		return "unknown"
	}
	return strconv.FormatUint(p.Epoch, 10) + ":" + strconv.FormatUint(p.Sequence, 10)
}

// MayBeComplete reports whether the replica may hold all writes up to its position. That is true of an in-sync replica
// and of one that has only fallen behind. It is false of one that is known to be empty or half copied. A rebuilt table
// store counts as empty until it reports a position, which it has only after it has installed a whole copy.
func (r *Replica) MayBeComplete() bool {
	isEmpty := r.Emptied || r.Position == Position{Known: true} || (r.Rebuilding() && !r.Position.Known)
	return r.State == ReplicaInSync || (!r.Partial && !isEmpty)
}

// HasFullerReplica reports whether r is [Replica.Emptied], and another replica of p is not. Promoting r would then
// erase the data that is left.
func (p *Partition) HasFullerReplica(r *Replica) bool {
	return r.Emptied && slices.ContainsFunc(p.Replicas, func(other Replica) bool { return !other.Emptied })
}

// Election is the evidence that an offline partition has collected to choose its next primary.
//
// Suppose that node-1, node-2 and node-3 stopped in this order, so only node-3 is in-sync. It returns first, but its
// disk may be older than the cluster believes. A write to a table needs two replicas, so the election waits for a
// second one, and then promotes the newer of the two. Kafka's KIP-966 calls this unclean recovery. A store with
// OnPosition waits for the same number, because one disk cannot show that it is older.
type Election struct {
	// Silent lists the running nodes that have a replica and have not reported its position yet.
	Silent []string
	// Down lists the nodes for which [Node.CanServe] is false, and whose disks may have a complete replica.
	Down []string
	// Running is the number of running replicas that may be complete.
	Running int
	// Needed is the number of those that the election waits for. It is [Topology.MinInSyncReplicas],
	// unless fewer are left. Unless a running replica is trusted, it is all that may still return.
	Needed int
	// HasInSync reports whether one of the running replicas is in-sync.
	HasInSync bool
	// StandIn is the ID of a running node whose replica is not in-sync, but has missed no acknowledged write, or "".
	// With it, the election needs no in-sync replica.
	StandIn string
	// HasTrusted reports whether one of the running replicas should have every acknowledged write, because it is
	// in-sync or [Replica.UpToDate], and no report shows that its disk is older.
	HasTrusted bool
}

// Election returns the state of the election of the offline partition p. It returns false if p has no positions to
// compare: it has a single replica, or its nodes report none. Its first in-sync replica to return then wins.
func (t *Topology) Election(p *Partition) (e Election, comparesPositions bool) {
	for _, r := range p.Replicas {
		n := t.Node(r.Node)
		comparesPositions = comparesPositions || n.ReportsPositions
		r.UpToDate = r.UpToDate && !n.HasOwnStore() // Its position need not have the epoch that canStandIn checks.
		if !n.CanServe() {
			if n.State == NodeActive {
				r.ClearPositions() // OnPosition could not ask the store, so zeros do not mean that it is empty.
			}
			if r.MayBeComplete() && n.Storage == StorageDurable {
				e.Down = append(e.Down, r.Node)
			}
			continue
		}
		if r.State == ReplicaInSync && !n.ReportsPositions {
			return Election{}, false
		}
		if n.ReportsPositions && !r.Position.Known {
			e.Silent = append(e.Silent, r.Node)
		}
		if r.MayBeComplete() {
			e.Running++
		}
		e.HasInSync = e.HasInSync || r.State == ReplicaInSync
		if p.canStandIn(&r) {
			e.StandIn = r.Node
		}
		shouldHaveAllWrites := r.State == ReplicaInSync || (r.UpToDate && r.MayBeComplete())
		e.HasTrusted = e.HasTrusted || (shouldHaveAllWrites && !p.isOutdated(&r))
	}
	if !comparesPositions || len(p.Replicas) < 2 {
		return Election{}, false
	}
	e.Needed = e.Running + CountFunc(e.Down, func(id string) bool { return !t.Node(id).Abandoned })
	if e.HasTrusted { // Otherwise any replica that is down may be the newest.
		// A node that runs without its store has already reported what it can.
		e.Needed = min(e.Needed, t.MinInSyncReplicas(p)-CountFunc(e.Down, t.Active))
	}
	return e, true
}

// CanElect reports whether enough replicas of the offline partition p are running to elect one of them. It ignores
// whether they have reported their positions.
func (t *Topology) CanElect(p *Partition) bool {
	e, comparesPositions := t.Election(p)
	isCandidate := func(r Replica) bool { return r.MayWin(t.Node(r.Node)) && !p.HasFullerReplica(&r) }
	switch {
	case !comparesPositions || p.FormerPrimary != "":
		return t.HasServingInSync(p)
	case !slices.ContainsFunc(p.Replicas, isCandidate):
		return false
	}
	isNeeded := func(nodeID string) bool { return t.HasOnlyCopy(p, p.Replica(nodeID)) }
	hasAllWrites := e.HasInSync || e.StandIn != ""
	return e.Running >= e.Needed && (hasAllWrites || p.Lost) && !slices.ContainsFunc(e.Down, isNeeded)
}

// HasServingInSync reports whether an in-sync replica of p is on a node that [Node.CanServe].
func (t *Topology) HasServingInSync(p *Partition) bool {
	return slices.ContainsFunc(p.Replicas, func(r Replica) bool {
		return r.State == ReplicaInSync && t.Node(r.Node).CanServe()
	})
}

// HasOnlyCopy reports whether a replica has reported committed writes that no running replica has reported, and has
// failed again before the election could end.
func (t *Topology) HasOnlyCopy(p *Partition, down *Replica) bool {
	return !slices.ContainsFunc(p.Replicas, func(r Replica) bool {
		return t.Node(r.Node).CanServe() && r.Position.Compare(down.Committed) >= 0
	})
}

// MayWin reports whether a replica can be promoted without an operator who names it.
func (r *Replica) MayWin(n *Node) bool {
	return n.CanServe() && (!r.Rebuilding() || r.MayBeComplete())
}

// canStandIn reports whether r is [Replica.UpToDate], and its data agrees: it is undamaged, not outdated, and from the
// last epoch or the one before. The failure of r itself may have begun the last epoch, but a larger gap could hide an
// older disk. No replica stands in for those that an operator has given up, because they can never be compared with it.
func (p *Partition) canStandIn(r *Replica) bool {
	isRecent := r.Position.Known && r.Position.Epoch+1 >= p.Epoch
	return r.UpToDate && r.Integrity == IntegritySound && r.MayBeComplete() && isRecent && !p.isOutdated(r) && !p.Lost
}

// isOutdated reports whether r lacks a write that another replica has reported, and that may have been acknowledged.
// Tables know which of their writes are committed. For other stores, any write of a complete replica counts.
func (p *Partition) isOutdated(r *Replica) bool {
	return r.Position.Known && slices.ContainsFunc(p.Replicas, func(other Replica) bool {
		if other.Committed.Known {
			return other.Committed.Compare(r.Position) > 0
		}
		return other.MayBeComplete() && other.Position.Compare(r.Position) > 0
	})
}

// NeedsPosition reports whether p waits for the node to report a position: to compare it, or because the node has
// missed an election. It assumes that the node is active and reports positions.
func (p *Partition) NeedsPosition(nodeID string) bool {
	r := p.Replica(nodeID)
	return p.Absentee(nodeID) != nil || (r != nil && !r.Position.Known && p.ComparesPositionOf(nodeID))
}

// ComparesPositionOf reports whether the position of the node's replica matters. An offline partition compares all.
// Otherwise a replica that is up to date but unverified is compared with the primary.
func (p *Partition) ComparesPositionOf(nodeID string) bool {
	return p.Primary == "" || slices.ContainsFunc(p.Replicas, func(r Replica) bool {
		return r.UpToDate && r.Unverified && (nodeID == r.Node || nodeID == p.Primary)
	})
}

// Absentee is a replica that did not take part in an election, so it may be newer than the winner.
// Its node neither overwrites nor deletes its data until it has reported its position. The record outlives the
// assignment of the replica and the record of its node.
type Absentee struct {
	// Node and UUID identify the node's data directory.
	Node, UUID string
	// Resumed is the position at which the partition resumed. If the absentee has committed a later write, that write
	// is lost.
	Resumed Position
	// Trusted is the ID of a node whose replica took part in the election, and should have had that write.
	Trusted string
	// StandIn reports whether that replica was an [Election.StandIn] instead of in-sync.
	StandIn bool `json:",omitempty"`
	// Acknowledged is a position that the absentee must have reached because it was in-sync, or unknown.
	Acknowledged Position `json:",omitzero"`
}

// IsAhead reports whether the absentee's log, up to the position last, may have a write that the winner lacked.
func (a *Absentee) IsAhead(last Position) bool {
	return last.Compare(a.Resumed) > 0 && (!a.StandIn || !OnlyBeginsEpoch(last, a.Resumed))
}

// OnlyBeginsEpoch reports whether a log that ends at last adds only an epoch mark to the log of a stand-in.
//
// Each epoch begins with an empty entry, which even a primary that refuses writes commits. Suppose that a stand-in has
// failed as the primary at 7:100. Its successor is then at 8:101, without having a further write.
func OnlyBeginsEpoch(last, standIn Position) bool {
	return standIn.Known && last.Epoch == standIn.Epoch+1 && last.Sequence <= standIn.Sequence+1
}

// Absentee returns the node's element of p.Absentees, or nil if there is none.
func (p *Partition) Absentee(nodeID string) *Absentee {
	i := slices.IndexFunc(p.Absentees, func(a Absentee) bool { return a.Node == nodeID })
	if i < 0 {
		return nil
	}
	return &p.Absentees[i]
}
