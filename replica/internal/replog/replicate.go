package replog

// Append is the message from a primary to a follower.
type Append struct {
	// Epoch is the primary's epoch, and Session is the follower's session.
	Epoch, Session uint64
	// Round increases whenever the primary goes back in the log. A rejection repeats it, so that the
	// primary can ignore the rejections of messages that it sent before.
	Round uint64
	// Prev is the position before Entries.
	Prev    Position
	Entries []Entry
	// Commit is the primary's commit index.
	Commit uint64
	// Probe requests an Ack even if the follower has nothing new to acknowledge.
	Probe bool
}

// Ack is the message from a follower to its primary.
type Ack struct {
	// Epoch is the primary's epoch, and Session is the follower's session.
	Epoch, Session uint64
	// Match is the index up to which the follower's disk has the primary's log.
	Match uint64
	// Rejection is set if the follower's log did not match an Append.
	Rejection *Rejection
}

// Rejection tells the primary where a follower's log can continue.
type Rejection struct {
	// Round and PrevIndex are copied from the rejected Append.
	Round, PrevIndex uint64
	// Committed and Last are the follower's last committed entry and its last entry.
	Committed, Last Position
}

// FollowerState is the way in which a primary updates a follower.
type FollowerState uint8

const (
	// Replicating means that the primary sends entries.
	Replicating FollowerState = iota
	// NeedsSnapshot means that the follower cannot catch up from the primary's log. It stays in this
	// state until the caller has sent it a snapshot and called Probe.
	NeedsSnapshot
)

// Follower is the primary's record of another replica. Callers must not modify it.
type Follower struct {
	Member
	State FollowerState
	// Required reports whether commits wait for the follower.
	Required bool
	// Match is the index up to which the follower has acknowledged the log.
	Match uint64

	round      uint64
	roundStart uint64 // index after which this round started to send
	sent       uint64 // last index sent in this round
	sentCommit uint64
	probeDue   bool // an Append is due even if it carries no entries
	// guessing means that the follower has not confirmed roundStart. A learner gets no entries until it does.
	guessing bool
}

// restartAt starts a new round, which sends the entries after index.
func (f *Follower) restartAt(index uint64) {
	f.State = Replicating
	f.round++
	f.roundStart = index
	f.sent = index
	f.guessing = false
	f.probeDue = true
}

// guessAt starts a new round at an index that the follower may not have.
func (f *Follower) guessAt(index uint64) {
	f.restartAt(index)
	f.guessing = true
}

// skipTo is guessAt for a follower whose next entries were trimmed. A learner that has not responded to the last guess
// keeps its round. Otherwise a primary that trims more than once per round trip would ignore every rejection.
func (f *Follower) skipTo(index uint64) {
	round, awaitsResponse := f.round, !f.IsStreaming()
	f.guessAt(index)
	if awaitsResponse {
		f.round = round
	}
}

// Followers returns the primary's followers, in the order of View.Members.
func (r *Replica) Followers() []*Follower { return r.followers }

// HasEntriesFor reports whether the follower is due an Append that should not be delayed. The primary
// keeps at most about window bytes unacknowledged, and sends no entry after the index through.
func (r *Replica) HasEntriesFor(f *Follower, through uint64, window int) bool {
	if f.State != Replicating {
		return false
	}
	base := r.log.base.Index
	if f.probeDue || f.sent < r.Oldest() {
		return true
	}
	if f.sent < base || !f.IsStreaming() {
		return false
	}
	acknowledged := min(max(f.Match, f.roundStart, base), f.sent)
	return f.sent < through && r.log.Bytes(acknowledged, f.sent) < window
}

// HasCommitFor reports whether the follower has not been sent the current commit index.
func (r *Replica) HasCommitFor(f *Follower) bool {
	return f.State == Replicating && f.sentCommit < min(r.commit, f.sent)
}

// NextAppend returns the next message for a follower. Its entries fit in maxBytes, unless there is
// only one. The primary assumes that the message arrives; call Probe if it may have been lost.
func (r *Replica) NextAppend(f *Follower, through uint64, window, maxBytes int) (message Append, ok bool) {
	withEntries := r.HasEntriesFor(f, through, window)
	if !withEntries && !r.HasCommitFor(f) {
		return Append{}, false
	}
	if f.sent < r.Oldest() {
		// The entries were trimmed. The follower rejects the base unless it has them already.
		f.skipTo(r.Oldest())
	}
	var entries []Entry
	if withEntries && f.IsStreaming() && f.sent >= r.log.base.Index {
		entries = r.log.Entries(f.sent, through, maxBytes)
	}
	return r.send(f, entries), true
}

// send returns the message with the follower's next entries, and records them as sent.
func (r *Replica) send(f *Follower, entries []Entry) Append {
	message := Append{
		Epoch: r.epoch, Session: f.Session, Round: f.round, Prev: r.at(f.sent), Commit: r.commit, Probe: f.probeDue,
		Entries: entries,
	}
	f.sent += uint64(len(message.Entries))
	f.sentCommit = min(r.commit, f.sent)
	f.probeDue = false
	return message
}

// Probe makes the primary find out where the follower's log ends. Call it when messages may have been
// lost, and when the transfer of a snapshot has ended.
func (r *Replica) Probe(f *Follower) {
	if f.State == NeedsSnapshot {
		f.guessAt(max(r.Oldest(), f.Match))
	}
	f.probeDue = true
}

// Require makes commits wait for a learner. This is the first step of its promotion.
func (r *Replica) Require(f *Follower) { f.Required = true }

// CanPromote reports whether a learner may join the in-sync set. The topology change must be
// conditional on this epoch and on the learner's session.
func (r *Replica) CanPromote(f *Follower) bool {
	return f.Required && !f.InSync && r.commit >= r.mark && f.Match >= r.commit
}

// IsCurrent reports whether a message is for this replica's session and is not from a deposed primary.
func (r *Replica) IsCurrent(message *Append) bool {
	ownEpoch := r.IsPrimary() && message.Epoch == r.epoch
	return r.view.Session != 0 && message.Session == r.view.Session && message.Epoch >= r.epoch && !ownEpoch
}

// HandleAppend applies a message for which IsCurrent is true. It returns nil if the log matches.
// The caller sends the rejection, or later acknowledges the stored entries, with Ack.
func (r *Replica) HandleAppend(message *Append) *Rejection {
	r.observeEpoch(message.Epoch)
	prev, entries := message.Prev, message.Entries
	for len(entries) > 0 && r.log.Has(entries[0].Position) {
		prev = entries[0].Position
		entries = entries[1:]
	}
	conflictsWithCommitted := len(entries) > 0 && prev.Index < r.commit
	if !r.log.Has(prev) || conflictsWithCommitted {
		return &Rejection{
			Round: message.Round, PrevIndex: message.Prev.Index, Committed: r.log.At(r.commit), Last: r.log.Last(),
		}
	}
	if len(entries) > 0 {
		r.log.Replace(prev, entries)
		r.written = min(r.written, prev.Index)
		r.stored = min(r.stored, prev.Index)
	}
	r.verified = max(r.verified, prev.Index+uint64(len(entries)))
	r.commit = max(r.commit, min(message.Commit, r.verified))
	return nil
}

// Ack returns the follower's acknowledgement for the primary of Epoch.
func (r *Replica) Ack() Ack {
	return Ack{Epoch: r.epoch, Session: r.view.Session, Match: min(r.stored, r.verified)}
}

// HandleAck applies a follower's message. It reports false if the message is obsolete.
func (r *Replica) HandleAck(f *Follower, ack *Ack) bool {
	if ack.Epoch != r.epoch || ack.Session != f.Session || ack.Match > r.log.Last().Index {
		return false
	}
	f.Match = max(f.Match, ack.Match)
	f.sent = max(f.sent, f.Match) // A snapshot gives the follower entries that the primary has not sent.
	r.advanceCommit()

	rejection := ack.Rejection
	if rejection == nil && f.Match >= f.roundStart {
		f.guessing = false
	}
	if rejection == nil || rejection.Round != f.round || f.State != Replicating {
		return true
	}
	base := r.Oldest()
	switch {
	case r.Has(rejection.Committed):
		f.restartAt(max(rejection.Committed.Index, f.Match))
	case rejection.Committed.Index < base && rejection.PrevIndex > base:
		// The follower may have entries that it does not know to be committed.
		f.guessAt(max(base, f.Match))
	default:
		f.State = NeedsSnapshot
	}
	return true
}
