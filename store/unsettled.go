package store

import (
	"context"
	"hash/maphash"
	"slices"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// Unsettled keys
//
// Suppose that an order is "open", and that the write of "paid" reaches only the primary's database. A read there finds
// "paid", but a failover would bring "open" back. So a key is unsettled from the start of a write until all replicas
// that could be promoted have confirmed one. After a failed write the primary keeps the change, and a read resends it.
//
// A read looks at its key only after it has read the database. If the key is settled then, the read has seen either the
// settled value, or an earlier one that this has replaced.

const (
	// maxUnsettledBytes limits the memory of the changes that a node keeps for resends. Any further key is uncertain.
	maxUnsettledBytes = 16 << 20
	// maxFailedKeyBytes limits the keys of failed writes in DataDir.
	maxFailedKeyBytes = 64 << 10
	// hintSlots is large enough that few reads share a slot with a write in flight.
	hintSlots = 1 << 14
)

// term has what a primary knows about the safety of its data in one epoch. Store.mu guards its fields.
type term struct {
	partition   int
	epoch       uint64
	keys        map[string]*unsettledKey
	uncertainty *uncertainty // nil if keys has all that a failover could lose
}

// unsettledKey has a write in flight, or a last change, or both. Store.mu guards its fields.
type unsettledKey struct {
	isWriting bool
	last      *failedChange // the latest change that the backend may have, unless a write has confirmed it
	// settlements counts the times at which all earlier changes were safe, although another write may follow.
	settlements int

	resendsBegun, resendsEnded int
	resendErr                  error // of the last that has ended
	changed                    event
}

// failedKeysLocked returns savedState.FailedKeys for the next process. The caller holds s.mu.
func (s *Store) failedKeysLocked() map[int][][]byte {
	keys, room := make(map[int][][]byte), maxFailedKeyBytes
	add := func(index int, key []byte) {
		if room -= len(key); room >= 0 {
			keys[index] = append(keys[index], key)
		}
	}
	for index, inherited := range s.failedKeys {
		for _, key := range inherited {
			add(index, key)
		}
	}
	for index, p := range s.partitions {
		if p.term == nil {
			continue
		}
		for key, k := range p.term.keys {
			if k.last != nil {
				add(index, []byte(key))
			}
		}
	}
	return keys
}

// event wakes all who wait for the next change of something. Store.mu guards it. The zero value is ready to use.
type event struct{ c chan struct{} }

func (e *event) next() <-chan struct{} {
	if e.c == nil {
		e.c = make(chan struct{})
	}
	return e.c
}

func (e *event) announce() {
	if e.c != nil {
		close(e.c)
		e.c = nil
	}
}

// hints lets the usual read see without a lock that its key is settled. They change only under Store.mu.
type hints struct {
	// These count the unsettled keys. The count of a partition spares most reads the hash.
	byPartition [topology.MaxPartitions]atomic.Int32
	byHash      [hintSlots]atomic.Int32
	// certainIn has the epoch of each partition whose term has no uncertainty, and otherwise 0.
	certainIn [topology.MaxPartitions]atomic.Uint64
}

var keySeed = maphash.MakeSeed()

func slotOf(key string, slots uint64) uint64 { return maphash.String(keySeed, key) % slots }

// isSettled may miss that a key is settled. A key that becomes uncertain leaves its slot last, so the order matters.
func (h *hints) isSettled(in ownership.Token, key string) bool {
	return (h.byPartition[in.Partition].Load() == 0 || h.byHash[slotOf(key, hintSlots)].Load() == 0) &&
		h.certainIn[in.Partition].Load() == in.Epoch
}

func (h *hints) count(partition int, key string, delta int32) {
	h.byPartition[partition].Add(delta)
	h.byHash[slotOf(key, hintSlots)].Add(delta)
}

// beginTermLocked replaces the term of a partition with one in which all keys are settled. The caller holds s.mu, and
// must call publishLocked.
func (s *Store) beginTermLocked(p *partition, epoch uint64) *term {
	s.endTermLocked(p)
	p.term = &term{partition: p.index, epoch: epoch, keys: make(map[string]*unsettledKey)}
	return p.term
}

// endTermLocked frees the term of a partition, if it has one, and wakes its readers. The caller holds s.mu.
func (s *Store) endTermLocked(p *partition) {
	t := p.term
	if t == nil {
		return
	}
	s.hints.certainIn[p.index].Store(0)
	for key, k := range t.keys {
		s.removeKeyLocked(t, key, k)
	}
	if t.uncertainty != nil {
		t.uncertainty.end()
	}
	p.term, t.uncertainty = nil, nil
}

// publishLocked follows each change of a term's uncertainty. The caller holds s.mu.
func (s *Store) publishLocked(t *term) {
	if t.uncertainty == nil || !t.uncertainty.blocksReads {
		s.hints.certainIn[t.partition].Store(t.epoch)
	} else {
		s.hints.certainIn[t.partition].Store(0)
	}
}

// termLocked returns the term of a token, or nil if that is not the current one. The caller holds s.mu.
func (s *Store) termLocked(token ownership.Token) *term {
	if t := s.partitionLocked(token.Partition).term; t != nil && t.epoch == token.Epoch {
		return t
	}
	return nil
}

// unsettleLocked returns the record of a key, and creates it if necessary. The caller holds s.mu.
func (s *Store) unsettleLocked(t *term, key string) *unsettledKey {
	k := t.keys[key]
	if k == nil {
		k = new(unsettledKey)
		t.keys[key] = k
		s.hints.count(t.partition, key, 1)
	}
	return k
}

// removeKeyLocked deletes the record of a key, and wakes its readers. The caller holds s.mu.
func (s *Store) removeKeyLocked(t *term, key string, k *unsettledKey) {
	s.dropLastLocked(k)
	delete(t.keys, key)
	s.hints.count(t.partition, key, -1)
	k.changed.announce()
}

func (s *Store) dropLastLocked(k *unsettledKey) {
	if k.last != nil {
		s.unsettledBytes -= k.last.size()
		k.last = nil
		wakeup.Signal(s.changed)
	}
}

// keepLocked makes a change the last one of its key. It returns false if there is no room. The caller holds s.mu.
func (s *Store) keepLocked(t *term, change Change) bool {
	last := &failedChange{Change: change, epoch: t.epoch}
	if k := t.keys[change.Key]; k != nil {
		s.dropLastLocked(k)
	}
	if s.unsettledBytes+last.size() > maxUnsettledBytes {
		return false
	}
	s.unsettleLocked(t, change.Key).last = last
	s.unsettledBytes += last.size()
	wakeup.Signal(s.changed) // See failedKeysLocked.
	return true
}

// lastUnsettled returns the change that would settle a key, or nil. The caller has locked the key.
func (s *Store) lastUnsettled(token ownership.Token, key string) *failedChange {
	if s.hints.isSettled(token, key) {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if t := s.termLocked(token); t != nil && t.keys[key] != nil {
		return t.keys[key].last
	}
	return nil
}

// writeResult is what a write has done to its key.
type writeResult uint8

const (
	resultRefused     writeResult = iota // no backend has the change
	resultUnconfirmed                    // any replica may have it
	resultConfirmed                      // each replica that could be promoted has it
)

// endWrite records the result of a write that enqueueWrite has begun. The caller has still locked the key.
func (s *Store) endWrite(w *write, change Change, result writeResult) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := w.term
	if t == nil || t != s.termLocked(w.token) {
		return
	}
	k := t.keys[change.Key]
	k.isWriting = false
	if result != resultRefused {
		t.uncertainty.noteWrite(change.Key)
	}
	if result == resultUnconfirmed {
		t.uncertainty.noteFailure()
	}
	switch {
	case result == resultConfirmed || (result == resultRefused && k.last == nil):
		k.settlements++
	case result == resultRefused && !w.isRepeat:
		return // The earlier change remains.
	case result == resultUnconfirmed && s.keepLocked(t, change):
		k.changed.announce()
		return
	default: // There is no room for the change, or the backend rejects it now.
		resolver{s}.markUncertainLocked(t, change.Key)
	}
	s.removeKeyLocked(t, change.Key, k)
}

// numberedChangesLocked returns the last changes of unsettled keys that a follower has if it equals this node. It
// returns none unless all replicas are such followers. The caller holds s.mu.
func (p *partition) numberedChangesLocked(known *topology.Partition) (changes []*failedChange) {
	mayBePromotedLater := func(r topology.Replica) bool {
		return r.State != topology.ReplicaInSync && (r.TakesWrites() || r.UpToDate)
	}
	if p.term == nil || p.abandoned > 0 || slices.ContainsFunc(known.Replicas, mayBePromotedLater) {
		return nil
	}
	for key, k := range p.term.keys {
		if k.last != nil && p.failed[key] == nil {
			changes = append(changes, k.last)
		}
	}
	return changes
}

// settle notes that a repair has brought changes to all replicas.
func (s *Store) settle(changes []*failedChange) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range changes {
		t := s.termLocked(ownership.Token{Partition: c.Partition, Epoch: c.epoch})
		if t == nil || t.keys[c.Key] == nil || t.keys[c.Key].last != c {
			continue
		}
		if k := t.keys[c.Key]; k.isWriting {
			s.dropLastLocked(k)
		} else {
			s.removeKeyLocked(t, c.Key, k)
		}
	}
}

// settleBeforeDecide resends the last change of a key that an update has locked. No other call could until decide has
// returned, so a Read within decide would wait in vain. A failure must not keep the update from replacing that change.
func (s *Store) settleBeforeDecide(ctx context.Context, token ownership.Token, key string) error {
	last := s.lastUnsettled(token, key)
	if last == nil {
		return nil
	}
	_, _ = s.applyAndReplicate(ctx, token, kindResend, last.Change)
	return s.awaitAbandoned(ctx, token.Partition)
}
