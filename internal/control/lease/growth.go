package lease

import (
	"context"
	"fmt"
	"time"
)

// growthWarningTime is how long leases must be longer than the base duration before a node warns. One slow response
// lengthens them for at most twice maxShrinkDelay, so it causes no warning.
const growthWarningTime = 3 * maxShrinkDelay

// growthMonitor tells a lease that keeps growing from one that grew in a single burst. It is a leaky bucket, which
// fills while leases are longer than the base duration and drains while they are not. The warning begins when the
// bucket is full, and ends when it is empty. It does no I/O and reads no clock.
type growthMonitor struct {
	level     time.Duration // Invariant: 0 <= level <= growthWarningTime
	grownTo   time.Duration // the last duration above the base
	isWarning bool
}

// observe records a ping that announced the duration d, and arrived elapsed after the previous one. It reports whether
// the warning has begun or ended.
func (m *growthMonitor) observe(d, base, elapsed time.Duration) (changed bool) {
	elapsed = min(elapsed, d) // The time without a leader says nothing about the lease.
	if d > base {
		m.level = min(m.level+elapsed, growthWarningTime)
		m.grownTo = d
	} else {
		m.level = max(m.level-elapsed, 0)
	}
	wasWarning := m.isWarning
	m.isWarning = m.level == growthWarningTime || (wasWarning && m.level > 0)
	return m.isWarning != wasWarning
}

// Durations compares the duration of the leases with the configured one.
type Durations struct {
	// Base is this node's Config.BaseDuration.
	Base time.Duration
	// Current is the duration that the leader has last announced. It is Base before the first ping.
	Current time.Duration
	// KeepsGrowingTo is a recent duration if the leases have mostly been longer than Base for 30 s, and otherwise 0.
	KeepsGrowingTo time.Duration
}

// Warning returns a sentence for an operator, with the fix, if the leases keep growing. Otherwise it returns "".
func (d Durations) Warning() string {
	if d.KeepsGrowingTo == 0 {
		return ""
	}
	return fmt.Sprintf("the lease keeps growing to %v instead of %v, so replacing a node that hangs takes longer: %s",
		d.KeepsGrowingTo, d.Base, growthAdvice)
}

const growthAdvice = "look for busy CPUs or a slow network, or raise Failover.MinLease on all nodes"

// Durations returns the current and the configured duration of the leases.
func (l *Leases) Durations() Durations {
	l.mu.Lock()
	defer l.mu.Unlock()
	d := Durations{Base: l.config.BaseDuration, Current: l.duration}
	if l.growth.isWarning {
		d.KeepsGrowingTo = l.growth.grownTo
	}
	return d
}

// logGrowth logs when the warning begins and ends, until ctx is canceled. It has its own goroutine, so that a slow log
// delays no pong.
func (l *Leases) logGrowth(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-l.growthChanged:
		}
		if d := l.Durations(); d.KeepsGrowingTo > 0 {
			l.config.Logger.Warn("lease keeps growing, which slows the failover of a node that hangs: "+growthAdvice,
				"lease", d.KeepsGrowingTo, "min_lease", d.Base)
		} else {
			l.config.Logger.Info("lease is back at Failover.MinLease", "min_lease", d.Base)
		}
	}
}
