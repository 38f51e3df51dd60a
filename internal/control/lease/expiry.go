package lease

import "time"

// DefaultRideThrough is the default of how long running work continues without a lease. It covers an election in which
// two rounds of votes fail, each of which costs up to a second.
const DefaultRideThrough = 3 * time.Second

// marginsPerLease is the ratio of Config.BaseDuration to the margin, by which a node cancels its work early. The
// margin lets the cancellation reach the work in time. It is 25 ms with the default duration.
const marginsPerLease = 16

// workRemaining returns how long work that began under a lease for registration may continue at time now, if l is the
// latest lease. The result is 0 if the work must end. extension is the ride-through minus the margin.
func (l Lease) workRemaining(registration uint64, extension, now time.Duration) time.Duration {
	if registration == 0 || registration != l.Registration {
		return 0
	}
	return max(0, l.Until+extension-now)
}

// WorkRemaining returns how long the jobs, locks and requests that began under a lease for registration may continue,
// unless the lease is renewed. They may outlast the lease by Config.RideThrough, but not a call of Release.
// Config.Changed reports when the result becomes 0.
func (l *Leases) WorkRemaining(registration uint64) time.Duration {
	w := l.validity.Load()
	if w == nil {
		return 0
	}
	return w.lease.workRemaining(registration, l.workExtension(), l.config.Clock.Now())
}

// AllowsWork reports whether WorkRemaining is positive. Each routed request asks, so it tries Valid first, which
// usually needs no system call.
func (l *Leases) AllowsWork(registration uint64) bool {
	return (l.workExtension() >= 0 && l.Valid(registration)) || l.WorkRemaining(registration) > 0
}

// workExtension returns how long work may outlast the lease. It is negative without a ride-through.
func (l *Leases) workExtension() time.Duration {
	return l.config.RideThrough - l.config.BaseDuration/marginsPerLease
}

// ownLeaseState is what this node's lease allows.
type ownLeaseState struct {
	valid      bool // the node may act as a primary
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
