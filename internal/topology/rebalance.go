package topology

import "time"

// Pause describes a pause of healing (restoring the replication factor) and balancing. Failover continues during a
// pause.
type Pause struct {
	// Session is the Raft index at which the pause started.
	Session uint64
	// Reason is the reason for the pause.
	Reason PauseReason
	// Note is the operator's comment. It has at most 256 printable bytes.
	Note string
	// TTL is the time after which the pause expires, or 0 for no limit. Each leader measures it from when it first
	// sees the pause, so a leader change restarts the timer.
	TTL time.Duration
}

// Rebalance summarizes one series of moves. It starts with the first move, and finishes when the planner has no more
// moves to make.
type Rebalance struct {
	// Session is the Raft index of the first move.
	Session uint64
	// Trigger is the reason for the first move.
	Trigger MoveReason
	// Moves counts the moves that started. Of those, Copies counts the ones that copy data, and Aborted counts the
	// ones that were aborted.
	Moves, Copies, Aborted int
	// Began and Ended are Unix times in milliseconds, by the leader's wall clock. Ended is 0 until Done is true.
	Began, Ended int64
	// Done reports whether the rebalance has finished.
	Done bool
}
