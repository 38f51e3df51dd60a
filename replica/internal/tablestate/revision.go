package tablestate

import "github.com/skshohagmiah/clusterkit/raftstore/fsm"

// Revisions
//
// Suppose each epoch had 1,000 revisions, and epoch 7 started at 7,000. Its primary issues 7,001 and fails before any
// follower has that entry. The successor starts at 8,000, so it never issues 7,001 again. A primary must therefore stay
// within the range of its epoch. At 7,500 it asks the cluster to raise its offset, and at 7,750 it refuses writes until
// that has happened. The real ranges are far larger; see fsm.RevisionRange.
//
// Raising the cluster's offset moves both ranges up. The successor cannot miss that change, because its
// epoch comes from a later topology.

// lastRevision returns a revision that no earlier write of the partition exceeds, even a lost or restored one.
func (e *Evaluator) lastRevision(primary *primary) uint64 {
	first, _ := fsm.RevisionRange(e.node.Topology().Offsets, primary.Epoch())
	return max(primary.revision, first)
}

// usedRevisions returns how much of its epoch's range a primary has issued, and the size of that range.
func (e *Evaluator) usedRevisions(primary *primary) (used, size uint64) {
	first, size := fsm.RevisionRange(e.node.Topology().Offsets, primary.Epoch())
	return max(primary.revision, first) - first, size
}

// hasRevisions reports whether a primary may evaluate a write. The last quarter of the range is for expiries.
func (e *Evaluator) hasRevisions(primary *primary) bool {
	used, size := e.usedRevisions(primary)
	return used < size-size/4
}

// requestRevisions asks for a new range when a primary has used half of its range.
func (e *Evaluator) requestRevisions(primary *primary) {
	if used, size := e.usedRevisions(primary); used >= size/2 && e.NeededRevisionOffset() == 0 {
		e.neededOffset = e.node.Topology().Offsets.Revision + used
		e.effects.NeedsRevisions = true
	}
}

// NeededRevisionOffset returns the revision that the driver should commit with fsm.RaiseOffsets, or 0.
func (e *Evaluator) NeededRevisionOffset() uint64 {
	if e.neededOffset == 0 || e.neededOffset <= e.node.Topology().Offsets.Revision {
		return 0
	}
	return e.neededOffset
}
