package format

import (
	"cmp"
	"math"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// ClockKind selects one of the clocks that measure TTLs.
type ClockKind uint8

const (
	// PartitionClock advances only while the partition accepts writes.
	PartitionClock ClockKind = iota
	// WallClock is the time since the Unix epoch on this node.
	WallClock
	// ClockKinds is the number of clocks.
	ClockKinds
)

const (
	// Never is a time that no clock reaches.
	Never = time.Duration(math.MaxInt64)
	// MaxWallTime is the latest time of the wall clock, and its latest deadline. It is in the year 2262.
	MaxWallTime = Never - 1
)

// Clocks has the time of each clock.
type Clocks [ClockKinds]time.Duration

// Deadline says when a record expires, or is 0 if it does not. The highest bit is the ClockKind, and the others are
// the time of that clock. The deadlines of each clock are therefore one ordered range of the expiry index.
type Deadline uint64

const deadlineTimeBits = 63

// At returns the deadline at a time of the clock. The time must not be negative.
func (k ClockKind) At(t time.Duration) Deadline {
	return Deadline(k)<<deadlineTimeBits | Deadline(t) //#nosec G115 -- not negative
}

// Clock returns the clock that measures the deadline.
func (d Deadline) Clock() ClockKind { return ClockKind(d >> deadlineTimeBits) } //#nosec G115 -- one bit

// Time returns the time of that clock at which the record expires.
func (d Deadline) Time() time.Duration { return time.Duration(d & math.MaxInt64) } //#nosec G115 -- 63 bits

// DeadlineOf returns the deadline of the record that a put writes at this time.
func (c Clocks) DeadlineOf(m *protocol.Mutation) Deadline {
	remaining := cmp.Or(m.Remaining, m.TTL)
	switch {
	case m.TTL <= 0:
		return 0
	case m.Deadline > 0:
		return WallClock.At(min(time.Duration(m.Deadline), MaxWallTime))
	case m.WallClock:
		return WallClock.At(c[WallClock] + min(remaining, MaxWallTime-c[WallClock]))
	}
	return PartitionClock.At(c[PartitionClock] + remaining)
}
