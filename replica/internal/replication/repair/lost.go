package repair

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// hasLostSpans reports whether the repair has failed conclusively.
func (p *Partition) hasLostSpans() bool {
	return p.failedRounds >= conclusiveRounds && p.piece == nil && p.NeedsRepair()
}

// hasIntactPeer reports whether a replica on another node can serve all keys of the partition.
func (p *Partition) hasIntactPeer() bool {
	t := p.repairer.env.Topology()
	return slices.ContainsFunc(t.Partitions[p.index].Replicas, func(r topology.Replica) bool {
		return r.Node != p.repairer.config.NodeID && fsm.CanServeAllKeys(t, &r)
	})
}

// MayRecover reports whether a request for damaged keys is worth repeating, because another replica may have them.
func (p *Partition) MayRecover() bool {
	return (p.failedRounds < conclusiveRounds && len(p.sources()) > 0) || p.hasIntactPeer()
}

// PrepareSnapshot reports whether the primary may send a snapshot now that omits its DamagedSpans.
func (p *Partition) PrepareSnapshot() bool {
	if p.IsDiscarding() || p.IsPatching() {
		return false
	}
	if !p.NeedsRepair() {
		return true
	}
	// An intact replica takes the role of a damaged primary. The wrong values of a diverged one must not spread.
	if !p.hasLostSpans() || p.hasIntactPeer() || p.IsDiverged() {
		return false
	}
	if key := p.repairer.env.Layout().StateKey(p.index); p.repairer.IsUnreadable(key) {
		// A snapshot needs the applied state. A patch takes that from memory.
		applied := p.replica.Applied().Position
		p.piece = &Piece{span: kv.KeySpan(key), earliest: applied, latest: applied}
		return false
	}
	return true
}

// HasUnreportedDamage reports whether the replica catches up with damage that the topology does not show yet.
// It must report no progress. The cluster would take it for an intact copy, and delete the replica that it replaces.
func (p *Partition) HasUnreportedDamage() bool {
	if !p.NeedsRepair() {
		return false
	}
	own := p.repairer.ownReplica(p.index)
	return own != nil && own.CatchingUp() && !own.HasBadData()
}

// IsDiscarding reports whether an operator has allowed the replica to delete the keys that it cannot repair.
func (p *Partition) IsDiscarding() bool {
	own := p.repairer.ownReplica(p.index)
	return own != nil && own.Discarding()
}

// VerifyBeforeDiscard reads the whole replica if a DiscardEpoch has started since the previous topology.
func (p *Partition) VerifyBeforeDiscard(previous *topology.Topology) {
	if previous == nil || !p.IsDiscarding() {
		return
	}
	before := previous.Partitions[p.index%len(previous.Partitions)]
	if before.DiscardEpoch != p.repairer.env.Topology().Partitions[p.index].DiscardEpoch {
		p.resetBackoff()
		p.repairer.startVerification(p.index)
	}
}

// isDiscardDue reports whether the replica has found all its damage, and has failed again to repair it.
func (p *Partition) isDiscardDue() bool {
	return p.hasLostSpans() && p.replica.IsOpenPrimary() && p.IsDiscarding() && !p.overlaps(p.repairer.unverified)
}

// PrecedesDiscard reports whether the data at a position may have keys that the partition has discarded.
func (p *Partition) PrecedesDiscard(position replog.Position) bool {
	t := p.repairer.env.Topology()
	isKnown := t != nil && p.index < len(t.Partitions) // not between two splits
	return isKnown && position.Epoch < t.Partitions[p.index].DiscardEpoch
}

// undoesDiscard reports whether a piece could restore discarded keys. A discard in progress still tries to save
// its keys, so it refuses only the pieces from before the previous one.
func (p *Partition) undoesDiscard(piece *Piece) bool {
	if p.IsDiscarding() {
		return piece.earliest.Epoch < p.repairer.env.Topology().Partitions[p.index].PreviousDiscardEpoch
	}
	return p.PrecedesDiscard(piece.earliest) && !p.PrecedesDiscard(p.replica.Applied().Position)
}
