package topology

// Replica describes one node's replica of a partition.
type Replica struct {
	// Node is the ID of the node that stores the replica.
	Node string
	// State is the replication state.
	State ReplicaState
	// Session is the Raft index at which the replica last started to copy or to leave. It does not change when the
	// replica becomes in-sync or lagging. The cluster rejects an acknowledgement that carries an earlier session.
	Session uint64
	// EvictedAt is the Raft index at which the primary's tables last stopped waiting for the replica, or 0.
	// See [Replica.LogSession].
	EvictedAt uint64 `json:",omitempty"`
	// Problem is the error that last put the replica into ReplicaError. It stays set while the copy is retried,
	// until the replica is in-sync.
	Problem string `json:",omitempty"`
	// Missed reports whether the replica missed a write, so that the primary removed it from the in-sync set. It is
	// cleared when the replica catches up. A removal for a short network outage does not set it.
	Missed bool `json:",omitempty"`
	// Damaged reports whether the replica's node has found stored data that is unreadable or wrong. The replica keeps
	// its data, and leaves the in-sync set when an intact replica can serve. The flag survives a restart. It is
	// cleared when the node reports the repair, or loses its data.
	Damaged bool `json:",omitempty"`
	// Discarding reports whether an operator has allowed this damaged replica to delete the keys that it cannot
	// repair. It is then the only in-sync replica. The flag is cleared together with Damaged.
	Discarding bool `json:",omitempty"`
	// Rebuilding reports whether the replica's node has replaced a table store that it could not open, and has not
	// copied the partition again yet. Such a replica is not in-sync, and only an operator can promote it.
	Rebuilding bool `json:",omitempty"`
	// FallingBehind reports whether the replica is catching up, but more slowly than the partition's writes arrive.
	// The primary sets and clears it. It is also cleared when the replica is in-sync or the epoch changes.
	FallingBehind bool `json:",omitempty"`
	// Partial reports whether the application's hook may have begun to copy the partition over the replica's data. Its
	// position then proves nothing, because it stores new writes while it lacks older ones. The flag is set only for
	// programs with OnPosition, and is cleared when the replica is in-sync.
	Partial bool `json:",omitempty"`
	// UpToDate reports whether the replica should have every acknowledged write to tables although it is not in-sync:
	// since it left, the partition has had too few in-sync replicas to accept one. KIP-966 calls it an eligible leader.
	UpToDate bool `json:",omitempty"`
	// Position is the replica's last write, and Committed is the last write that its tables know to be committed.
	// The node reports them while the partition is offline; see [Election]. Otherwise they are unknown.
	Position, Committed Position `json:",omitzero"`
}

// TakesWrites reports whether the replica is in-sync, lagging or a learner. Such a replica must receive every write
// while its node is active.
func (r *Replica) TakesWrites() bool { return r.State == ReplicaInSync || r.CatchingUp() }

// CatchingUp reports whether the replica is a learner or lagging. Such a replica receives writes, and may become
// in-sync.
func (r *Replica) CatchingUp() bool { return r.State == ReplicaLearner || r.State == ReplicaLagging }

// LogSession is the session in which the replica follows the log of the tables. It changes with Session, and also with
// each eviction. A primary that asks to add the replica to the in-sync set names this session. The cluster can then
// reject a request that arrives after a later eviction, when the replica may lack writes again.
func (r *Replica) LogSession() uint64 { return max(r.Session, r.EvictedAt) }

// CopyFailed reports whether the replica's copy has failed, and no retry has succeeded yet.
func (r *Replica) CopyFailed() bool {
	return r.State == ReplicaError || (r.State == ReplicaLearner && r.Problem != "")
}

// Move is a planned relocation of one replica, or of the primary role. It has one of these forms:
//
//	From and To set         To copies the partition and then replaces From.
//	only To set             To becomes an additional replica.
//	only From set           From is removed.
//	RoleOnly                To, which is in-sync, takes the primary role from From. Both replicas stay.
//	RoleOnly, From == To    The partition is being split.
//
// The source is kept if the partition cannot spare it, for example because another replica has failed during the move.
// See [Topology.Needs].
type Move struct {
	// Session is the Raft index at which the move started.
	Session uint64
	// From is the ID of the source node, and To is the ID of the target node.
	From, To string
	// RoleOnly reports whether only the primary role moves, without any data.
	RoleOnly bool
	// Stage is the current stage.
	Stage MoveStage
	// Reason is the reason why the move was started.
	Reason MoveReason
	// Releasing reports, in StageRevoke, whether the source is still ending its jobs and routed requests. It serves as
	// the primary until then, because they may write to the partition. Only a node with Workloads has this step.
	Releasing bool `json:",omitempty"`
	// Drained reports, during a split, whether the primary has finished its in-flight writes.
	Drained bool `json:",omitempty"`
}

// Partition is one shard of the key space. A Partition inside a Topology is immutable and shared between versions.
type Partition struct {
	// ID is "partition-<Index>".
	ID string
	// Index is in the range [0, Config.PartitionCount).
	Index int
	// Epoch is the partition's fencing token. It increases whenever the primary or the primary's incarnation changes,
	// so each epoch has exactly one primary process. Epoch is 0 until the partition is first placed. A restore or a
	// disaster recovery raises it above 2^32, so store all 64 bits.
	Epoch uint64
	// Primary is the ID of the primary's node, or "" while the partition is offline or unplaced. The primary is
	// always an in-sync replica on an active node.
	Primary string
	// PrimaryIncarnation is the Node.Incarnation of the primary, or 0 if there is no primary.
	PrimaryIncarnation uint64
	// Replicas includes the primary and is sorted by node ID.
	Replicas []Replica
	// Move is the move in progress, or nil. A partition has at most one move at a time.
	Move *Move
	// Lost reports whether the partition has lost every in-sync replica, and either they were volatile or an operator
	// has accepted the loss. It then resumes from the newest remaining replica, or empty if there is none.
	Lost bool `json:",omitempty"`
	// Recovered reports whether a disaster recovery has taken the partition offline, and it has not resumed since.
	// The lost nodes may have moved its replicas or written without them, so Losses increases when it resumes.
	Recovered bool `json:",omitempty"`
	// Losses counts possible data losses: the times that a partition with data resumed without an in-sync replica or
	// after a disaster recovery, that a replica returned with committed writes that the partition lacks, or that an
	// operator accepted the loss of damaged keys.
	Losses uint64 `json:",omitempty"`
	// LossIndex is the Raft index at which Losses last increased, or 0.
	LossIndex uint64 `json:",omitempty"`
	// Absentees lists the replicas that have missed an election, oldest first. It has at most 16 elements.
	Absentees []Absentee `json:",omitempty"`
	// DiscardEpoch is the epoch that began when an operator last accepted the loss of damaged keys, or 0. A replica
	// with tables from an earlier epoch must copy them again, because the log does not describe the loss.
	DiscardEpoch uint64 `json:",omitempty"`
	// Mismatch reports whether a scrub has found that the replicas' tables differ, and that no majority agrees. All
	// replicas keep their data and keep serving. The next complete comparison that finds them equal clears the flag.
	Mismatch bool `json:",omitempty"`
	// Version is the Raft index of the last change to this partition.
	Version uint64

	unconfirmed bool // set by Topology.Unconfirmed
}

// Replica returns the partition's replica on the node, or nil if there is none. The result points into p.Replicas.
func (p *Partition) Replica(nodeID string) *Replica {
	for i := range p.Replicas {
		if p.Replicas[i].Node == nodeID {
			return &p.Replicas[i]
		}
	}
	return nil
}

// InSync returns the number of in-sync replicas, including those on nodes that are down.
func (p *Partition) InSync() int {
	return countFunc(p.Replicas, func(r Replica) bool { return r.State == ReplicaInSync })
}

// Lagging returns the number of replicas in state ReplicaLagging.
func (p *Partition) Lagging() int {
	return countFunc(p.Replicas, func(r Replica) bool { return r.State == ReplicaLagging })
}

// Serving returns the ID of the node that may act as the primary now. It returns "" if the partition has no primary,
// or if a move has revoked the primary.
func (p *Partition) Serving() string {
	if p.Move != nil && p.Move.Stage == StageRevoke && !p.Move.Releasing {
		return ""
	}
	return p.Primary
}

// State returns the health of the partition in a cluster with the given replication factor.
func (p *Partition) State(replicationFactor int) PartitionState {
	switch {
	case p.unconfirmed:
		return StateUnknown
	case p.Epoch == 0:
		return StateUnplaced
	case p.Primary == "":
		return StateOffline
	case p.Move != nil:
		return StateMoving
	case p.InSync() < replicationFactor:
		return StateDegraded
	}
	return StateHealthy
}

// Splitting describes a split in progress. A split doubles the number of partitions: with n partitions, partition i
// becomes partitions i and i+n, on the same nodes. The split completes when every primary has stopped writing.
type Splitting struct {
	// Session is the Raft index at which the split started.
	Session uint64
	// Remaining is the number of partitions whose primary may still be writing.
	Remaining int
}

// IsSplit reports whether the move is part of a split.
func (m *Move) IsSplit() bool { return m.RoleOnly && m.From == m.To }

// IsSplitOf reports whether zero or more splits turn count partitions into c.PartitionCount partitions.
func (c Config) IsSplitOf(count int) bool { return isDoublingOf(c.PartitionCount, count) }

// isDoublingOf reports whether n is count times a power of two. count must not be negative.
func isDoublingOf(n, count int) bool {
	for n > count && n%2 == 0 {
		n /= 2
	}
	return n == count
}
