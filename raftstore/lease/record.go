package lease

import "time"

// voterRecord remembers when the leases that a voter helped to confirm expire. It does no I/O and reads
// no clock. All times are on the voter's clock and never decrease.
//
// The record lets a new leader wait less than the maximum lease duration. A quorum confirmed every
// grant, in a round that announced its duration. Any quorum that reports to the new leader shares a
// voter with that quorum. No lease of an earlier term therefore outlasts the latest expiry that the
// reporting quorum has recorded.
type voterRecord struct {
	term        uint64        // the highest leader term from which a ping arrived
	expiry      time.Duration // when the leases of that term have certainly expired
	priorExpiry time.Duration // the same for all earlier terms, and for the time before this process started
}

// newVoterRecord returns the record of a starting process. Records are not persisted, so it assumes
// that the previous process has just confirmed a lease of the maximum duration.
func newVoterRecord(now time.Duration) voterRecord {
	until := now + expiryBound(MaxDuration)
	return voterRecord{expiry: until, priorExpiry: until}
}

// recordPing records a ping from the leader of term that announced the duration d. The caller must call
// it after the ping arrives and before it reads its own term for the pong. This order ensures that a
// report to a later leader covers every round that the voter confirmed.
func (r *voterRecord) recordPing(term uint64, d, now time.Duration) {
	until := now + expiryBound(d)
	switch {
	case term > r.term:
		r.priorExpiry = max(r.priorExpiry, r.expiry)
		r.term = term
		r.expiry = until
	case term == r.term:
		r.expiry = max(r.expiry, until)
	default:
		r.priorExpiry = max(r.priorExpiry, until)
	}
}

// priorRemaining returns how long leases granted in terms before term may still last.
func (r *voterRecord) priorRemaining(term uint64, now time.Duration) time.Duration {
	until := r.priorExpiry
	switch {
	case term > r.term:
		until = max(until, r.expiry)
	case term < r.term:
		return expiryBound(MaxDuration) // the requesting leader is deposed, so assume the maximum
	}
	return min(max(0, until-now), expiryBound(MaxDuration))
}
