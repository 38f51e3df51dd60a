package engine

import (
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// Progress of copies
//
// Once per progressInterval, the primary measures how many bytes each learner has received, and how many its partition
// has written. The learners on one node share a link and wait for each other. The estimated time and the decision that
// they fall behind therefore use the sums for the node.

const (
	progressInterval = time.Second
	// rateSmoothing is the time constant of the rates, in intervals.
	rateSmoothing = 4
	// trendIntervals is the score at which a node is falling behind. The score rises by 1 per interval while the
	// backlog grows, and falls by 1 while it shrinks. The state ends at 0.
	trendIntervals = 8
	// maxOverruns is the number of wasted snapshots at which a learner is falling behind on any link.
	maxOverruns = 2
	// snapshotAdvantage is how many times smaller than the backlog a snapshot must be to replace it.
	snapshotAdvantage = 4
	// A sizeMeasurement reads between minMeasuredBytes and maxMeasuredBytes.
	minMeasuredBytes = 1 << 20
	maxMeasuredBytes = 256 << 20
)

// CopyReport asks the driver to set topology.Replica.FallingBehind. The driver may drop it; the engine repeats it.
type CopyReport struct {
	Partition      int
	Epoch, Session uint64
	Node           string
	FallingBehind  bool
}

// CopyStatus is the progress of a learner.
type CopyStatus struct {
	// BytesLeft estimates the rest of the snapshot and of the log.
	BytesLeft      int64
	BytesPerSecond float64
	// SecondsLeft estimates when the learner's node has caught up with this node. It is -1 without an estimate.
	SecondsLeft   float64
	FallingBehind bool
}

// copyState is the primary's record of a learner's catch-up.
type copyState struct {
	// loading is true while a delivery waits for the disk or for a packet.
	loading bool
	// snapshotIndex is a lower bound of the position of the last snapshot, or 0 before the first one.
	snapshotIndex uint64
	// snapshotBytes estimates the size of a snapshot, of which the driver has sent snapshotSent.
	snapshotBytes, snapshotSent int64
	// queued is true while the snapshot waits for other snapshots.
	queued bool
	// measured is true once a sizeMeasurement has started.
	measured bool
	// overruns counts the snapshots whose following entries were discarded too early.
	overruns int

	// received counts the bytes of the current interval.
	received int64
	// The offsets are the ends of the two logs when the interval began. They are valid if sampled is true.
	// learnerOffset also requires wasStreaming.
	primaryOffset, learnerOffset int64
	sampled, wasStreaming        bool
	receiveRate, writeRate       movingRate
}

// movingRate is a moving average of bytes per second.
type movingRate struct {
	perSecond float64
	samples   int
	// lastBytes is the latest sample.
	lastBytes int64
}

func (r *movingRate) add(bytes int64, elapsed time.Duration) {
	r.lastBytes = bytes
	r.samples = min(r.samples+1, rateSmoothing)
	r.perSecond += (float64(bytes)/elapsed.Seconds() - r.perSecond) / float64(r.samples)
}

// copyTotals are the sums for the learners on one node that have a backlog.
type copyTotals struct {
	bytesLeft              int64
	receiveRate, writeRate float64
	// running counts the copies that are not queued. Without one, receiveRate says nothing about the link.
	running int
	// lastGain is by how many bytes the backlog shrank in the latest interval.
	lastGain int64
}

func (t *copyTotals) add(c *copyState, bytesLeft int64) {
	t.bytesLeft += bytesLeft
	t.receiveRate += c.receiveRate.perSecond
	t.writeRate += c.writeRate.perSecond
	t.lastGain += c.receiveRate.lastBytes - c.writeRate.lastBytes
	if !c.queued {
		t.running++
	}
}

// isLosing reports whether the backlog grows. A rate below one byte per second is a remnant of earlier writes.
func (t copyTotals) isLosing() bool {
	return t.running > 0 && t.writeRate >= 1 && t.receiveRate <= t.writeRate
}

func (t copyTotals) secondsLeft() float64 {
	if gain := t.receiveRate - t.writeRate; gain >= 1 {
		return float64(t.bytesLeft) / gain
	}
	return -1
}

// copyTrend decides with hysteresis whether the copies to a node fall behind.
type copyTrend struct {
	score  int
	behind bool
}

// after returns the trend after one more interval.
func (t copyTrend) after(totals copyTotals) copyTrend {
	switch {
	case totals.bytesLeft == 0:
		t.score = 0
	case totals.isLosing() && totals.lastGain > 0:
		// Either the bytes arrive in bursts, or the average still reflects a slow start.
	case totals.isLosing():
		t.score = min(t.score+1, trendIntervals)
	default:
		t.score = max(t.score-1, 0)
	}
	t.behind = t.score == trendIntervals || (t.behind && t.score > 0)
	return t
}

// learners yields the followers of the local primaries that are not in-sync.
func (e *Engine) learners(yield func(*partition, *member) bool) {
	for _, p := range e.partitions {
		if p == nil || p.primary == nil {
			continue
		}
		for _, m := range p.primary.followers {
			if !m.follower.InSync && !yield(p, m) {
				return
			}
		}
	}
}

// measureCopies ends the current interval if it is due.
func (e *Engine) measureCopies() {
	elapsed := e.clock.Since(e.copiesMeasuredAt)
	if elapsed < progressInterval {
		return
	}
	e.copiesMeasuredAt = e.clock.Now()
	for _, peer := range e.peers {
		peer.copies = copyTotals{}
	}
	for p, m := range e.learners {
		p.sampleCopy(m, elapsed)
		if left := p.bytesLeft(m); left > 0 && !m.lag.IsCaughtUp() && !m.lag.IsPaused() {
			m.peer.copies.add(&m.copy, left)
		}
	}
	for _, peer := range e.peers {
		peer.trend = peer.trend.after(peer.copies)
	}
	for p, m := range e.learners {
		r := e.topology.Partitions[p.index].Replica(m.peer.id)
		if behind := m.isFallingBehind(); r.FallingBehind != behind {
			e.effects.CopyReports = append(e.effects.CopyReports, CopyReport{
				Partition: p.index, Epoch: p.primary.epoch, Session: r.Session, Node: r.Node, FallingBehind: behind,
			})
		}
	}
}

func (m *member) isFallingBehind() bool { return m.peer.trend.behind || m.copy.overruns >= maxOverruns }

func (p *partition) sampleCopy(m *member, elapsed time.Duration) {
	c := &m.copy
	primaryOffset, learnerOffset := p.logOffset(p.lastIndex()), p.logOffset(m.follower.Progress())
	if c.wasStreaming && m.follower.IsStreaming() {
		c.received += max(learnerOffset-c.learnerOffset, 0)
	}
	if c.sampled {
		c.receiveRate.add(c.received, elapsed)
		c.writeRate.add(primaryOffset-c.primaryOffset, elapsed)
	}
	c.received = 0
	c.primaryOffset = primaryOffset
	c.learnerOffset = learnerOffset
	c.sampled = true
	c.wasStreaming = m.follower.IsStreaming()
}

// bytesLeft estimates what a learner lacks. It is 0 until the learner has responded.
func (p *partition) bytesLeft(m *member) int64 {
	end := p.logOffset(p.lastIndex())
	switch c := &m.copy; {
	case m.follower.IsStreaming():
		return end - p.logOffset(m.follower.Progress())
	case c.snapshotIndex != 0:
		return max(c.snapshotBytes-c.snapshotSent, 0) + end - p.logOffset(c.snapshotIndex)
	}
	return 0
}

func (p *partition) copyStatus(m *member) CopyStatus {
	return CopyStatus{
		BytesLeft: p.bytesLeft(m), BytesPerSecond: m.copy.receiveRate.perSecond,
		SecondsLeft: m.peer.copies.secondsLeft(), FallingBehind: m.isFallingBehind(),
	}
}

// SnapshotStarting reports that the driver has taken a snapshot from its queue, and has not opened its iterator yet.
func (e *Engine) SnapshotStarting(s *OutgoingSnapshot) {
	if s.member != nil && e.SnapshotWanted(s) {
		s.member.copy.queued = false
		s.member.copy.snapshotIndex = e.partitions[s.Partition].applied.Index
	}
}

// SnapshotProgress reports that the driver has sent more bytes of a snapshot. The argument next is the first key
// that it has not sent, or nil at the end.
func (e *Engine) SnapshotProgress(s *OutgoingSnapshot, bytes int, next []byte) {
	if s.member == nil {
		return
	}
	c := &s.member.copy
	c.received += int64(bytes)
	c.snapshotSent += int64(bytes)
	if next == nil {
		c.snapshotBytes = c.snapshotSent
	} else if c.snapshotSent > minMeasuredBytes {
		c.snapshotBytes = extrapolateSize(s.Span, next, c.snapshotSent)
	}
}

// extrapolateSize estimates the size of a partition's span from the bytes before a key. It assumes that the buckets
// have equal sizes, and that the key is in the middle of its bucket.
func extrapolateSize(span kv.Span, key []byte, bytes int64) int64 {
	first := format.OrdinalOf(span.Start)
	buckets := float64(format.OrdinalOf(span.End) - first + 1)
	return int64(float64(bytes) * buckets / (float64(format.OrdinalOf(key)-first) + 0.5))
}

// sizeMeasurement finds the size of a snapshot. Above limit, the result is an estimate.
type sizeMeasurement struct {
	partition    *partition
	member       *member
	span         kv.Span
	limit, bytes int64
}

// measureSize starts the measurement for a learner that needs a snapshot or has a long backlog. The node runs one
// measurement at a time.
func (e *Engine) measureSize(p *partition, m *member) {
	if m.follower.Required || m.copy.measured || e.measuringSize {
		return
	}
	backlog := p.bytesLeft(m)
	if m.follower.State != replog.NeedsSnapshot && (len(p.archive) == 0 || backlog <= int64(e.config.maxBatchBytes())) {
		return
	}
	m.copy.measured = true
	e.measuringSize = true
	limit := min(max(backlog/snapshotAdvantage, minMeasuredBytes), maxMeasuredBytes)
	e.startTask(&sizeMeasurement{partition: p, member: m, span: e.layout.Span(p.index), limit: limit})
}

// Run implements CatchUpTask.
func (s *sizeMeasurement) Run(_ ArchiveFiles, store kv.Reader) error {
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

// finish replaces a long backlog by a small snapshot. Only a learner's first snapshot can start this way, so the
// choice cannot cause a loop.
func (s *sizeMeasurement) finish(e *Engine, err error) {
	e.measuringSize = false
	p, m := s.partition, s.member
	if err != nil || !p.hasMember(m) {
		return
	}
	if m.copy.snapshotSent <= minMeasuredBytes {
		m.copy.snapshotBytes = s.bytes
	}
	isCheaper := s.bytes <= s.limit && s.bytes*snapshotAdvantage < p.bytesLeft(m)
	if isCheaper && m.copy.snapshotIndex == 0 && !m.follower.Required && p.primary.open && !e.needsRepair(p) {
		p.replica.PreferSnapshot(m.follower)
		e.scheduleWork(p)
	}
}
