package replog

import (
	"slices"
	"sort"
)

// catchUpLog has the positions of trimmed entries that the caller keeps elsewhere. Its first element precedes those
// entries. Each other element is the last entry of an epoch. Unless it is empty, it ends at the log's base.
type catchUpLog []Position

// search returns the first element whose index is at least the given one, or len(a).
func (a catchUpLog) search(index uint64) int {
	return sort.Search(len(a), func(i int) bool { return a[i].Index >= index })
}

// ExtendCatchUpLog records that the caller keeps the entries after prev through last, which have one epoch. They must
// follow the entries of the catch-up log. The caller must trim them from the log before the replica's next input.
func (r *Replica) ExtendCatchUpLog(prev, last Position) {
	switch end := len(r.catchUpLog) - 1; {
	case end < 0:
		r.catchUpLog = catchUpLog{prev, last}
	case r.catchUpLog[end].Epoch == last.Epoch:
		r.catchUpLog[end] = last
	default:
		r.catchUpLog = append(r.catchUpLog, last)
	}
}

// TrimCatchUpLog records that the caller has discarded the entries of the catch-up log up to and including a position.
func (r *Replica) TrimCatchUpLog(through Position) {
	rest := r.catchUpLog[r.catchUpLog.search(through.Index+1):]
	r.catchUpLog = nil
	if len(rest) > 0 {
		r.catchUpLog = slices.Concat(catchUpLog{through}, rest)
	}
}

// Oldest returns the index before the first entry that is in the catch-up log or in the log.
func (r *Replica) Oldest() uint64 {
	if len(r.catchUpLog) > 0 {
		return r.catchUpLog[0].Index
	}
	return r.log.base.Index
}

// at returns the position with the given index, which must be between Oldest and the last entry.
func (r *Replica) at(index uint64) Position {
	if index >= r.log.base.Index {
		return r.log.At(index)
	}
	return Position{Epoch: r.catchUpLog[r.catchUpLog.search(index)].Epoch, Index: index}
}

// Has reports whether a follower whose log ends at p can continue from the catch-up log or from the log.
func (r *Replica) Has(p Position) bool {
	return r.Oldest() <= p.Index && p.Index <= r.log.Last().Index && r.at(p.Index) == p
}

// NeedsCatchUpLog reports whether the next entry for a follower is in the catch-up log, and returns its index.
func (r *Replica) NeedsCatchUpLog(f *Follower) (index uint64, ok bool) {
	return f.sent + 1, f.sent < r.log.base.Index && f.sent >= r.Oldest() && f.IsStreaming()
}

// NextCatchUpAppend is NextAppend for consecutive entries from the catch-up log. It reports false unless they include
// the entry that NeedsCatchUpLog names. The caller limits the bytes in flight.
func (r *Replica) NextCatchUpAppend(f *Follower, entries []Entry, maxBytes int) (message Append, ok bool) {
	next, ok := r.NeedsCatchUpLog(f)
	if !ok || next < entries[0].Index || next > entries[len(entries)-1].Index {
		return Append{}, false
	}
	entries = entries[next-entries[0].Index:]
	for i, entry := range entries {
		if maxBytes -= len(entry.Data); maxBytes < 0 {
			return r.send(f, entries[:max(i, 1)]), true
		}
	}
	return r.send(f, entries), true
}

// PreferSnapshot stops sending entries to a learner, because a snapshot is cheaper.
func (r *Replica) PreferSnapshot(f *Follower) { f.State = NeedsSnapshot }

// IsStreaming reports whether the primary sends entries to the follower, and is not looking for the end of its log.
func (f *Follower) IsStreaming() bool { return f.State == Replicating && (f.Required || !f.guessing) }

// Round returns the current Append.Round. Messages of earlier rounds may never be acknowledged.
func (f *Follower) Round() uint64 { return f.round }

// Progress returns the index up to which a streaming follower needs no entries.
func (f *Follower) Progress() uint64 { return max(f.Match, f.roundStart) }
