package node

import (
	"context"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/inflight"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// A stop that ends in time is limited only by its caller. Requests end a little before the caller's deadline, because
// the handover and the report to the cluster follow them. With a deadline of 30 s, moves cancel requests after 28 s,
// and the node cancels its other requests after 29 s.
const (
	// reserveDivisor and maxReserve say which part of the caller's time is reserved for the steps after the requests.
	reserveDivisor = 8
	maxReserve     = 2 * time.Second
)

// If the caller's time is up, the remaining steps get overtime, so that Stop returns in time even if the application,
// the cluster or the disk does not respond. These times count from the caller's deadline.
const (
	// drainOvertime ends the wait for requests as a member.
	drainOvertime = 1500 * time.Millisecond
	// releaseOvertime ends the wait for the remaining jobs, routed requests and locks. The hooks then get two seconds.
	releaseOvertime = 2 * time.Second
	// cancelOvertime cancels all requests.
	cancelOvertime = 3500 * time.Millisecond
	// exitOvertime ends all waiting.
	exitOvertime = 4 * time.Second

	// minDrainPeriod and minReleasePeriod are the least that requests get in a drain or a release that begins late.
	minDrainPeriod   = 3 * time.Second
	minReleasePeriod = 400 * time.Millisecond
)

// stopClock divides the time that the callers of Stop and Shutdown allow. It is safe for concurrent use.
type stopClock struct {
	// inTime is canceled when the time of any caller is up, or when the node terminates.
	inTime context.Context
	expire context.CancelFunc
	// These contexts are canceled their overtime after inTime, or when the node terminates.
	drain, release, cancel, exit context.Context

	mu        sync.Mutex
	isRunning bool
	deadline  time.Time // the earliest of all callers, or zero
	reserve   time.Duration
	// withdrawal is when Options.Withdraw ends, or zero.
	withdrawal time.Time
}

// init prepares the clock of a node with the given lifetime.
func (c *stopClock) init(lifetime context.Context) {
	c.inTime, c.expire = context.WithCancel(lifetime)
	withOvertime := func(overtime time.Duration) context.Context {
		ctx, cancel := context.WithCancel(lifetime)
		context.AfterFunc(c.inTime, func() {
			wakeup.Sleep(lifetime, overtime)
			cancel()
		})
		return ctx
	}
	c.drain, c.release = withOvertime(drainOvertime), withOvertime(releaseOvertime)
	c.cancel, c.exit = withOvertime(cancelOvertime), withOvertime(exitOvertime)
}

// start records a caller and its deadline, which is zero if it has none. The caller calls expire when its time is up.
func (c *stopClock) start(deadline time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isRunning = true
	if !deadline.IsZero() && (c.deadline.IsZero() || deadline.Before(c.deadline)) {
		c.deadline = deadline
		c.reserve = min(max(time.Until(deadline), 0)/reserveDivisor, maxReserve)
	}
}

// beginWithdrawal records that load balancers stop using the node within the given period, and returns its end.
func (c *stopClock) beginWithdrawal(period time.Duration) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.withdrawal = time.Now().Add(period)
	return c.withdrawal
}

// moveLimits returns the time that a move may give the jobs and requests of its partition. In a stop, the caller's
// time replaces the default grace period.
func (c *stopClock) moveLimits() inflight.Limits {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.isRunning {
		return inflight.Limits{DefaultGrace: inflight.DefaultGracePeriod}
	}
	limits := inflight.Limits{DefaultGrace: inflight.NoLimit, Withdrawal: c.withdrawal}
	if !c.deadline.IsZero() {
		limits.Deadline = c.deadline.Add(-c.reserve)
	}
	return limits
}

// finalLimits returns the limits for the partitions that no move has taken.
func (c *stopClock) finalLimits() func() inflight.Limits {
	earliest := time.Now().Add(minReleasePeriod)
	return func() inflight.Limits {
		limits := c.moveLimits()
		if !limits.Deadline.IsZero() && limits.Deadline.Before(earliest) {
			limits.Deadline = earliest
		}
		return limits
	}
}

// drainPeriod returns the default grace period for a drain that begins now.
func (c *stopClock) drainPeriod() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.deadline.IsZero() {
		return inflight.NoLimit
	}
	return max(time.Until(c.deadline)-c.reserve/2, minDrainPeriod)
}
