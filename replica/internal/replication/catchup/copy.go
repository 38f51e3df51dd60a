package catchup

import (
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

const (
	// maxOverruns is the number of wasted snapshots at which a copy is falling behind on any link.
	maxOverruns = 2
	// snapshotAdvantage is how many times smaller than the backlog a snapshot must be to replace it.
	snapshotAdvantage = 4
	// A sizeTask reads between minMeasuredBytes and maxMeasuredBytes.
	minMeasuredBytes = 1 << 20
	maxMeasuredBytes = 256 << 20
)

// Pace is what a Copy needs to know about the speed of its follower. lag.Follower implements it.
type Pace interface {
	// IsOutOfSpace reports whether the primary must send the follower no entries.
	IsOutOfSpace() bool
	// IsPrompt reports whether the follower stores new entries promptly.
	IsPrompt() bool
}

// Copy is a primary's record of how one follower catches up. It does nothing while the follower is in-sync.
type Copy struct {
	link     *Link
	tail     *Tail
	follower *replog.Follower
	pace     Pace
	// isRemoved is true after Remove.
	isRemoved bool
	// isLoading is true while a delivery waits for the disk or for a packet.
	isLoading bool

	// snapshotIndex is a lower bound of the position of the last snapshot, or 0 before the first one.
	snapshotIndex uint64
	// snapshotBytes estimates the size of a snapshot, of which the driver has sent snapshotSent.
	snapshotBytes, snapshotSent int64
	// isQueued is true while the snapshot waits for other snapshots.
	isQueued bool
	// isMeasured is true once a sizeTask has started.
	isMeasured bool
	// overruns counts the snapshots whose following entries were discarded too early.
	overruns int

	// received counts the bytes of the current interval.
	received int64
	// The offsets are the ends of the two logs when the interval began. They are valid if sampled is true.
	// followerOffset also requires wasStreaming.
	primaryOffset, followerOffset int64
	sampled, wasStreaming         bool
	receiveRate, writeRate        movingRate
}

// AddCopy reports that the primary of the tail's partition has a new follower on the link's node.
func (l *Link) AddCopy(tail *Tail, follower *replog.Follower, pace Pace) *Copy {
	c := &Copy{link: l, tail: tail, follower: follower, pace: pace}
	l.copies[tail.partition] = c
	return c
}

// Remove reports that the follower's session or the primary's role has ended.
func (c *Copy) Remove() {
	c.isRemoved = true
	if c.link.copies[c.tail.partition] == c {
		delete(c.link.copies, c.tail.partition)
	}
}

// NeededAfter returns the index after which the follower may need entries.
func (c *Copy) NeededAfter() uint64 { return max(c.follower.Match, c.snapshotIndex) }

// Window returns how many bytes from the log in memory may be in flight to the follower. The followers on one node that
// commits do not wait for share a window, as they do for pieces.
func (c *Copy) Window() int {
	window := c.tail.log.config.WindowBytes
	if c.follower.Required {
		return window
	}
	return max(window/max(c.link.catchingUp, 1), window/maxDeliveries)
}

// Schedule starts to load the next piece if the follower needs one, and fills the window of its link. Call it after
// each change of the follower's progress.
func (c *Copy) Schedule() {
	l := c.link
	if _, ok := c.tail.replica.NeedsCatchUpLog(c.follower); ok {
		l.waiting.Push(c.tail.partition)
	}
	if len(l.deliveries) > 0 || l.waiting.Len() > 0 {
		l.startDeliveries()
	}
}

// SnapshotQueued reports that the primary has asked for a snapshot, and has applied the log up to an index.
func (c *Copy) SnapshotQueued(applied uint64) {
	if c.snapshotIndex != 0 && c.NeededAfter() < c.tail.replica.Oldest() {
		c.overruns++
	}
	c.snapshotIndex = applied
	c.snapshotSent = 0
	c.isQueued = true
	c.wasStreaming = false
}

// SnapshotStarting reports that the snapshot has left the queue. It will have at least the index applied.
func (c *Copy) SnapshotStarting(applied uint64) {
	c.isQueued = false
	c.snapshotIndex = applied
}

// SnapshotProgress reports that the driver has sent more bytes of the snapshot of a span. The argument next is the
// first key that it has not sent, or nil at the end.
func (c *Copy) SnapshotProgress(span kv.Span, bytes int, next []byte) {
	c.received += int64(bytes)
	c.snapshotSent += int64(bytes)
	if next == nil {
		c.snapshotBytes = c.snapshotSent
	} else if c.snapshotSent > minMeasuredBytes {
		c.snapshotBytes = extrapolateSize(span, next, c.snapshotSent)
	}
}

// SnapshotEnded reports that the transfer has ended, successfully or not.
func (c *Copy) SnapshotEnded() { c.isQueued = false }

// extrapolateSize estimates the size of a partition's span from the bytes before a key. It assumes that the buckets
// have equal sizes, and that the key is in the middle of its bucket.
func extrapolateSize(span kv.Span, key []byte, bytes int64) int64 {
	first := format.OrdinalOf(span.Start)
	buckets := float64(format.OrdinalOf(span.End) - first + 1)
	return int64(float64(bytes) * buckets / (float64(format.OrdinalOf(key)-first) + 0.5))
}

// bytesLeft estimates what the follower lacks. It is 0 until the follower has responded.
func (c *Copy) bytesLeft() int64 {
	switch t := c.tail; {
	case c.follower.IsStreaming():
		return t.endOffset() - t.offset(c.follower.Progress())
	case c.snapshotIndex != 0:
		return max(c.snapshotBytes-c.snapshotSent, 0) + t.endOffset() - t.offset(c.snapshotIndex)
	}
	return 0
}

// MeasureSize starts to find the size of a snapshot, if the follower needs one or has a long backlog. A snapshot that
// is much smaller then replaces the backlog. Each copy is measured once, and the node runs one measurement at a time.
func (c *Copy) MeasureSize(layout format.Layout) {
	tracker, log := c.link.tracker, c.tail.log
	if c.follower.Required || c.isMeasured || tracker.isMeasuringSize {
		return
	}
	backlog := c.bytesLeft()
	if c.follower.State != replog.NeedsSnapshot && (c.tail.IsEmpty() || backlog <= int64(log.config.WindowBytes)) {
		return
	}
	c.isMeasured = true
	tracker.isMeasuringSize = true
	limit := min(max(backlog/snapshotAdvantage, minMeasuredBytes), maxMeasuredBytes)
	log.env.StartTask(&sizeTask{copy: c, span: layout.Span(c.tail.partition), limit: limit})
}

// sizeTask finds the size of a snapshot. Above limit, the result is an estimate.
type sizeTask struct {
	copy         *Copy
	span         kv.Span
	limit, bytes int64
}

// Run implements Task.
func (s *sizeTask) Run(_ Files, store kv.Reader) error {
	iterator, err := store.NewIterator(s.span)
	if err != nil {
		return err
	}
	for ok := iterator.SeekGE(s.span.Start); ok; ok = iterator.Next() {
		s.bytes += int64(len(iterator.Key()) + len(iterator.Value()))
		if s.bytes > s.limit {
			s.bytes = extrapolateSize(s.span, iterator.Key(), s.bytes)
			break
		}
	}
	return iterator.Close()
}

// Finish implements Task. It replaces a long backlog by a small snapshot. Only a follower's first snapshot can start
// this way, so the choice cannot cause a loop.
func (s *sizeTask) Finish(err error) {
	c, env := s.copy, &s.copy.tail.log.env
	c.link.tracker.isMeasuringSize = false
	if err != nil || c.isRemoved {
		return
	}
	if c.snapshotSent <= minMeasuredBytes {
		c.snapshotBytes = s.bytes
	}
	isCheaper := s.bytes <= s.limit && s.bytes*snapshotAdvantage < c.bytesLeft()
	if isCheaper && c.snapshotIndex == 0 && !c.follower.Required && env.CanSendSnapshot(c.tail.partition) {
		c.tail.replica.PreferSnapshot(c.follower)
		env.SnapshotPreferred(c.tail.partition)
	}
}
