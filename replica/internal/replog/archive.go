package replog

import (
	"slices"
	"sort"
)

// archive has the positions of trimmed entries that the caller keeps elsewhere. Its first element precedes those
// entries. Each other element is the last entry of an epoch. Unless the archive is empty, it ends at the log's base.
type archive []Position

// search returns the first element whose index is at least the given one, or len(a).
func (a archive) search(index uint64) int {
	return sort.Search(len(a), func(i int) bool { return a[i].Index >= index })
}

// ExtendArchive records that the caller keeps the entries after prev through last, which have one epoch. They must
// follow the archived entries. The caller must trim them from the log before the replica's next input.
func (r *Replica) ExtendArchive(prev, last Position) {
	switch end := len(r.archive) - 1; {
	case end < 0:
		r.archive = archive{prev, last}
	case r.archive[end].Epoch == last.Epoch:
		r.archive[end] = last
	default:
		r.archive = append(r.archive, last)
	}
}

// TrimArchive records that the caller has discarded the archived entries up to and including a position.
func (r *Replica) TrimArchive(through Position) {
	rest := r.archive[r.archive.search(through.Index+1):]
	r.archive = nil
	if len(rest) > 0 {
		r.archive = slices.Concat(archive{through}, rest)
	}
}

// Oldest returns the index before the first entry that is in the archive or in the log.
func (r *Replica) Oldest() uint64 {
	if len(r.archive) > 0 {
		return r.archive[0].Index
	}
	return r.log.base.Index
}

// at returns the position with the given index, which must be between Oldest and the last entry.
func (r *Replica) at(index uint64) Position {
	if index >= r.log.base.Index {
		return r.log.At(index)
	}
	return Position{Epoch: r.archive[r.archive.search(index)].Epoch, Index: index}
}

// has reports whether a follower whose log ends at p can continue from the archive or from the log.
func (r *Replica) has(p Position) bool {
	return r.Oldest() <= p.Index && p.Index <= r.log.Last().Index && r.at(p.Index) == p
}

// NeedsArchive reports whether the next entry for a follower is in the archive, and returns its index.
func (r *Replica) NeedsArchive(f *Follower) (index uint64, ok bool) {
	return f.sent + 1, f.sent < r.log.base.Index && f.sent >= r.Oldest() && f.IsStreaming()
}

// NextArchivedAppend is NextAppend for consecutive entries from the archive. It reports false unless they include
// the entry that NeedsArchive names. The caller limits the bytes in flight.
func (r *Replica) NextArchivedAppend(f *Follower, entries []Entry) (message Append, ok bool) {
	next, ok := r.NeedsArchive(f)
	if !ok || next < entries[0].Index || next > entries[len(entries)-1].Index {
		return Append{}, false
	}
	return r.send(f, entries[next-entries[0].Index:]), true
}

// PreferSnapshot stops sending entries to a learner, because a snapshot is cheaper.
func (r *Replica) PreferSnapshot(f *Follower) { f.State = NeedsSnapshot }

// IsStreaming reports whether the primary sends entries to the follower, and is not looking for the end of its log.
func (f *Follower) IsStreaming() bool { return f.State == Replicating && (f.Required || !f.guessing) }

// Round returns the current Append.Round. Messages of earlier rounds may never be acknowledged.
func (f *Follower) Round() uint64 { return f.round }

// Progress returns the index up to which a streaming follower needs no entries.
func (f *Follower) Progress() uint64 { return max(f.Match, f.roundStart) }
