package store

import (
	"bytes"
)

// The inheritance of a new primary
//
// Suppose that node-1 crashes while change 9 is in flight. Node-2 has it, and becomes the primary, but node-3 has only
// change 8. A second failover would lose change 9. So node-2 asks its followers for their progress, and finds in its
// history which keys they may lack. Those become unsettled, as if its own writes had failed.
//
// A crash erases the history. A primary that cannot name the keys serves them all, and leaves the rest to the repair:
// to wait for that would stop all reads for two copies after each power failure.

const (
	// maxLooseBytes limits the memory of the loose changes of a node.
	maxLooseBytes = 16 << 20
	// maxSuspectedKeys is how many of the latest keys a follower is taken to lack if it does not know its progress.
	maxSuspectedKeys = 256
)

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
	complete  position
	loose     map[string]Change // the changes beyond complete
	past      pastEntries
}

// inheritance returns nil if the replica is new, or does not know the latest change of any key.
func (p *partition) inheritance(epoch uint64) *inheritance {
	in := &inheritance{partition: p.index, epoch: epoch, complete: p.progress.complete}
	switch {
	case p.progress == exactly(position{}):
		return nil
	case p.progress.isExact():
		return in
	case p.progress.isKnown && p.progress.unsureIn == 0 && p.loose != nil:
		in.loose = p.loose.byKey
		return in
	}
	return nil
}

// followerState is what a follower tells a new primary about its replica.
type followerState struct {
	IsKnown  bool
	Complete position
}

// lackedBy returns the latest change of each key for which a follower may have an older value than the primary had, as
// far as the history reaches, and without the keys of loose changes. A follower that is ahead lacks nothing: its
// further changes are failed writes, which may take effect late.
func (in *inheritance) lackedBy(f followerState) map[string]Change {
	if !f.IsKnown {
		f.Complete = position{}
	} else if f.Complete.Epoch == in.epoch { // It has continued from this node's data, or has copied it.
		return nil
	}
	changes := make(map[string]Change)
	at, shared := in.complete, in.past.sharedBy(in.partition, in.complete, f.Complete)
	for encoded := range in.past.newestFirst(in.partition) {
		if !at.isAfter(shared) || (!f.IsKnown && len(changes) == maxSuspectedKeys) {
			break
		}
		if encoded.step().to != at {
			continue
		}
		e, err := (&entryReader{from: bytes.NewReader(encoded)}).next()
		if err != nil {
			break
		}
		_, isLoose := in.loose[e.Key]
		if _, isReplaced := changes[e.Key]; !isReplaced && !isLoose && e.Key != "" { // See history.split.
			changes[e.Key] = e.Change
		}
		at = encoded.step().from
	}
	return changes
}

// sharedBy returns the latest position that is in the chains of both a and b. If the history does not reach back
// to it, that is the zero position.
func (past pastEntries) sharedBy(partition int, a, b position) position {
	if b.isAfter(a) {
		a, b = b, a
	}
	if a.Epoch == b.Epoch || b == (position{}) {
		return b
	}
	for e := range past.newestFirst(partition) {
		if e.step().to != a {
			continue
		}
		if a = e.step().from; b.isAfter(a) {
			a, b = b, a
		}
		if a.Epoch == b.Epoch {
			return b
		}
	}
	return position{}
}
