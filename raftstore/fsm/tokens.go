package fsm

import (
	"math"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// This file defines how epochs and table revisions, which are both fencing tokens, keep increasing.
//
// Within a cluster, each epoch of a partition has its own range of revisions. A failover therefore never reissues a
// revision, even if it loses entries. This needs no clock.
//
// A new cluster cannot know which tokens its predecessor has issued, for example before a service was scaled to zero.
// Nor can a restored cluster know which ones the source issued after the backup. The wall clock is all that those
// clusters share. A bootstrap and a restore therefore start the revisions at the Unix time in nanoseconds, and the
// epochs at the Unix time in microseconds, which JSON numbers still represent exactly.
//
// That is safe if tokens grow more slowly than the clock, so the ranges are small. The clock needs 67 ms to pass the
// range of one epoch, and 74 minutes to pass the ranges that a disaster recovery skips. A primary that runs short of
// revisions moves all ranges up with RaiseOffsets.
//
// A cluster that was bootstrapped without a time, as in a simulation, starts at zero with large ranges. It is more than
// a million epochs behind the clock.
const (
	initialRevisionsPerEpoch  = 1 << 40
	restoredRevisionsPerEpoch = 1 << 26
	// epochsPerRecovery is the number of ranges that revisions skip after a disaster recovery. It exceeds the
	// failovers that the surviving node can have missed. Revisions have no room for the whole RecoveryGap.
	epochsPerRecovery = 1 << 16
	// minTokenTime replaces the time of a clock that was never set. It is the start of the year 2000.
	minTokenTime = 946684800 * time.Second
	// maxTokenTime is the last time whose nanoseconds fit in an int64.
	maxTokenTime = time.Duration(math.MaxInt64)
	// maxRevisionOffset leaves room for the revisions that follow.
	maxRevisionOffset = 3 << 62

	reasonRevisionRange = "the revisions would overflow: restore a backup into a new cluster"
	reasonClockRange    = "the clock of the leader is after the year 2262: correct it"
)

// RevisionRange returns the first revision of an epoch, and the number of revisions up to that of the next epoch.
func RevisionRange(offsets topology.Offsets, epoch uint64) (first, size uint64) {
	size = initialRevisionsPerEpoch
	if offsets.Epoch > 0 {
		size = restoredRevisionsPerEpoch
	}
	elapsed := epoch - min(epoch, offsets.Epoch)
	recoveries, ordinary := elapsed/RecoveryGap, elapsed%RecoveryGap
	return offsets.Revision + (recoveries*epochsPerRecovery+ordinary)*size, size
}

// RaiseTokens starts the restore of a whole cluster. It raises the epochs and revisions of all partitions to the time
// in Entry.At, and in any case above their current values. The primaries keep their roles. It aborts a split.
type RaiseTokens struct {
	// Revision is the highest revision in the backup, or 0 if it is unknown. It matters only if the clock is behind it.
	Revision uint64
}

func (c RaiseTokens) apply(d *draft) Outcome {
	if !d.next.Bootstrapped() {
		return conflict(reasonNotBootstrapped)
	}
	if max(c.Revision, d.next.Offsets.Revision) > maxRevisionOffset {
		return invalid(reasonRevisionRange)
	}
	if d.timestamp > maxTokenTime.Milliseconds() {
		return invalid(reasonClockRange)
	}
	d.raiseTokens(d.timestamp, c.Revision)
	return changed()
}

// raiseTokens continues the tokens at a time in Unix milliseconds, which must not exceed maxTokenTime. The revisions
// also continue above issued.
func (d *draft) raiseTokens(at int64, issued uint64) {
	offsets := d.next.Offsets
	now := max(time.Duration(at)*time.Millisecond, minTokenTime)
	revision := uint64(now) //#nosec G115 -- it is positive
	if revision <= issued {
		// The clock does not bound what the source has issued since the backup. Skip as much as a recovery does.
		revision = issued + epochsPerRecovery*restoredRevisionsPerEpoch
	}
	nextEpoch := firstUnusedEpoch(&d.next)
	firstUnused, _ := RevisionRange(offsets, nextEpoch)
	offsets.Revision = max(revision, firstUnused)
	offsets.Epoch = max(offsets.Revision/uint64(time.Microsecond), nextEpoch)
	d.next.Offsets = offsets

	d.abortSplit() // A split needs drained logs, and a new epoch appends to them.
	for i, p := range d.next.Partitions {
		if p.Epoch > 0 { // setPrimary raises the others when they are placed.
			d.mutablePartition(i).Epoch = offsets.Epoch
		}
	}
}

// firstUnusedEpoch returns an epoch above those of all partitions.
func firstUnusedEpoch(t *topology.Topology) uint64 {
	epoch := t.Offsets.Epoch
	for _, p := range t.Partitions {
		epoch = max(epoch, p.Epoch)
	}
	return epoch + 1
}

// RaiseOffsets raises Topology.Offsets.Revision to at least the given value. It starts no epoch.
type RaiseOffsets struct {
	Revision uint64
}

func (c RaiseOffsets) apply(d *draft) Outcome {
	switch {
	case !d.next.Bootstrapped():
		return conflict(reasonNotBootstrapped)
	case c.Revision > maxRevisionOffset:
		return invalid(reasonRevisionRange)
	case c.Revision <= d.next.Offsets.Revision:
		return unchanged("the offset is already that high")
	}
	d.next.Offsets.Revision = c.Revision
	return changed()
}
