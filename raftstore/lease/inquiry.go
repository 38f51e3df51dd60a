package lease

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// roundTripsPerAnswer is how many round trips the first answer of a voter may take. That allows for a voter that is
// further away than the leader, or for a connection that has broken.
const roundTripsPerAnswer = 4

// answerMargin is how long after the lease the first answers may arrive. The leader waits 100 ms longer than a default
// lease, and the rest of that is for the cancellation to reach the work.
const answerMargin = 60 * time.Millisecond

// Inquiry is the timing of the questions that a node with a late lease asks the voters; see "Ride-through" in the
// package comment.
type Inquiry struct {
	// Wait is the time until the node must begin to ask, unless its lease is renewed. It is negative after that.
	Wait time.Duration
	// Timeout is how long after the first question the work may continue without an answer.
	Timeout time.Duration
	// AnswerLifetime is how long an answer counts after it has arrived.
	AnswerLifetime time.Duration
}

// inquiry returns the Inquiry for a lease of the duration d, whose latest grant took roundTrip.
//
// With the default lease, a renewal is due after 200 ms. The questions begin at 250 ms, and without answers the work
// ends at 460 ms. The leader may replace the node at 504 ms.
func (l Lease) inquiry(d, roundTrip, now time.Duration) Inquiry {
	roundTrip = min(roundTrip, slowRoundTrip) // A longer one is more likely a pause than a distance.
	overdue := min(l.RenewedAt+d/roundsPerLease+d/retriesPerLease+roundTrip, l.Until)
	begin := max(overdue, l.RenewedAt+topology.GapTolerance/2)
	end := max(l.Until+answerMargin, l.gapDeadline(), begin+roundTripsPerAnswer*roundTrip)
	return Inquiry{Wait: begin - now, Timeout: end - begin, AnswerLifetime: topology.GapTolerance + roundTrip}
}

// NextInquiry returns the Inquiry for the latest lease of a registration. The result is false if no work may outlast
// that lease. Config.Changed reports when it becomes true.
func (l *Leases) NextInquiry(registration uint64) (Inquiry, bool) {
	lease, _ := l.latest(registration)
	needed := l.config.RideThrough > 0 && l.WorkRemaining(registration) > 0
	l.mu.Lock()
	defer l.mu.Unlock()
	return lease.inquiry(l.duration, l.roundTrip, l.config.Clock.Now()), needed
}

// EndRideThrough makes WorkRemaining 0 until the next renewal. It does nothing while the lease is valid.
func (l *Leases) EndRideThrough() {
	l.rideThroughEnd.Store(int64(l.config.Clock.Now()))
	l.notifyIfChanged()
}
