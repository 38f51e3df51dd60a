package sim

import (
	"bytes"
	"errors"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/repair"
)

// rot is a span that a machine cannot scan. The store keeps the keys, so that the checks know the right content.
type rot struct {
	kv.Span
	// lost are the versions that no lookup returns. A later write of the same key is readable.
	lost map[*item]bool
	// atRisk are intact versions in older sstables, which a quarantine gives up too.
	atRisk map[*item]bool
	// foundBy is the last process whose read has failed.
	foundBy *process
	// isHole means that the store has given the lost versions up. Every process knows a hole. See hole_test.go.
	isHole bool
}

var allKeys = kv.Span{End: []byte{0xff, 0xff, 0xff, 0xff}}

func overlap(a, b kv.Span) bool {
	return bytes.Compare(a.Start, b.End) < 0 && bytes.Compare(b.Start, a.End) < 0
}

func spanOfKey(key []byte) kv.Span { return kv.Span{Start: key, End: append(bytes.Clone(key), 0)} }

func (m *machine) addRot(span kv.Span) {
	m.sim.logf("%s cannot read %x", m.id, span)
	lost := make(map[*item]bool)
	for _, stored := range m.store.images {
		for _, it := range stored.within(span) {
			lost[it] = true
		}
	}
	m.rot = append(m.rot, rot{Span: span, lost: lost})
}

func (m *machine) hasRot(span kv.Span) bool {
	return slices.ContainsFunc(m.rot, func(r rot) bool { return overlap(r.Span, span) })
}

func (m *machine) clearRot(span kv.Span) {
	var rest []rot
	for _, r := range m.rot {
		if !overlap(r.Span, span) {
			rest = append(rest, r)
			continue
		}
		for _, part := range r.Subtract(span) {
			r.Span = part
			rest = append(rest, r)
		}
	}
	m.rot = rest
}

// findRot returns the error of a read that passes over a span.
func (p *process) findRot(span kv.Span) (err error) {
	for i, r := range p.rot {
		if overlap(r.Span, span) {
			p.rot[i].foundBy = p
			err = &kv.DamageError{Span: r.Span, Err: errors.New("checksum mismatch")}
		}
	}
	return err
}

// canRead reports whether a snapshot avoids all rot.
func (p *process) canRead(snapshot *replication.SnapshotHeader) bool {
	readable := machine{rot: []rot{{Span: snapshot.Span}}}
	for _, span := range snapshot.Missing {
		readable.clearRot(span)
	}
	return !slices.ContainsFunc(readable.rot, func(part rot) bool { return p.findRot(part.Span) != nil })
}

// compact finds all rot of a running machine.
func (m *machine) compact() {
	if m.process != nil {
		_ = m.process.findRot(allKeys) // The next tick reports it.
	}
}

func (p *process) updateDamage() {
	var spans []kv.Span
	for _, r := range p.rot {
		if r.foundBy == p || r.isHole {
			spans = append(spans, r.Span)
		}
	}
	p.engine.Replication.Repairs().SetDamage(spans)
}

// rottenReader fails the reads that pass over rot. Such a read finds no key, so ignoring its error loses data.
type rottenReader struct {
	source  interface{ next() image }
	process *process
}

// Get returns a version that the machine has not lost, even inside rot. It cannot tell there that a key is absent.
func (r rottenReader) Get(key []byte) ([]byte, bool, error) {
	p, stored := r.process, r.source.next()
	if i, found := stored.search(key); !found || p.hasLost(stored[i]) {
		return nil, false, p.findRot(spanOfKey(key))
	}
	if len(p.rot) > 0 && p.hasHole(spanOfKey(key)) {
		p.sim.count(holeServesNewKey)
	}
	return stored.Get(key)
}

func (r rottenReader) NewIterator(span kv.Span) (kv.Iterator, error) {
	inner, err := r.source.next().NewIterator(span)
	if len(r.process.rot) == 0 {
		return inner, err
	}
	return &rottenIterator{ReversibleIterator: inner.(kv.ReversibleIterator), process: r.process, span: span}, err
}

type rottenIterator struct {
	kv.ReversibleIterator
	process *process
	span    kv.Span
	err     error
}

func (it *rottenIterator) SeekGE(key []byte) bool {
	passed := kv.Span{Start: bytes.Clone(key), End: it.span.End}
	valid := it.ReversibleIterator.SeekGE(key)
	if valid {
		passed.End = spanOfKey(it.Key()).End
	}
	return it.pass(passed) && valid
}

func (it *rottenIterator) SeekLT(key []byte) bool {
	passed := kv.Span{Start: it.span.Start, End: bytes.Clone(key)}
	valid := it.ReversibleIterator.SeekLT(key)
	if valid {
		passed.Start = bytes.Clone(it.Key())
	}
	return it.pass(passed) && valid
}

// pass reports whether the iterator still works after it has passed a span.
func (it *rottenIterator) pass(span kv.Span) bool {
	if it.err == nil {
		it.err = it.process.findRot(span)
	}
	return it.err == nil
}

func (it *rottenIterator) Prev() bool   { return it.SeekLT(it.Key()) }
func (it *rottenIterator) Next() bool   { return it.SeekGE(spanOfKey(it.Key()).End) }
func (it *rottenIterator) Close() error { return errors.Join(it.err, it.ReversibleIterator.Close()) }

func (p *process) saveCheckpoint() {
	if p.sim.withCheckpoints {
		p.checkpoint = p.engine.Replication.Checkpoint()
		p.unsavedKeys = slices.Clone(p.replacedKeys)
		p.store.flush(p.acknowledgedBatches)
	}
}

const layoutKey = "\xff\xff\xffl"

func stateKeyOf(span kv.Span) string { return string([]byte{span.Start[0], span.Start[1], kindState}) }

func (p *process) startReplacing(key string) { p.replacedKeys = append(p.replacedKeys, key) }

func (p *process) finishReplacing(key string) {
	p.replacedKeys = slices.DeleteFunc(p.replacedKeys, func(other string) bool { return other == key })
}

// loadCheckpoint prepares a recovery. A store cannot be opened if an install or a split was replacing a damaged key
// that recovery needs. A rebuild is outside the engine, so loadCheckpoint lifts the rot of those keys.
func (p *process) loadCheckpoint(recovery *replication.Recovery) {
	if p.checkpoint == nil {
		return
	}
	p.must(recovery.SetCheckpoint(p.checkpoint))
	p.rewound = p.rewound || len(p.rot) > 0
	for _, key := range p.unsavedKeys {
		p.clearRot(spanOfKey([]byte(key)))
	}
}

func (p *process) startRepairWork(effects *engine.Effects) {
	s := p.sim
	for _, span := range effects.Verifications {
		p.afterDisk(p.readsStuck, s.delay(ms, 300*ms), func() {
			_ = p.findRot(span) // updateDamage reports it.
			p.updateDamage()
			p.engine.Replication.Repairs().Verified(span)
		})
	}
	if patch := effects.Patch; patch != nil {
		p.afterDisk(p.writesStuck, s.delay(ms, 300*ms), func() { p.installPatch(patch) })
	}
}

func (p *process) installPatch(patch *repair.Patch) {
	s := p.sim
	if p.diskFull {
		p.engine.Replication.PatchDone(false)
		return
	}
	if patch.Discard {
		p.discard(patch)
		return
	}
	var content writer
	p.must(patch.Each(func(key, value []byte) error {
		content.Set(key, value)
		return nil
	}))
	s.logf("%s patches %x with %d keys", p.id, patch.Span, len(content.image))
	p.checkPatch(patch.Span, content.image)
	p.store.flush(p.acknowledgedBatches)
	p.replaceSpan(patch.Span, content.image, holePatched)
	p.crashSometimes()
	p.after(s.delay(ms, 100*ms), func() { p.engine.Replication.PatchDone(true) })
}

// discard applies a patch with Discard. It verifies that an operator has allowed that, and that no other replica can
// continue without a snapshot.
//
// The checks cannot follow a change without an entry, so the lost records come back as if they had been written again.
// The applied state and the expiry index are really lost, unless the patch writes them.
func (p *process) discard(patch *repair.Patch) {
	s := p.sim
	for i, assignment := range s.topology.Partitions {
		if !s.span(i, len(s.topology.Partitions)).Contains(patch.Span.Start) || assignment.Primary != p.id {
			continue
		}
		if assignment.DiscardEpoch == 0 || assignment.InSync() > 1 {
			s.failf("%s discards %x without permission, or while another replica is in sync", p.id, patch.Span)
		}
	}
	restored := writer{slices.Clone(p.store.current())}
	for _, it := range p.store.current().within(patch.Span) {
		if kind := it.key[2]; kind != kindState && kind != kindExpiry {
			restored.Set(it.key, it.value)
		}
	}
	p.must(patch.WriteDerivedKeys(&restored, &iterator{items: p.store.current().within(patch.Buckets())}))
	p.store.flush(p.store.written())
	p.store.images[0] = restored.image
	p.discardDamage(patch.Span)
	p.crashSometimes()
	p.after(s.delay(ms, 100*ms), func() { p.engine.Replication.PatchDone(true) })
}

// checkPatch verifies that a patch has exactly the keys that the machine would have without damage. It can then
// destroy no copy of any key.
func (p *process) checkPatch(span kv.Span, content image) {
	want := p.store.current().within(span)
	isState := func(it *item) bool { return it.key[2] == kindState }
	equal := func(a, b *item) bool { return bytes.Equal(a.key, b.key) && bytes.Equal(a.value, b.value) }
	sameKeys := slices.EqualFunc(
		slices.DeleteFunc(slices.Clone(content), isState), slices.DeleteFunc(slices.Clone(want), isState), equal)
	if !p.diverged && (!sameKeys || content.appliedPosition() != want.appliedPosition()) {
		p.sim.failf("%s replaces %x by other content than it had before the damage", p.id, span)
	}
}

func (p *process) reportDamage() {
	reports := p.engine.Replication.Repairs().Reports()
	if len(reports) == 0 {
		return
	}
	p.reportDue = true
	if p.sim.now >= p.commandAt {
		p.propose(fsm.ReportDamage{Node: p.id, Incarnation: p.incarnation, Damaged: reports})
	}
}

// rotBucket damages some keys of one bucket. A compaction finds them after the delay.
func (s *simulation) rotBucket(m *machine, delay time.Duration) {
	stored := m.store.current()
	if len(stored) < 2 {
		return
	}
	key := pick(s, stored[:len(stored)-1]...).key
	span := kv.Span{Start: []byte{key[0], key[1], 0}, End: []byte{key[0], key[1] + 1, 0}}
	if s.chance(0.5) {
		span = spanOfKey(key)
	}
	m.addRot(span)
	s.after(delay, m.compact)
}

// endHopelessRot helps the partitions whose primary has rot that no in-sync replica can repair. A read error ends by
// itself, and for a hole the operator accepts the loss. The cluster must repair all other rot.
func (s *simulation) endHopelessRot() {
	for _, m := range s.machines {
		m.compact()
	}
	for i, assignment := range s.topology.Partitions {
		if assignment.Primary == "" {
			continue
		}
		primary := s.machine(assignment.Primary)
		for _, r := range slices.Clone(primary.rot) {
			span := r.Intersect(s.span(i, len(s.histories)))
			canRead := func(replica topology.Replica) bool {
				return replica.State == topology.ReplicaInSync && !s.machine(replica.Node).hasRot(span)
			}
			switch {
			case span.IsEmpty() || slices.ContainsFunc(assignment.Replicas, canRead):
			case !r.isHole:
				primary.endReadErrors(span)
			case !s.topology.Partitions[i].Replica(primary.id).Discarding():
				s.discardDamaged(assignment)
			}
		}
	}
}
