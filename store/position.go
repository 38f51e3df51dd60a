package store

import "cmp"

// position names a state of a partition: the data of the primary of Epoch, after its change with the number Sequence.
// An epoch has one primary process, so no two states share a position. The zero value is the state of a new partition.
type position struct{ Epoch, Sequence uint64 }

func (p position) isAfter(q position) bool {
	return cmp.Or(cmp.Compare(p.Epoch, q.Epoch), cmp.Compare(p.Sequence, q.Sequence)) > 0
}

// step is the place of one change in its partition's series. A new primary continues from the position that it had as
// a follower, so the steps form chains across epochs. Like the entries of Raft logs, two chains that share a position
// also share everything before it.
type step struct{ from, to position }

// progress says which changes a replica has. The zero value says nothing, and such a replica needs a copy.
//
// Suppose that a follower has the changes 1 to 5, misses 6, and still gets 7 before the primary takes it out. Then
// complete is 5 and newest is 7. A change sets or deletes what belongs to its key, so applying 6, 7 and all later ones
// in order repairs the replica. That works only if the primary's own chain has both positions. If it lacks newest, the
// replica has a change that no other would undo.
type progress struct {
	isKnown bool
	// The data is that of complete, plus any of the changes in the chain that ends at newest.
	complete, newest position
	// unsureIn, if not 0, is an epoch whose primary may have given the replica further changes. That is so for the
	// progress that a follower has saved before a crash, and after a copy that may include a failed change. Only that
	// primary knows those changes, so the progress is worthless in any other epoch.
	unsureIn uint64
}

// exactly returns the progress of a replica that has the state at a position, and nothing else.
func exactly(at position) progress { return progress{isKnown: true, complete: at, newest: at} }

func (p progress) isExact() bool { return p == exactly(p.complete) }

// in returns what the progress tells the primary of an epoch.
func (p progress) in(epoch uint64) progress {
	if p.unsureIn != 0 && p.unsureIn != epoch {
		return progress{}
	}
	p.unsureIn = 0
	return p
}

// after returns the progress after an attempt to apply a change. One that has failed may still have taken effect.
func (p progress) after(s step, hasSucceeded bool) progress {
	if !p.isKnown {
		return p
	}
	if s.to.isAfter(p.newest) {
		// Replacing newest must not hide a change that the chain of s lacks. complete remains for the primary to check.
		if !p.isExact() && s.from != p.newest && s.to.Epoch != p.newest.Epoch {
			return progress{}
		}
		p.newest = s.to
	}
	if hasSucceeded && s.from == p.complete {
		p.complete = s.to
	}
	return p
}
