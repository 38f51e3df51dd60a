package lag

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

const (
	// latenessDecayTime is the time constant with which the lateness of a node decays. It is also the lateness of a
	// node that is always late.
	latenessDecayTime = 5 * time.Second
	// faultyLateness is the lateness of a node that is late half of the time, or for 3.5 s in a row.
	faultyLateness = latenessDecayTime / 2
	// outlierRatio is how many times the lateness of a faulty node exceeds that of other followers.
	outlierRatio = 16

	// Each wait for a node adds probationFactor times its duration to the node's probation, up to maxProbation.
	// The probation that it has earned shrinks by probationLeak per tick. It therefore grows only while the node is
	// late for more than an eighth of the time.
	probationFactor = 2
	maxProbation    = 2 * time.Second
	probationLeak   = probationFactor * uptime.TickInterval / 8
	// A delay that starts within relapseWindow of the previous one adds relapsePenalty to the probation. A node whose
	// latency is close to the threshold is late only briefly, but often, and would otherwise flap.
	relapseWindow  = 500 * time.Millisecond
	relapsePenalty = 400 * time.Millisecond
	// From maxLateStreak on, a follower returns only after a timely write, or after latenessDecayTime without a write.
	maxLateStreak = 3
)

// node is what the monitor knows about another node, from all partitions together.
type node struct {
	id string
	// incarnation identifies the process that history and lowestLatency are about.
	incarnation uint64
	// impairment is what the node reports about its own disk.
	impairment topology.Impairment
	// isFollower means that the node has a replica of a partition that this node is the primary of.
	isFollower bool
	history    history
	// lowestLatency is the shortest time in which the process has stored a new entry, or 0 if it is unknown.
	lowestLatency time.Duration
	// copyingUntil is in the future while the node receives a snapshot or a backlog.
	copyingUntil uptime.Time
}

func (n *node) update(recorded *topology.Node) {
	n.isFollower = false
	n.impairment = recorded.Impairment
	// The control plane handles a node that is down. Its silence must not delay its return.
	if n.incarnation != recorded.Incarnation || recorded.State == topology.NodeDown {
		n.incarnation = recorded.Incarnation
		n.history = history{}
		n.lowestLatency = 0
	}
}

func (n *node) isFull() bool { return n.impairment == topology.ImpairmentDiskFull }

// isOutlier reports whether at least half of the other followers' nodes are late much less than a node. That
// is true if there are no others, because nothing then suggests a fault on this side.
func (m *Monitor) isOutlier(n *node) bool {
	var others, better int
	for _, other := range m.nodes {
		if other != n && other.isFollower {
			others++
			if outlierRatio*other.history.lateness <= n.history.lateness {
				better++
			}
		}
	}
	return 2*better >= others
}

// history remembers how long a node has kept the primaries on this node waiting, in two sums:
//
//   - The probation is a leaky bucket, which the waits fill, and which drains at an eighth of real time. A node that
//     freezes for 100 ms every 1.5 s starts each freeze with an empty bucket, and returns about 50 ms after it. One
//     that freezes every 300 ms returns once. It then fills the bucket, and stays out until the freezes end.
//   - The lateness decays over several seconds. It shows a node that is late most of the time; see Follower.isFaulty.
//
// Rare writes add little to either sum, so lateStreak also counts how many of them were late in a row.
type history struct {
	lateness time.Duration
	// countedUntil is a value of Monitor.checkTime. It keeps a wait in several partitions from counting twice.
	countedUntil time.Duration
	// probation is the level of the leaky bucket: how long the node stays out after it was last late.
	probation    time.Duration
	probationEnd uptime.Time
	// lateAt is when the node was last found late, or 0. storedAt is when it last finished a sample.
	lateAt, storedAt uptime.Time
	// lateStreak counts the probations that have started since the node last stored an entry on time.
	lateStreak int
}

func (r *history) isOnProbation(now uptime.Time) bool { return now < r.probationEnd }

// isAlwaysLate reports whether the node has been late for each of its recent writes.
func (r *history) isAlwaysLate(now uptime.Time) bool {
	return r.lateStreak >= maxLateStreak && now < r.probationEnd+latenessDecayTime
}

// addWait records that a check has found a sample late. It starts or extends the probation.
func (r *history) addWait(s *sample, checkTime time.Duration, now uptime.Time) {
	// A starved process checks so rarely that a probation can end during one write. That write counts only once.
	if !r.isOnProbation(now) && r.lateAt <= s.started {
		r.lateStreak++
	}
	waited := checkTime - max(s.since, r.countedUntil)
	r.countedUntil = checkTime
	r.lateness += waited

	earned := probationFactor * waited
	// Many checks find a node late during one delay. A new delay follows progress, and a gap in the lateness.
	gap := now - r.lateAt
	isNewDelay := r.storedAt > r.lateAt && gap > 2*CheckInterval
	if isNewDelay && r.lateAt != 0 && gap < relapseWindow {
		earned += relapsePenalty
	}
	r.probation = min(r.probation+earned, maxProbation)
	r.probationEnd = now + r.probation.Round(time.Millisecond)
	r.lateAt = now
}

// observeStored records that the node has stored the entry of a sample.
func (r *history) observeStored(s *sample, now uptime.Time) {
	r.storedAt = now
	// During a probation, a sample may cover only the end of a slow write.
	if !r.isOnProbation(s.started) {
		r.lateStreak = 0
	}
}

// decay ages the history by one tick.
func (r *history) decay() {
	r.lateness -= r.lateness / (latenessDecayTime / uptime.TickInterval)
	r.probation = max(r.probation-probationLeak, 0)
}
