package catchup

import (
	"iter"
	"maps"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

const (
	progressInterval = time.Second
	// rateSmoothing is the time constant of the rates, in intervals.
	rateSmoothing = 4
	// trendIntervals is the score at which a node is falling behind. The score rises by 1 per interval while the
	// backlog grows, and falls by 1 while it shrinks. The state ends at 0.
	trendIntervals = 8
)

// Tracker has the links from this node to all others.
type Tracker struct {
	log   *Log
	links map[string]*Link
	// measuredAt is the start of the current progressInterval.
	measuredAt uptime.Time
	// isMeasuringSize is true while a sizeTask is in flight.
	isMeasuringSize bool
}

// NewTracker returns a tracker without links, which sends the pieces of a log.
func NewTracker(log *Log) *Tracker { return &Tracker{log: log, links: make(map[string]*Link)} }

func (t *Tracker) now() uptime.Time { return t.log.env.Clock.Now() }

// Link returns the link to a node, and creates it if necessary.
func (t *Tracker) Link(node string) *Link {
	if t.links[node] == nil {
		t.links[node] = &Link{tracker: t, node: node, copies: make(map[int]*Copy)}
	}
	return t.links[node]
}

// SetTopology forgets the nodes that have left. It counts the replicas that catch up with the primaries on node self.
func (t *Tracker) SetTopology(cluster *topology.Topology, self string) {
	maps.DeleteFunc(t.links, func(node string, _ *Link) bool { return cluster.Node(node) == nil })
	for _, l := range t.links {
		l.catchingUp = 0
	}
	for _, p := range cluster.Partitions {
		if p.Primary != self {
			continue
		}
		for _, r := range p.Replicas {
			if r.CatchingUp() {
				t.Link(r.Node).catchingUp++
			}
		}
	}
}

// Measure ends the current interval if it is due, and reports whether it was. Copy.IsFallingBehind may then have a new
// result. The sequence yields the copies whose followers are not in-sync.
func (t *Tracker) Measure(copies iter.Seq[*Copy]) bool {
	elapsed := t.now() - t.measuredAt
	if elapsed < progressInterval {
		return false
	}
	t.measuredAt = t.now()
	for _, l := range t.links {
		l.totals = copyTotals{}
	}
	for c := range copies {
		c.sample(elapsed)
		if left := c.bytesLeft(); left > 0 && !c.pace.IsPrompt() && !c.pace.IsOutOfSpace() {
			c.link.totals.add(c, left)
		}
	}
	for _, l := range t.links {
		l.trend = l.trend.after(l.totals)
	}
	return true
}

func (c *Copy) sample(elapsed time.Duration) {
	primaryOffset, followerOffset := c.tail.endOffset(), c.tail.offset(c.follower.Progress())
	if c.wasStreaming && c.follower.IsStreaming() {
		c.received += max(followerOffset-c.followerOffset, 0)
	}
	if c.sampled {
		c.receiveRate.add(c.received, elapsed)
		c.writeRate.add(primaryOffset-c.primaryOffset, elapsed)
	}
	c.received = 0
	c.primaryOffset = primaryOffset
	c.followerOffset = followerOffset
	c.sampled = true
	c.wasStreaming = c.follower.IsStreaming()
}

// IsFallingBehind reports whether the copy will not end at the current rate of writes.
func (c *Copy) IsFallingBehind() bool { return c.link.trend.behind || c.overruns >= maxOverruns }

// Status is the progress of a Copy.
type Status struct {
	// BytesLeft estimates the rest of the snapshot and of the log.
	BytesLeft      int64
	BytesPerSecond float64
	// SecondsLeft estimates when the follower's node has caught up with this node. It is -1 without an estimate.
	SecondsLeft   float64
	FallingBehind bool
}

// Status returns the progress as of the last measurement.
func (c *Copy) Status() Status {
	return Status{
		BytesLeft: c.bytesLeft(), BytesPerSecond: c.receiveRate.perSecond,
		SecondsLeft: c.link.totals.secondsLeft(), FallingBehind: c.IsFallingBehind(),
	}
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

// copyTotals are the sums for the copies to one node that have a backlog.
type copyTotals struct {
	bytesLeft              int64
	receiveRate, writeRate float64
	// running counts the copies that are not queued. Without one, receiveRate says nothing about the link.
	running int
	// lastGain is by how many bytes the backlog shrank in the latest interval.
	lastGain int64
}

func (t *copyTotals) add(c *Copy, bytesLeft int64) {
	t.bytesLeft += bytesLeft
	t.receiveRate += c.receiveRate.perSecond
	t.writeRate += c.writeRate.perSecond
	t.lastGain += c.receiveRate.lastBytes - c.writeRate.lastBytes
	if !c.isQueued {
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
