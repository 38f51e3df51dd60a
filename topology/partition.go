package topology

import "strconv"

// ReplicaState is the replication state of one replica.
type ReplicaState uint8

const (
	// ReplicaLearner is copying the partition, or will do so when its node returns. A learner does not count toward
	// the replication factor. Only an unclean promotion can make it the primary.
	ReplicaLearner ReplicaState = iota + 1
	// ReplicaInSync has every acknowledged write and can become the primary.
	ReplicaInSync
	// ReplicaLeaving has been replaced. It keeps its data until every node has applied the change.
	ReplicaLeaving
	// ReplicaError means that the copy failed permanently, because the application's hook failed repeatedly. The
	// planner assigns the partition to another node. The state lasts until the replica is replaced or reset, or its
	// node restarts.
	ReplicaError
	// ReplicaLagging has a complete copy, but its tables may lack the latest acknowledged writes. The primary has
	// stopped waiting for it, for example because its node is far away or has paused. It follows the log of the tables,
	// and is in-sync again when it keeps up. Until then it does not count toward the replication factor, and a failover
	// does not promote it.
	//
	// Only tables lag. The replica must still receive every write to the application's own storage, and its role stays
	// RoleReplica, so no hook runs.
	ReplicaLagging
)

// String returns "learner", "in_sync", "leaving", "error" or "lagging", as in the JSON documents.
func (s ReplicaState) String() string {
	return enumName("ReplicaState", s, "learner", "in_sync", "leaving", "error", "lagging")
}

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

// MoveStage is the current stage of a move.
type MoveStage uint8

const (
	// StagePrepare waits for the target, a learner, to copy the partition.
	StagePrepare MoveStage = iota + 1
	// StageRevoke waits for the source, which is the primary, to stop accepting writes. The target is in-sync.
	StageRevoke
	// StageSettle waits for every node to apply the change. The source is in state ReplicaLeaving.
	StageSettle
)

// String returns "prepare", "revoke" or "settle".
func (s MoveStage) String() string { return enumName("MoveStage", s, "prepare", "revoke", "settle") }

// MoveReason is the reason why a move was started.
type MoveReason string

const (
	// ReasonHeal restores the replication factor.
	ReasonHeal MoveReason = "heal"
	// ReasonBalance evens out replicas or primaries after a node joins, leaves, or changes its weight or zone.
	ReasonBalance MoveReason = "balance"
	// ReasonDrain moves load off a node that is draining, about to restart, or flapping.
	ReasonDrain MoveReason = "drain"
	// ReasonStop moves a replica off a stopping node, because no other replica would keep the partition online.
	ReasonStop MoveReason = "stop"
	// ReasonDisk moves a replica off a node that is full or above [WatermarkHigh].
	ReasonDisk MoveReason = "disk"
	// ReasonManual is a move that an operator requested.
	ReasonManual MoveReason = "manual"
	// ReasonSplit stops writes to a partition so that it can be split. See [Splitting].
	ReasonSplit MoveReason = "split"
)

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

// PartitionID returns the ID of the partition with the given index, such as "partition-3".
func PartitionID(index int) string { return "partition-" + strconv.Itoa(index) }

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

// PartitionState summarizes the health of a partition for display and monitoring.
type PartitionState string

const (
	// StateUnplaced means that the partition has never had a replica.
	StateUnplaced PartitionState = "unplaced"
	// StateOffline means that the partition was placed but has no primary. See [Topology.OfflineStatus].
	StateOffline PartitionState = "offline"
	// StateMoving means that a move is in progress.
	StateMoving PartitionState = "moving"
	// StateDegraded means that the partition has fewer in-sync replicas than the replication factor.
	StateDegraded PartitionState = "degraded"
	// StateHealthy means that the partition has a primary and enough in-sync replicas.
	StateHealthy PartitionState = "healthy"
	// StateUnknown means that the reporting node cannot reach a quorum, so its topology may be stale.
	// [Partition.State] returns it only for partitions from [Topology.Unconfirmed].
	StateUnknown PartitionState = "unknown"
)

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

// Stamp is the logical timestamp of a write. Send it to the replicas with the write, and store it with the value.
// All nodes agree on the order of two stamps, so use [Stamp.After] to decide which value of a key is newer.
type Stamp struct {
	// Partition is the index of the key's partition.
	Partition int
	// Epoch is the primary's epoch, and Sequence increases with each of the primary's writes.
	Epoch, Sequence uint64
	// Version is the Partition.Version at which the write started. A replica must have applied that version of the
	// topology before it accepts the write.
	Version uint64
}

// After reports whether s is newer than other. Both stamps must belong to the same partition.
func (s Stamp) After(other Stamp) bool {
	return s.Epoch > other.Epoch || (s.Epoch == other.Epoch && s.Sequence > other.Sequence)
}
