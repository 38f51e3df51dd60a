package sim

import (
	"cmp"
	"math"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// wallStart is the true wall time at the start of a history.
const wallStart = 56 * 365 * 24 * time.Hour

// Half of the TTLs use the wall clock, on the same keys as the others. The clocks differ and keep jumping.
func TestWallClockHistories_KeepAllGuarantees(t *testing.T) {
	runHistories(t, *seedsFlag/5, func(s *simulation) {
		s.maxSkew = pick(s, us, 50*ms, time.Second)
		s.after(0, s.keepJumpingClocks)
		s.randomHistory()
	})
}

func (s *simulation) keepJumpingClocks() {
	if s.stopping {
		return
	}
	m := pick(s, s.machines...)
	m.skew = s.between(-s.maxSkew, s.maxSkew)
	s.logf("the wall clock of %s is off by %v", m.id, m.skew)
	if m.process != nil {
		for _, x := range m.process.inFlight {
			x.minWallTime = min(x.minWallTime, m.wallTime())
		}
	}
	s.after(s.between(0, 200*ms), s.keepJumpingClocks)
}

func (s *simulation) trueWallTime() time.Duration { return wallStart + s.now }

func (m *machine) wallTime() time.Duration { return m.sim.trueWallTime() + m.skew }

// wallDeadline returns the wall time at which the version expires, or 0. The sign bit marks such a deadline.
func (v *version) wallDeadline() time.Duration {
	if v == nil || v.deadline >= 0 {
		return 0
	}
	return v.deadline & math.MaxInt64
}

// useWallClock gives a put with a TTL a wall-clock deadline. Some puts restore a deadline, which may have passed.
func (c *client) useWallClock(m *protocol.Mutation) {
	m.WallClock = true
	if c.chance(0.1) {
		m.Deadline = int64(c.trueWallTime() + c.between(-m.TTL, m.TTL))
	}
}

// checkWallDeadline verifies that the deadline of a committed put is wrong by no more than a clock is.
func (s *simulation) checkWallDeadline(a *attempt, m *protocol.Mutation, got *version) {
	remaining := cmp.Or(m.Remaining, m.TTL)
	earliest := cmp.Or(time.Duration(m.Deadline), a.wallTime-s.maxSkew+remaining)
	latest := cmp.Or(time.Duration(m.Deadline), s.trueWallTime()+s.maxSkew+remaining)
	if deadline := got.wallDeadline(); deadline < earliest || deadline > latest {
		s.failf("%v stores the deadline %v, want %v to %v", a, deadline, earliest, latest)
	}
}

// checkNoPassedDeadline verifies that a read shows no key that was past its deadline during the whole request.
func (s *simulation) checkNoPassedDeadline(x *exchange) {
	if x.Request.Op == protocol.OpChanges {
		return
	}
	for _, r := range x.Response.Records {
		if r.Deadline != 0 && time.Duration(r.Deadline) <= x.minWallTime {
			s.failf("%v shows a key %v after its deadline", x, x.minWallTime-time.Duration(r.Deadline))
		}
	}
}
