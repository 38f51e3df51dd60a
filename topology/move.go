package topology

import "time"

// Move is a planned relocation of one replica, or of the primary role. It has one of these forms:
//
//	From and To set         To copies the partition and then replaces From.
//	only To set             To becomes an additional replica.
//	only From set           From is removed.
//	RoleOnly                To, which is in-sync, takes the primary role from From. Both replicas stay.
//	RoleOnly, From == To    The partition is being split.
//
// The source is kept if the partition cannot spare it, for example because another replica has failed during the move.
type Move struct {
	// From is the ID of the source node, and To is the ID of the target node.
	From, To string
	// RoleOnly reports whether only the primary role moves, without any data.
	RoleOnly bool
	// Stage is the current stage.
	Stage MoveStage
	// Reason is the reason why the move was started.
	Reason MoveReason
}

// MoveStage is the current stage of a move. A move passes the stages in this order, and skips those that do not apply.
// For example, the move of a replica that is not the primary has only StagePrepare and StageSettle.
type MoveStage uint8

const (
	// StagePrepare waits for the target, a learner, to copy the partition.
	StagePrepare MoveStage = iota + 1
	// StageRelease waits for the source, which is the primary, to end its jobs and routed requests. It serves until
	// then, because they may write to the partition. A split ends only jobs, and waits for those of all partitions.
	StageRelease
	// StageRevoke waits for the source, which is the primary, to stop accepting writes. The target is in-sync.
	StageRevoke
	// StageDrained occurs only in a split. The primary has stopped writing, and waits for those of other partitions.
	StageDrained
	// StageSettle waits for every node to apply the change. The source is in state ReplicaLeaving.
	StageSettle
)

// String returns "prepare", "release", "revoke", "drained" or "settle".
func (s MoveStage) String() string {
	return enumName("MoveStage", s, "prepare", "release", "revoke", "drained", "settle")
}

// MoveReason is the reason why a move was started.
type MoveReason string

const (
	// ReasonHeal restores the replication factor.
	ReasonHeal MoveReason = "heal"
	// ReasonBalance evens out replicas or primaries after a node joins, leaves, or changes its weight or zone.
	ReasonBalance MoveReason = "balance"
	// ReasonLoad moves a primary role to relieve a node that has more than its share of the requests.
	ReasonLoad MoveReason = "load"
	// ReasonSingleton moves a primary role, and with it a singleton, to a node that runs fewer singletons.
	ReasonSingleton MoveReason = "singleton"
	// ReasonWork moves a partition off a node on which a job has kept failing, or which does not declare the singleton
	// whose home the partition is.
	ReasonWork MoveReason = "work"
	// ReasonDrain moves load off a node that is draining, about to restart, or flapping.
	ReasonDrain MoveReason = "drain"
	// ReasonStop moves a replica off a stopping node, because no other replica would keep the partition online.
	ReasonStop MoveReason = "stop"
	// ReasonDisk moves a replica off a node that is full or above its high disk watermark.
	ReasonDisk MoveReason = "disk"
	// ReasonManual is a move that an operator requested.
	ReasonManual MoveReason = "manual"
	// ReasonPin returns the primary role to the node on which an operator has pinned it. See [PinPrimary].
	ReasonPin MoveReason = "pin"
	// ReasonSplit stops writes to a partition so that it can be split.
	ReasonSplit MoveReason = "split"
)

// Rebalance summarizes one series of moves. It starts with the first move, and finishes when the planner has no more
// moves to make.
type Rebalance struct {
	// Trigger is the reason for the first move.
	Trigger MoveReason
	// Moves counts the moves that have started. Copies counts those that copy data, and Aborted the aborted ones.
	Moves, Copies, Aborted int
	// Done reports whether the rebalance has finished.
	Done bool
}

// Pause describes a pause of healing (restoring the replication factor) and balancing. Failover continues during a
// pause.
type Pause struct {
	// Reason is the reason for the pause.
	Reason PauseReason
	// Note is the operator's comment. It has at most 256 printable bytes.
	Note string
	// TTL is the time after which the pause expires, or 0 for no limit. A change of the Raft leader restarts the timer.
	TTL time.Duration
}

// PauseReason is the reason why healing and balancing are paused.
type PauseReason string

const (
	// PauseOperator means that an operator requested the pause.
	PauseOperator PauseReason = "operator"
	// PauseMassFailure means that the leader paused automatically, because many nodes failed at the same time.
	// Copying all of their replicas could overload the remaining nodes.
	PauseMassFailure PauseReason = "mass_failure"
)
