package store

import (
	"bytes"
	"maps"
)

// The inheritance of a new primary
//
// Suppose that node-1 crashes while change 9 is in flight. Node-2 has it, and becomes the primary, but node-3 has only
// change 8. A second failover would lose change 9. So node-2 asks its followers for their progress, and finds in its
// history which keys they may lack. Those become unsettled, as if its own writes had failed.

// maxLooseBytes limits the memory of the loose changes of a node.
const maxLooseBytes = 16 << 20

// looseChanges has the latest change of each key that a follower has received since it missed one, or failed to apply
// one. No position describes those, and Apply may have stored any of them.
type looseChanges struct {
	byKey map[string]Change
	bytes int
}

func looseSize(c *Change) int { return failedChangeBytes + len(c.Key) + len(c.Data) }

// followLocked adds the result of Apply for another node's change to a replica. The caller holds s.mu.
func (s *Store) followLocked(c *queuedChange) {
	p := c.partition
	wasExact := p.progress.isExact()
	p.progress = p.progress.after(c.step, c.err == nil)
	if p.progress.isExact() || wasExact {
		s.dropLooseLocked(p)
	}
	if p.progress.isExact() {
		return
	}
	if wasExact {
		p.loose = &looseChanges{byKey: make(map[string]Change)}
	}
	if p.loose == nil {
		return
	}
	added := looseSize(&c.Change)
	if old, ok := p.loose.byKey[c.Key]; ok {
		added -= looseSize(&old)
	}
	p.loose.byKey[c.Key] = c.Change
	p.loose.bytes += added
	if s.looseBytes += added; s.looseBytes > maxLooseBytes {
		s.dropLooseLocked(p)
	}
}

func (s *Store) dropLooseLocked(p *partition) {
	if p.loose != nil {
		s.looseBytes -= p.loose.bytes
		p.loose = nil
	}
}

// inheritance describes the data with which a primary has begun its epoch. Only resolveUncertainty uses it.
type inheritance struct {
	partition int
	epoch     uint64
	progress  progress
	// loose has the changes beyond progress.complete. It is nil if there are none, or if they are unknown.
	loose map[string]Change
	past  pastEntries
	// hasForgotten says that a restart has cost the replica its exact position, and that no follower has shown a
	// failed write since.
	hasForgotten bool
}

// followerState is what a follower tells a new primary about its replica.
type followerState struct {
	IsKnown          bool
	Complete, Newest position
	// HasForgotten says that the node has restarted, and has no bookmark that could vouch for a position.
	HasForgotten bool
	// IsFailing says that its backend has just failed, so a repair would probably fail too.
	IsFailing bool
}

// showsFailedWriteBefore reports whether the follower knows that a write of an earlier epoch has not reached all
// replicas.
func (f followerState) showsFailedWriteBefore(epoch uint64) bool {
	return f.Complete != f.Newest && f.Newest.Epoch < epoch
}

// lackedBy returns the latest change of each key for which a follower may have an older value than the primary had. It
// returns false if any key could be among them. A follower that is ahead lacks nothing: its further changes are failed
// writes, which may take effect late.
func (in *inheritance) lackedBy(f followerState) (changes map[string]Change, ok bool) {
	own := in.progress
	switch {
	case f.IsKnown && f.Complete.Epoch == in.epoch: // It has continued from this node's data, or has copied it.
		return nil, true
	case (in.hasForgotten && own.complete == own.newest) || f.HasForgotten:
		// Nothing says which writes were in flight at a crash, or that there were any. To wait for a copy would stop
		// all reads after each power failure.
		return nil, true
	case !f.IsKnown || !own.isKnown || own.unsureIn != 0 || (!own.isExact() && in.loose == nil):
		return nil, false
	}
	shared, ok := in.past.sharedBy(in.partition, own.complete, f.Complete)
	if !ok {
		return nil, false
	}
	missed, ok := in.past.missedBy(exactly(shared), in.partition, own.complete)
	if !ok {
		return nil, false
	}
	changes = make(map[string]Change)
	for _, encoded := range missed {
		e, err := (&entryReader{from: bytes.NewReader(encoded)}).next()
		if err != nil {
			return nil, false
		}
		changes[e.Key] = e.Change
	}
	maps.Copy(changes, in.loose)
	return changes, true
}

// sharedBy returns the latest position that is in the chains of both a and b, if the history reaches back to it.
func (past pastEntries) sharedBy(partition int, a, b position) (shared position, ok bool) {
	if b.isAfter(a) {
		a, b = b, a
	}
	if a.Epoch == b.Epoch || b == (position{}) {
		return b, true
	}
	for e := range past.newestFirst(partition) {
		if e.step().to != a {
			continue
		}
		if a = e.step().from; b.isAfter(a) {
			a, b = b, a
		}
		if a.Epoch == b.Epoch {
			return b, true
		}
	}
	return position{}, false
}
