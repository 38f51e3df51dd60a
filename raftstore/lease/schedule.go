package lease

import "time"

const (
	// roundsPerLease is the number of rounds per lease duration while all nodes respond.
	roundsPerLease = 2
	// retriesPerLease is the number of rounds per lease duration while a pong is missing. The node may
	// be distant, or a packet may be lost. TCP retransmits a lost packet much sooner if another one
	// follows it.
	retriesPerLease = 8
)

// roundSchedule decides when the leader starts its next round. It does no I/O and reads no clock. All
// times are on the leader's clock.
type roundSchedule struct {
	duration  time.Duration
	round     uint64        // the latest round
	pending   int           // number of pongs outstanding in that round
	startedAt time.Duration // when that round started
	scheduled bool          // false if the next round is due immediately
	steady    bool          // every node responded to the previous round
	lateFrom  time.Duration // the next round is not late before this time; see keepLateness
}

// setDuration changes the lease duration. An increase applies only after a quorum confirms it, so it makes the next
// round due immediately.
func (s *roundSchedule) setDuration(d, now time.Duration) {
	if d > s.duration {
		s.expedite()
	}
	if d != s.duration {
		s.keepLateness(now)
		s.duration = d
	}
}

// keepLateness precedes a change that brings the next round forward. That may move the round into the past, which is
// no delay of the leader's.
func (s *roundSchedule) keepLateness(now time.Duration) { s.lateFrom = now - s.lateness(now) }

// startRound records the start of a round in which the leader pinged the given number of nodes.
func (s *roundSchedule) startRound(round uint64, nodes int, now time.Duration) {
	s.steady = s.scheduled && s.pending == 0
	s.round = round
	s.pending = nodes
	s.startedAt = now
	s.scheduled = true
}

// addPending records that the leader pinged one more node in the current round.
func (s *roundSchedule) addPending(now time.Duration) {
	s.keepLateness(now)
	s.pending++
}

// recordPong records a response to round.
func (s *roundSchedule) recordPong(round uint64) {
	if round == s.round {
		s.pending--
	}
}

// shouldBatch reports whether the leader should wait for the remaining pongs before it computes grants.
// Batching saves CPU on an idle leader. The leader does not batch if a node missed the previous round,
// because that node may not respond to this one either.
func (s *roundSchedule) shouldBatch() bool { return s.steady && s.pending > 0 }

// expedite makes the next round due immediately.
func (s *roundSchedule) expedite() {
	s.scheduled = false
	s.steady = false
}

// nextDue returns when the next round should start.
func (s *roundSchedule) nextDue() time.Duration {
	switch {
	case !s.scheduled:
		return 0
	case s.pending > 0:
		return s.startedAt + s.duration/retriesPerLease
	}
	return s.startedAt + s.duration/roundsPerLease
}

// lateness returns by how much the next round is overdue, or 0.
func (s *roundSchedule) lateness(now time.Duration) time.Duration {
	if !s.scheduled {
		return 0
	}
	return max(0, now-max(s.nextDue(), s.lateFrom))
}

// wasPaused reports whether the next round is overdue by more than a quarter of the lease duration.
// That means that the leader's process was paused or its machine was suspended.
func (s *roundSchedule) wasPaused(now time.Duration) bool {
	return s.lateness(now) > s.duration/(2*roundsPerLease)
}
