package lease

import (
	"fmt"
	"slices"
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

// observe records a ping that announced the duration d, and arrived elapsed after the previous one.
func (m *growthMonitor) observe(d, base, elapsed time.Duration) {
	elapsed = min(elapsed, d) // The time without a leader says nothing about the lease.
	if d > base {
		m.level = min(m.level+elapsed, growthWarningTime)
		m.grownTo = d
	} else {
		m.level = max(m.level-elapsed, 0)
	}
	m.isWarning = m.level == growthWarningTime || (m.isWarning && m.level > 0)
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
	return fmt.Sprintf("the lease keeps growing to %v instead of %v, so replacing a node that hangs takes longer: "+
		"look for busy CPUs or a slow network, or raise Failover.MinLease on all nodes", d.KeepsGrowingTo, d.Base)
}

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

// SlowNode returns the UUID of a node whose round trips keep lengthening the leases, or "". That is the leader itself
// if most round trips do. Only the leader knows it.
func (l *Leases) SlowNode() string {
	l.leader.mu.Lock()
	defer l.leader.mu.Unlock()
	limit := l.config.BaseDuration / latencyFactor / 2 // see estimateLatency
	for _, n := range l.leader.nodes {
		if l.leader.granter.canCompareLinks() && slices.Min(l.leader.granter.holders[n.Incarnation].rtts[:]) > limit {
			if l.leader.granter.isLeaderSlowerThan(limit) {
				return l.config.Self.UUID
			}
			return n.UUID
		}
	}
	return ""
}
