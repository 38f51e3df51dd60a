package lease

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// DefaultRideThrough is the default of how long running work continues without a lease. It covers an election in which
// two rounds of votes fail, each of which costs up to a second.
const DefaultRideThrough = 3 * time.Second

// cancelLead is how much earlier than the end of its ride-through a node cancels its work. Without a ride-through, the
// cancellation then reaches the work before a lease of the default duration has ended.
const cancelLead = 25 * time.Millisecond

// gapDeadline returns the time from which the lack of a renewal is more than a gap.
func (l Lease) gapDeadline() time.Duration { return l.RenewedAt + topology.GapTolerance }

// workDeadline returns the time at which running work must end, unless the lease is renewed. It is at most
// topology.Straggler.MaxWorkTime after Until.
func (l Lease) workDeadline(rideThrough time.Duration) time.Duration {
	return max(l.Until+rideThrough-cancelLead, l.gapDeadline())
}

// latest returns the latest lease, even if it has expired. The result is false unless that lease is for registration.
func (l *Leases) latest(registration uint64) (Lease, bool) {
	w := l.validity.Load()
	if w == nil || registration == 0 || registration != w.lease.Registration {
		return Lease{}, false
	}
	return w.lease, true
}

// gapRemaining returns for how much longer the lack of a lease for registration would count as a gap.
func (l *Leases) gapRemaining(registration uint64) time.Duration {
	lease, ok := l.latest(registration)
	if !ok {
		return 0
	}
	return max(0, lease.gapDeadline()-l.config.Clock.Now())
}

// IsValidOrInGap reports whether this node holds a lease for registration, or has renewed one within the last
// topology.GapTolerance. Config.Changed reports when the result becomes false.
func (l *Leases) IsValidOrInGap(registration uint64) bool {
	return l.Valid(registration) || l.gapRemaining(registration) > 0
}

// HasQuorum reports whether a quorum has recently confirmed this node: it holds a lease, or is in a gap between two.
// Use it for what the node reports and retries. Only Valid allows it to act as a primary.
func (l *Leases) HasQuorum() bool {
	return l.Remaining() > 0 || l.gapRemaining(l.config.Topology.Registration()) > 0
}

// WorkRemaining returns how long the jobs, locks and requests that began under a lease for registration may continue,
// unless the lease is renewed. They outlast the lease by Config.RideThrough, and also outlast a gap, but not a call of
// Release or EndRideThrough. Config.Changed reports when the result becomes 0.
func (l *Leases) WorkRemaining(registration uint64) time.Duration {
	lease, ok := l.latest(registration)
	if !ok || lease.Until <= time.Duration(l.rideThroughEnd.Load()) {
		return 0
	}
	return max(0, lease.workDeadline(l.config.RideThrough)-l.config.Clock.Now())
}

// AllowsWork reports whether WorkRemaining is positive. Each routed request asks, so it tries Valid first, which
// usually needs no system call.
func (l *Leases) AllowsWork(registration uint64) bool {
	return (l.config.RideThrough >= cancelLead && l.Valid(registration)) || l.WorkRemaining(registration) > 0
}

// ownLeaseState is what this node's lease allows.
type ownLeaseState struct {
	valid      bool // the node may act as a primary
	inGap      bool // it may not, but it expects a renewal
	allowsWork bool // its running work may continue
}

// armExpiryTimer sets the timer to the next change of the reported state. The caller holds l.mu.
//
// Only a grant postpones this timer. Pings must not, because a leader without a quorum still sends them.
func (l *Leases) armExpiryTimer(registration uint64) {
	if l.reported == (ownLeaseState{}) {
		return
	}
	wait := l.config.BaseDuration // A timer stops while the machine is suspended, so read the clock regularly.
	if l.reported.valid {
		wait = l.Remaining()
	}
	if l.reported.inGap {
		wait = min(wait, l.gapRemaining(registration))
	}
	if l.reported.allowsWork {
		wait = min(wait, l.WorkRemaining(registration))
	}
	l.expiryTimer.Reset(max(wait, time.Millisecond))
}

// notifyIfChanged calls Config.Changed if the ownLeaseState has changed since the last notification.
func (l *Leases) notifyIfChanged() {
	for {
		registration := l.config.Topology.Registration()
		state := ownLeaseState{valid: l.Valid(registration), allowsWork: l.WorkRemaining(registration) > 0}
		state.inGap = !state.valid && l.gapRemaining(registration) > 0
		l.mu.Lock()
		changed := state != l.reported
		l.reported = state
		l.armExpiryTimer(registration)
		l.mu.Unlock()
		if !changed {
			return
		}
		// Check again afterwards, because a concurrent call may have seen a newer state.
		l.config.Changed()
	}
}
