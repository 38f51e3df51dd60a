package tablestate

import (
	"container/list"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate/locks"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// primary is the state of a partition during one epoch in which this node is its primary. It runs the write pipeline.
//
// Each write must see all earlier writes. If a commit takes 1 ms, waiting for it would limit a partition to 1,000
// writes per second. The primary therefore evaluates a write against uncommitted state, and delays only the response:
//
//  1. enqueueWrite holds the write until the log has room for it.
//  2. admit looks up the records that the write depends on. Lookups finish in any order.
//  3. evaluateWrite checks the write against those records and the overlay. It calls propose, which adds the
//     resulting puts and deletes to the log and to the overlay. This step orders the writes.
//  4. The primary and its followers store the entry in parallel, and package replog commits it.
//  5. Storage applies the entry, and handleApplied completes the operation.
//
// Invariants:
//
//   - Step 3 runs within one input, so no other write comes between the checks and the entry.
//   - A response waits until the last entry that has influenced it is applied. That includes a refusal: "the key
//     exists" would be false if a failover discarded the entry that has created the key.
//   - The primary's storage therefore has every acknowledged write, and nothing uncommitted. A linearizable read
//     needs only a lookup, and a lease that is valid after the lookup.
//
// There are two exceptions. A PrimaryOnly operation may respond once the entry is in the primary's own log, so its
// reads use the overlay too. OpGetForUpdate returns an uncommitted record, and the write that follows waits for it.
//
// A failover discards this struct. An operation that has proposed an entry fails with StatusUnknown, because the
// successor may commit or discard the entry. All others have had no effect, and fail with StatusRedirect. The
// successor serves nothing until it has applied its epoch mark, and with it all entries that it has inherited.
type primary struct {
	*replication.Primary
	// opening are the operations that wait until the primary is open.
	opening []*Operation

	// clock is the partition's clock as of the uptime clockAt. loggedClock is that of the last entry.
	// Invariant: loggedClock <= clock.
	clock, loggedClock time.Duration
	clockAt            uptime.Time
	// lastRoomAt is when the partition last had room for a write.
	lastRoomAt uptime.Time
	// pause is nil unless a full disk refuses to renew keys.
	pause *clockPause
	// revision is the last revision that was issued.
	revision uint64
	// lastClear is the last entry of this epoch that clears a dropped table, or 0.
	lastClear uint64

	// operations has every operation that is not complete. The slices and maps below may also hold
	// complete operations, which their users skip.
	operations list.List
	// queue holds the writes that wait for admission, oldest first. Unless it is empty, Evaluator.blocked has the
	// partition.
	queue []*Operation
	// queuedBytes is the size of the writes that wait for admission or for a lock.
	queuedBytes int
	// awaitingApply wait until an entry is applied. awaitingLog wait until it is on this node's disk.
	awaitingApply, awaitingLog []*Operation
	// releasedIndex is the index up to which awaitingLog was last released.
	releasedIndex uint64
	// maxReleasedIndex is its highest value. releasedIndex decreases while the partition cannot commit.
	maxReleasedIndex uint64
	// mixed lists the unapplied entries of operations that are Mixed, in order.
	mixed []uint64

	// retries is complete only for the calls whose Call.Since has an index of at least retriesFrom.
	retries     map[protocol.CallID]retry
	retriesFrom uint64

	overlay  overlay
	locks    *locks.Table
	watchers watchers
	expiry   [format.ClockKinds]expiry
	purge    purge
	// alarm ends the primary's sleep.
	alarm alarm
}

// abortOperations ends all operations of a primary that loses its role.
func (e *Evaluator) abortOperations(primary *primary) {
	primary.locks.Clear()
	for primary.operations.Len() > 0 {
		e.abort(primary.operations.Front().Value.(*Operation), protocol.StatusRedirect, "the primary has changed")
	}
}

// checkServing returns StatusOK if the primary may reveal what it has read before this call.
func (p *partition) checkServing() (protocol.Status, string) {
	switch {
	case p.primary.IsRevoked():
		return protocol.StatusRedirect, "the primary is transferring its role"
	case !p.primary.HasLease():
		return protocol.StatusNoLease, "the lease of primary " + p.evaluator.nodeID + " has expired"
	}
	return protocol.StatusOK, ""
}

// newEntry starts an entry. It consumes one revision for each call, and at least one.
func (p *partition) newEntry(calls []protocol.Call) *format.Builder {
	e := p.evaluator
	e.builder.Reset(e.clocks(p.primary.clock), e.lastRevision(p.primary)+uint64(max(len(calls), 1)), calls)
	return &e.builder
}

// propose appends an entry to the log and returns its index. The caller must call ScheduleWork.
func (p *partition) propose(b *format.Builder) uint64 {
	primary := p.primary
	primary.revision = b.Revision
	primary.loggedClock = b.Now[format.PartitionClock]
	data := b.Finish()
	index := primary.Propose(data)

	r := format.ReadEntry(data)
	for c, ok := r.NextEffectiveChange(); ok; c, ok = r.NextEffectiveChange() {
		if c.Key[format.OrdinalBytes] != format.KindExpiry && !c.ConcernsDrop() && !c.ConcernsCommandLog() {
			record := c.Record()
			primary.overlay.put(c.Key, record, index)
			primary.locks.ObserveChange(c.Key, index)
			primary.observeDeadline(record.Deadline)
		}
		if c.Kind == format.ChangeExpire {
			p.evaluator.countExpiration(c.Key)
		}
	}
	return index
}

// handleApplied continues the operations that wait for the given entries.
func (p *partition) handleApplied(entries []replog.Entry) {
	primary := p.primary
	primary.overlay.prune(p.Applied().Index)
	primary.mixed = slices.DeleteFunc(primary.mixed, func(index uint64) bool { return index <= p.Applied().Index })
	p.continueClears()
	p.evaluator.resumeThrough(&primary.awaitingApply, p.Applied().Index)
	p.wakeWatchers(entries)
	p.continueSweeps()
}

// open starts to serve, once storage has all entries that the primary has inherited.
func (p *partition) open() {
	e := p.evaluator
	primary := p.primary
	primary.clock = p.Applied().Clock
	primary.loggedClock = p.Applied().Clock
	primary.clockAt = e.clock.Now()
	primary.lastRoomAt = e.clock.Now()
	primary.revision = p.Applied().Revision
	p.continueClears()
	waiting := primary.opening
	primary.opening = nil
	for _, op := range waiting {
		if op.state != operationDone {
			e.start(op)
		}
	}
}
