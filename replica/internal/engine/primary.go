package engine

import (
	"container/list"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/catchup"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/lag"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/rounds"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate/locks"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// primary is the state of a partition during one epoch in which this node is its primary. It runs the write pipeline.
//
// Each write must see all earlier writes. Waiting for their commits would limit a partition to one write per round
// trip. The primary therefore evaluates a write against uncommitted state, and delays only the response:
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
	engine    *Engine
	partition *partition
	epoch     uint64
	// open is true once the epoch mark is applied. Until then, operations wait in the list opening.
	open    bool
	opening []*Operation
	// revoked is true while a move or a split forbids new entries.
	revoked   bool
	revokedAt uptime.Time
	followers []*member
	lag       *lag.Group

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
	// queue holds the writes that wait for admission, oldest first. Unless it is empty, Engine.blocked has the
	// partition.
	queue []*Operation
	// reservedBytes is the size of the admitted writes that wait for their lookups. queuedBytes is the size of those
	// that wait for admission or for a key lock. Each is the sum of the same field over all operations.
	reservedBytes, queuedBytes int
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

	rounds   *rounds.Primary
	overlay  overlay
	locks    *locks.Table
	watchers watchers
	expiry   [format.ClockKinds]expiry
	purge    purge
}

// member is the primary's record of one follower.
type member struct {
	follower *replog.Follower
	peer     *peer
	lag      *lag.Follower

	snapshot     *OutgoingSnapshot
	nextSnapshot uptime.Time
	copy         *catchup.Copy
}

// IsOpen reports whether the primary has applied its epoch mark, and with it all entries that it has inherited.
func (pr *primary) IsOpen() bool { return pr.open }

// IsRevoked reports whether a move or a split forbids new entries.
func (pr *primary) IsRevoked() bool { return pr.revoked }

// RevokedFor returns for how long IsRevoked has been true, or 0.
func (pr *primary) RevokedFor() time.Duration {
	if !pr.revoked {
		return 0
	}
	return pr.engine.clock.Since(pr.revokedAt)
}

// HasLease reports whether the node holds a lease for this epoch now.
func (pr *primary) HasLease() bool { return pr.engine.config.HasLease(pr.partition.index, pr.epoch) }

// member returns the record of the follower on a node, or nil.
func (pr *primary) member(node string) *member {
	for _, m := range pr.followers {
		if m.peer.id == node {
			return m
		}
	}
	return nil
}

// updateRole ends or starts this node's role as the primary, if the replica's role has changed.
func (e *Engine) updateRole(p *partition) {
	if primary := p.primary; primary != nil && (!p.replica.IsPrimary() || primary.epoch != p.replica.Epoch()) {
		e.abortOperations(primary)
		primary.rounds.Remove()
		primary.lag.Remove()
		for _, m := range primary.followers {
			m.copy.Remove()
		}
		p.primary = nil
		p.compare.PrimaryStopped()
	}
	if p.primary == nil && p.replica.IsPrimary() {
		p.primary = &primary{epoch: p.replica.Epoch(), engine: e, partition: p, locks: locks.NewTable(&e.lockEnv, p.Log())}
		p.primary.rounds = e.rounds.AddPrimary(p.index, p.replica)
		p.primary.lag = e.lag.AddGroup(p.index, p.replica, p.primary)
		p.follower = followerRole{}
	}
}

// abortOperations ends all operations of a primary that loses its role.
func (e *Engine) abortOperations(primary *primary) {
	primary.locks.Clear()
	for primary.operations.Len() > 0 {
		e.abort(primary.operations.Front().Value.(*Operation), protocol.StatusRedirect, "the primary has changed")
	}
}

// updatePrimary applies a change of the partition's assignment within the epoch.
func (e *Engine) updatePrimary(p *partition, assignment *topology.Partition) {
	primary := p.primary
	var members []*member
	for i, timing := range primary.lag.SetFollowers() {
		f := p.replica.Followers()[i]
		m := primary.member(f.Node)
		if m == nil || m.follower != f {
			m = &member{follower: f, peer: e.peer(f.Node), lag: timing}
			m.copy = m.peer.link.AddCopy(p.tail, f, timing)
		}
		members = append(members, m)
	}
	for _, old := range primary.followers {
		if !slices.Contains(members, old) {
			old.copy.Remove()
		}
	}
	primary.followers = members

	revoked := assignment.Serving() != e.config.NodeID
	if revoked && !primary.revoked {
		primary.revokedAt = e.clock.Now()
	}
	primary.revoked = revoked
}

// checkServing returns StatusOK if the primary may reveal what it has read before this call.
func (e *Engine) checkServing(p *partition) (protocol.Status, string) {
	switch {
	case p.primary.revoked:
		return protocol.StatusRedirect, "the primary is transferring its role"
	case !p.primary.HasLease():
		return protocol.StatusNoLease, "the lease of primary " + e.config.NodeID + " has expired"
	}
	return protocol.StatusOK, ""
}

// canCommit reports whether the partition may append entries, and has the replicas to commit them.
func (e *Engine) canCommit(p *partition) bool {
	return p.primary.open && !p.primary.revoked && p.replica.InSync() >= e.topology.MinInSyncReplicas()
}

// canPropose reports whether the primary may append an entry that bypasses admission, such as an expiry.
func (e *Engine) canPropose(p *partition) bool { return e.canCommit(p) && e.hasLogRoom() }

// newEntry starts an entry. It consumes one revision for each call, and at least one.
func (e *Engine) newEntry(p *partition, calls []protocol.Call) *format.Builder {
	e.builder.Reset(e.clocks(p.primary.clock), e.lastRevision(p.primary)+uint64(max(len(calls), 1)), calls)
	return &e.builder
}

// propose appends an entry to the log and returns its index. The caller must call scheduleWork.
func (e *Engine) propose(p *partition, b *format.Builder) uint64 {
	primary := p.primary
	primary.revision = b.Revision
	primary.loggedClock = b.Now[format.PartitionClock]
	data := b.Finish()
	index := p.replica.Propose(data).Index
	e.lag.ObserveProposal(len(data))

	r := format.ReadEntry(data)
	for c, ok := r.NextEffectiveChange(); ok; c, ok = r.NextEffectiveChange() {
		if c.Key[format.OrdinalBytes] != format.KindExpiry && !c.ConcernsDrop() {
			record := c.Record()
			primary.overlay.put(c.Key, record, index)
			primary.locks.ObserveChange(c.Key, index)
			primary.observeDeadline(record.Deadline)
		}
		if c.Kind == format.ChangeExpire {
			e.countExpiration(c.Key)
		}
	}
	e.updateUsage(p)
	return index
}

// handleApplied continues the operations that wait for the given entries.
func (e *Engine) handleApplied(p *partition, entries []replog.Entry) {
	primary := p.primary
	if !primary.open {
		e.openIfReady(p)
		return
	}
	primary.overlay.prune(p.applied.Index)
	primary.mixed = slices.DeleteFunc(primary.mixed, func(index uint64) bool { return index <= p.applied.Index })
	e.continueClears(p)
	e.resumeThrough(&primary.awaitingApply, p.applied.Index)
	e.wakeWatchers(p, entries)
	e.continueSweeps(p)
}

func (e *Engine) openIfReady(p *partition) {
	primary := p.primary
	if p.applied.Index < p.replica.Mark() {
		return
	}
	primary.open = true
	e.effects.StateChanged = true
	primary.clock = p.applied.Clock
	primary.loggedClock = p.applied.Clock
	primary.clockAt = e.clock.Now()
	primary.lastRoomAt = e.clock.Now()
	primary.revision = p.applied.Revision
	e.continueClears(p)
	waiting := primary.opening
	primary.opening = nil
	for _, op := range waiting {
		if op.state != operationDone {
			e.start(op)
		}
	}
}

// lastReleased returns the last entry that does not wait for a round.
func (p *partition) lastReleased() uint64 {
	if p.primary == nil {
		return p.LastIndex()
	}
	return p.primary.rounds.Released()
}
