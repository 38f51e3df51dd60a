package lease

import "time"

// marginsPerLease is the ratio of Config.BaseDuration to the margin, which is the last part of a lease. The leader
// renews a lease halfway through, so a lease reaches its margin only if several rounds have failed.
const marginsPerLease = 16

// ownLeaseState is the state of this node's lease.
type ownLeaseState uint8

const (
	leaseAbsent   ownLeaseState = iota
	leaseStable                 // valid for longer than the margin
	leaseExpiring               // valid, but within the margin
)

func (l *Leases) margin() time.Duration { return l.config.BaseDuration / marginsPerLease }

// Stable is like Valid, but becomes false shortly before the lease expires: 25 ms with the default duration.
// Work that only a canceled context can stop depends on it. Config.Changed reports each change of the result.
func (l *Leases) Stable(registration uint64) bool { return l.stateFor(registration) == leaseStable }

func (l *Leases) stateFor(registration uint64) ownLeaseState {
	switch {
	case !l.Valid(registration):
		return leaseAbsent
	case l.Remaining() <= l.margin():
		return leaseExpiring
	}
	return leaseStable
}

// armExpiryTimer sets the timer to the next change of the ownLeaseState. The caller holds l.mu.
//
// Only a grant postpones this timer. Pings must not, because a leader without a quorum still sends them.
func (l *Leases) armExpiryTimer() {
	if l.validity.Load() == nil {
		return
	}
	wait := l.Remaining()
	if l.reported == leaseStable {
		wait -= l.margin()
	}
	l.expiryTimer.Reset(max(wait, time.Millisecond))
}

// notifyIfChanged calls Config.Changed if the ownLeaseState has changed since the last notification.
func (l *Leases) notifyIfChanged() {
	for {
		state := l.stateFor(l.config.Topology.Registration())
		l.mu.Lock()
		changed := state != l.reported
		l.reported = state
		l.armExpiryTimer()
		l.mu.Unlock()
		if !changed {
			return
		}
		// Check again afterwards, because a concurrent call may have seen a newer state.
		l.config.Changed()
	}
}

// expire discards an expired lease and reports the change.
func (l *Leases) expire() {
	if w := l.validity.Load(); w != nil && l.config.Clock.Now() >= w.lease.Until {
		l.validity.CompareAndSwap(w, nil)
	}
	l.notifyIfChanged()
}
