package lease

import "time"

// record is what a voter remembers of the leaderships whose rounds it took part
// in: a value without I/O or a clock. now is the voter's own monotonic time
// throughout, and never goes back.
//
// It is what lets a new leader wait less than the longest lease. Every grant was
// confirmed by a quorum, after its request had been sent, in a round that told its
// duration. A quorum that answers the new leader shares a voter with it; so no lease of
// an earlier leader outlasts what all of a quorum remember.
type record struct {
	term   uint64        // the newest leadership that was answered
	until  time.Duration // when its leases are over for everybody, by the answers to it
	before time.Duration // when those of earlier ones are, or of the time before the record
}

// newRecord begins a record. What the process answered in an earlier life is
// forgotten, so its beginning counts as an answer.
func newRecord(now time.Duration) record {
	until := now + overdue(Longest)
	return record{until: until, before: until}
}

// answer notes that a round of a leadership is being answered, which grants leases of
// duration d. It must be called after the round has arrived and before the own term is
// read for the answer: then whoever reads a later term finds it noted.
func (r *record) answer(term uint64, d, now time.Duration) {
	until := now + overdue(d)
	switch {
	case term > r.term:
		r.before = max(r.before, r.until)
		r.term, r.until = term, until
	case term == r.term:
		r.until = max(r.until, until)
	default:
		r.before = max(r.before, until)
	}
}

// left returns how long leases of leaderships before term may go on.
func (r *record) left(term uint64, now time.Duration) time.Duration {
	until := r.before
	switch {
	case term > r.term:
		until = max(until, r.until)
	case term < r.term:
		return overdue(Longest) // it does not lead any more
	}
	return min(max(0, until-now), overdue(Longest))
}
