package tablestate

import (
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// Wall-clock deadlines
//
// A login token needs the opposite of a lock: it must expire on time, even during an outage or in a backup. Its
// deadline is therefore a time of the wall clock. Suppose a token is written at 12:00 with a TTL of an hour, and the
// cluster is down from 12:30 to 14:00. The first read after that logs the expiry, and finds no token.
//
// Each deadline names its clock, so the engine needs no table options, and a change of the option leaves existing
// records alone. Both kinds share the expiry index and the sweep.
//
// Wall clocks differ between nodes, and jump in both directions. Invariants:
//
//   - Only the primary's clock sets a deadline or expires a record, and both go through the log. A wrong clock thus
//     changes when a record expires. It cannot make replicas differ, or bring a record back.
//   - No operation uses a record whose deadline had passed on this node when the operation started. A primary that
//     cannot log the expiry fails the operation, and a stale read goes to the primary. Neither may report the key as
//     absent, because a later primary with a slower clock would still have it. Only OpChanges reports the past.
//   - The engine keeps no maximum of the wall clock. After a jump to a distant year, a maximum would outlast the
//     correction of the clock.

// SetWallTime sets the wall clock of the following inputs, as the time since the Unix epoch. It may jump in both
// directions. A time before 1970 counts as the start of 1970.
func (e *Evaluator) SetWallTime(now time.Duration) { e.wallTime = min(max(now, 0), format.MaxWallTime) }

// clocks returns the given time of a partition's clock together with the current wall time.
func (e *Evaluator) clocks(partitionTime time.Duration) format.Clocks {
	return format.Clocks{format.PartitionClock: partitionTime, format.WallClock: e.wallTime}
}

// isPastWallDeadline reports whether the record has a wall-clock deadline that has passed on this node.
func (e *Evaluator) isPastWallDeadline(r format.Record) bool {
	return r.Deadline.Clock() == format.WallClock && r.Deadline.Time() <= e.wallTime
}

// requireExpiry expires the overdue records among op.keys. stored holds the result of a pinned lookup. It fails the
// operation if a record remains whose wall-clock deadline has passed.
func (e *Evaluator) requireExpiry(op *Operation, stored []format.Record) bool {
	p := op.partition
	if p.expireOverdue(op.keys, stored) {
		return true
	}
	for i := range stored {
		if e.isPastWallDeadline(p.primary.overlay.current(op.keys[i], stored[i]).Record) {
			e.failUnloggedExpiry(op)
			return false
		}
	}
	return true
}

// failUnloggedExpiry fails an operation that depends on an expiry which the serving primary cannot log now.
func (e *Evaluator) failUnloggedExpiry(op *Operation) {
	const condition = "the deadline of a key has passed, and the primary cannot log its expiry: "
	if p := op.partition; !p.primary.CanCommit() {
		e.fail(op, protocol.StatusTooFewReplicas, condition+p.describeTooFewReplicas())
		return
	}
	e.fail(op, protocol.StatusOverloaded, condition+"the log is full")
}
