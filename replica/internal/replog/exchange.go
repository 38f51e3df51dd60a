package replog

import (
	"fmt"
	"iter"
)

// Append returns what a replica is to be sent next, with about so many bytes of
// changes; false if that is nothing. It counts on the message to arrive: see Lost.
func (r *Replica) Append(node string, size int) (Append, bool) {
	f := r.follower(node)
	if f == nil || f.next <= r.log.base.Index || f.next > r.log.Last().Index && f.told == r.public() && !f.greet {
		return Append{}, false
	}
	m := Append{Epoch: r.epoch, Session: f.Session, Prev: r.log.at(f.next - 1), Commit: r.public(), Ask: f.greet}
	if f.next <= r.log.Last().Index {
		m.Entries = r.log.after(f.next-1, size)
	}
	f.next += uint64(len(m.Entries))
	f.told, f.greet = m.Commit, false
	return m, true
}

// Unsent reports whether the log has entries that a replica was not sent.
func (r *Replica) Unsent(node string) bool {
	f := r.follower(node)
	return f != nil && f.next <= r.log.Last().Index
}

// Behind reports whether a replica lacks entries that were trimmed, or has applied what
// this log does not have: the copy of that session must be brought a snapshot, and Restore.
func (r *Replica) Behind(node string) (session uint64, behind bool) {
	f := r.follower(node)
	if f == nil || f.next > r.log.base.Index || !r.Serves() {
		return 0, false
	}
	return f.Session, true
}

// Surplus returns how many entries another log has, up to a place in it, that this one does
// not: none of those that were trimmed here.
func (r *Replica) Surplus(end Place) uint64 {
	if end.Index < r.log.base.Index || r.log.has(end) {
		return 0
	}
	return end.Index - r.log.near(end).Index
}

// Lacks returns how many of the changes that this primary has applied another copy has not
// confirmed.
func (r *Replica) Lacks() iter.Seq2[Member, uint64] {
	return func(yield func(Member, uint64) bool) {
		ripe := r.Ripe().Index
		for i := range r.followers {
			f := &r.followers[i]
			has := f.match
			if f.InSync {
				has = max(has, r.commit)
			}
			if !yield(f.Member, ripe-min(has, ripe)) {
				return
			}
		}
	}
}

// Lost takes note that messages to a replica may not have arrived.
func (r *Replica) Lost(node string) {
	if f := r.follower(node); f != nil {
		f.next, f.greet = r.log.Last().Index+1, true // the answer tells where it is
	}
}

func (r *Replica) follower(node string) *follower {
	for i := range r.followers {
		if r.followers[i].Node == node {
			return &r.followers[i]
		}
	}
	return nil
}

// Accept takes over what a primary sends, and returns the answer if the message is
// refused. What fits is to be answered by Standing, when it is on disk.
//
// The error is ErrDiverged.
func (r *Replica) Accept(m Append) (refusal Standing, refused bool, err error) {
	if m.Session != r.view.Session || m.Epoch < r.epoch || r.renew {
		return r.refuse(Place{}), true, nil
	}
	r.raise(m.Epoch)
	if !r.log.has(m.Prev) {
		return r.refuse(r.log.near(m.Prev)), true, nil
	}
	if es := r.log.missing(m.Entries); len(es) > 0 {
		first := es[0].Index
		if first <= r.commit {
			return Standing{}, false, fmt.Errorf("%w: epoch %d has another entry %d than epoch %d",
				ErrDiverged, m.Epoch, first, r.log.at(first).Epoch)
		}
		if first <= r.alone {
			return r.refuse(m.Prev), true, nil // the state has what this one replaces
		}
		if first <= r.log.Last().Index {
			r.stored = min(r.stored, first-1)
			r.written = r.stored
			r.cuts++
		}
		r.log.Extend(es)
	}
	told := min(m.Commit, m.Prev.Index+uint64(len(m.Entries)))
	r.commit, r.proven = max(r.commit, told), max(r.proven, told)
	return Standing{}, false, nil
}

// Standing tells the primary how far this replica's disk has the log.
func (r *Replica) Standing() Standing {
	if r.renew { // its log must not make it in-sync
		return r.Refuse()
	}
	return r.standing()
}

func (r *Replica) standing() Standing {
	return Standing{Epoch: r.epoch, Session: r.view.Session, Stored: r.log.at(r.stored), Fatal: r.ended}
}

// Heard takes a replica's answer into account.
func (r *Replica) Heard(node string, s Standing) {
	r.raise(s.Epoch)
	f := r.follower(node)
	if f == nil || s.Epoch != r.epoch || s.Session != f.Session {
		return // it may have cut since what it told another primary, or had in another life
	}
	if s.Refused {
		f.next, f.greet = r.log.near(s.Near).Index+1, true
		base := r.log.base
		trimmed := s.Near.Index < base.Index || s.Near.Epoch < base.Epoch
		if trimmed || s.Renew || r.Surplus(s.Applied) > 0 {
			f.next = 0
		}
		return
	}
	if !r.log.has(s.Stored) {
		return // what it holds beyond is cut by the next entries
	}
	f.match = max(f.match, s.Stored.Index)
	f.counts = f.counts || f.match+window+r.view.Lag >= r.log.Last().Index
	r.advance()
}

// News returns the nodes that Append has something for while this one leads. What is
// not urgent, that entries are committed, may wait for company.
func (r *Replica) News() iter.Seq2[string, bool] {
	return func(yield func(node string, urgent bool) bool) {
		for i := range r.followers {
			f := &r.followers[i]
			opened := f.told < r.mark && r.Opened(r.applied) // see Doubtful
			urgent := f.greet || opened || f.next <= r.log.Last().Index
			if (urgent || f.told != r.public()) && !yield(f.Node, urgent) {
				return
			}
		}
	}
}

// CaughtUp returns the learners that are to become in-sync, by a commit that names
// their session and the epoch that this node leads: commits wait for them, and they
// have all that is committed.
func (r *Replica) CaughtUp() []Member {
	var all []Member
	for i := range r.followers {
		if f := &r.followers[i]; f.counts && !f.InSync && f.match >= r.commit {
			all = append(all, f.Member)
		}
	}
	return all
}

// Laggards returns the replicas that hold the commit of an index up. Once they are
// taken out of the in-sync set, or begin anew, by a commit of the topology, it goes on
// without them.
func (r *Replica) Laggards(index uint64) []Member {
	var all []Member
	for i := range r.followers {
		if f := &r.followers[i]; f.counts && f.match < index {
			all = append(all, f.Member)
		}
	}
	return all
}

// Wants reports whether a snapshot as of a place is to replace the state of the copy of a
// session.
func (r *Replica) Wants(session uint64, at Place) bool {
	return r.view.Session == session && (at.Compare(r.Ripe()) > 0 || r.renew && at == r.Ripe())
}

// Restore takes note that the state is as of a place: the log goes on from there, and
// what it held before is gone if it differs.
func (r *Replica) Restore(at Place) {
	r.renew = false
	if r.alone = at.Index; r.log.has(at) {
		return
	}
	r.log.Restart(at)
	r.written, r.stored = at.Index, at.Index
	// New takes its base for committed, which a primary with a Lag may have had alone.
	r.commit, r.proven = min(r.commit, at.Index), min(r.proven, at.Index)
	r.cuts++
}

// Renew has the state replaced by a snapshot, and takes nothing before: it cannot apply what
// the log has, or has applied what others have not.
func (r *Replica) Renew() { r.renew = true }

// Confess has this replica tell with which entry the node's process before has ended.
func (r *Replica) Confess(ended Place) { r.ended = ended }

// Refuse returns the answer with which a copy has its primary begin: it tells how far its
// log goes.
func (r *Replica) Refuse() Standing { return r.refuse(r.log.Last()) }

func (r *Replica) refuse(near Place) Standing {
	s := r.standing()
	s.Refused, s.Near, s.Applied, s.Renew = true, near, r.Ripe(), r.renew
	return s
}
