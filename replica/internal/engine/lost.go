package engine

import (
	"math"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// Lost spans
//
// A span is lost while no reachable replica can repair it. The partition still needs new replicas, so a snapshot
// omits such spans and names them in SnapshotHeader.Missing. They are damaged on the receiver too, and a replica that
// returns can still repair them.
//
// Only an operator can accept the loss:
//
//  1. The cluster sets topology.Replica.Discarding for the primary, starts the DiscardEpoch, and makes all other
//     replicas learners.
//  2. The primary reads its whole replica, and tries again to repair all damage.
//  3. A Patch with Discard declares the unreadable keys of each remaining span absent.
//  4. The primary reports the end of the damage, which clears Discarding. It then sends snapshots.
//
// Step 3 changes keys without an entry, so replicas from before and after it differ at the same position. They never
// mix:
//
//   - The primary sends no snapshot before step 4.
//   - A replica from before the DiscardEpoch accepts no entries, so only a snapshot brings it into that epoch.
//   - After step 4, no replica installs a piece from before the DiscardEpoch into later data.

// hasLostSpans reports whether the repair of a replica has failed conclusively.
func (e *Engine) hasLostSpans(p *partition) bool {
	return p.repair.failedRounds >= conclusiveRounds && p.repair.piece == nil && e.needsRepair(p)
}

// prepareSnapshot reports whether a replica may send a snapshot that omits its damagedSpans.
func (e *Engine) prepareSnapshot(p *partition) bool {
	if e.isDiscarding(p) || e.isPatching(p) {
		return false
	}
	if !e.needsRepair(p) {
		return true
	}
	// An intact replica takes the role of a damaged primary. The wrong values of a diverged one must not spread.
	if !e.hasLostSpans(p) || (p.primary != nil && e.hasIntactPeer(p)) || e.isDiverged(p) {
		return false
	}
	if state := kv.KeySpan(e.layout.StateKey(p.index)); e.damage.unreadable.Covers(state) {
		// A snapshot needs the AppliedState. A patch takes that from memory.
		p.repair.piece = &spanCopy{span: state, earliest: p.applied.Position, latest: p.applied.Position}
		return false
	}
	return true
}

func (e *Engine) isPatching(p *partition) bool {
	return e.storage.patch != nil && e.storage.patch.partition == p
}

// hasUnreportedDamage reports whether the local replica catches up with damage that the topology does not show yet.
// It must report no progress. The cluster would take it for an intact copy, and delete the replica that it replaces.
func (e *Engine) hasUnreportedDamage(p *partition) bool {
	if !e.needsRepair(p) {
		return false
	}
	own := e.ownReplica(p.index)
	return own != nil && own.CatchingUp() && !own.Damaged()
}

func (e *Engine) isDiscarding(p *partition) bool {
	own := e.ownReplica(p.index)
	return own != nil && own.Discarding()
}

// verifyBeforeDiscard starts step 2 if the current topology has started a DiscardEpoch.
func (e *Engine) verifyBeforeDiscard(previous *topology.Topology, index int) {
	p := e.partitions[index]
	if p == nil || previous == nil || !e.isDiscarding(p) {
		return
	}
	if previous.Partitions[index%len(previous.Partitions)].DiscardEpoch != e.topology.Partitions[index].DiscardEpoch {
		p.repair.resetBackoff()
		e.startVerification(index)
	}
}

// isDiscardDue reports whether a replica has reached step 3.
func (e *Engine) isDiscardDue(p *partition) bool {
	isOpen := p.primary != nil && p.primary.open
	return isOpen && e.hasLostSpans(p) && e.isDiscarding(p) && !e.affects(e.damage.unverified, p)
}

// precedesDiscard reports whether the data at a position may have keys that the partition has discarded.
func (e *Engine) precedesDiscard(p *partition, position replog.Position) bool {
	isKnown := e.topology != nil && p.index < len(e.topology.Partitions) // not between two splits
	return isKnown && position.Epoch < e.topology.Partitions[p.index].DiscardEpoch
}

// undoesDiscard reports whether a piece could restore discarded keys on this replica alone.
func (e *Engine) undoesDiscard(p *partition, piece *spanCopy) bool {
	return e.precedesDiscard(p, piece.earliest) && !e.precedesDiscard(p, p.applied.Position) && !e.isDiscarding(p)
}

// requestSnapshot rejects an Append with a committed position that no log has.
func (p *partition) requestSnapshot(message *replog.Append) {
	p.follower.ackDue = true
	p.follower.rejection = &replog.Rejection{
		Round: message.Round, PrevIndex: message.Prev.Index,
		Committed: replog.Position{Index: math.MaxUint64}, Last: p.log().Last(),
	}
}

// Buckets returns the keys of all buckets that the span of a patch with Discard overlaps.
func (patch *Patch) Buckets() kv.Span {
	first, last := format.OrdinalsOf(patch.Span)
	return kv.Span{Start: format.AppendKeyPrefix(nil, first, 0), End: format.AppendKeyPrefix(nil, last, format.KindEnd)}
}

// WriteDerivedKeys writes what a patch with Discard must not lose: the AppliedState, and the expiry index of the
// remaining records. The iterator yields the readable keys of Buckets. The method may be called concurrently with the
// engine's methods. The error is wire.ErrMalformed.
func (patch *Patch) WriteDerivedKeys(w kv.Writer, readable kv.Iterator) error {
	w.Set(patch.layout.StateKey(patch.partition.index), patch.state.Encode())
	for valid := readable.SeekGE(patch.Buckets().Start); valid; valid = readable.Next() {
		key := readable.Key()
		if kind := key[format.OrdinalBytes]; kind != format.KindData && kind != format.KindIdempotency {
			continue
		}
		stored, err := format.DecodeRecord(readable.Value())
		if err != nil {
			return err
		}
		if indexKey := format.ExpiryKey(key, stored.Deadline); stored.Deadline != 0 && patch.Span.Contains(indexKey) {
			w.Set(indexKey, nil)
		}
	}
	return nil
}
