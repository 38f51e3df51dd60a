package machine

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/progress"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
)

// primary is the state of a replica during one epoch in which this node is the primary. replica.mu guards it.
type primary struct {
	epoch   uint64
	tracker *progress.Tracker
	// awaitsClear is tablestate.LogStatus.AwaitsClear.
	awaitsClear bool
	// isChanging means that a trim or a discard is in flight. One at a time keeps the floor from going back.
	isChanging bool
	// permit is nil unless an operator has allowed a discard that has not happened yet.
	permit *discardPermit
}

// discardPermit is an operator's permission to give up what the primary cannot apply.
//
// Suppose that command 900 panics on every replica. All of them are damaged, so "clusterkit promote" starts the
// partition's DiscardEpoch. The primary then deletes 900 and all later commands from the log. It has acknowledged none
// of them, unless it was replaying. A replica that has applied one finds that its state no longer fits, and copies.
//
// The permit covers only the fault that the replica had when the epoch began. The primary serves no call until it has
// used the permit, even if that fault ends, because the discard would take back what the call has seen or written.
type discardPermit struct {
	shard router.Shard
	epoch uint64
	// index is the first command to delete. It is 0 if the replica has no state that fits; see applier.restartLog.
	index uint64
}

// lead does the work of a primary for one round of the monitor, or ends it if this node is not the primary.
func (r *replica) lead(
	t *topology.Topology, log tablestate.LogStatus, own progress.Report, received map[string]reportSet,
) {
	p := t.Partitions[r.partition]
	shard := router.Shard{Partition: r.partition, Count: len(t.Partitions)}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.primary != nil && r.primary.epoch != p.Epoch {
		wakeup.Signal(r.wake) // The applier may be waiting for the end of a permit.
	}
	if p.Primary != r.manager.host.ID() {
		r.primary = nil
		r.wakeQueriesLocked()
		return
	}
	if r.primary == nil || r.primary.epoch != p.Epoch {
		r.primary = &primary{epoch: p.Epoch, tracker: progress.NewTracker(r.machine.ApplyTimeout)}
		if p.DiscardEpoch == p.Epoch {
			r.primary.permit = r.newPermitLocked(shard, p.Epoch)
			wakeup.Signal(r.wake)
		}
	}
	role := r.primary
	role.awaitsClear = log.AwaitsClear
	if role.permit != nil && role.permit.index == 0 && r.log.fits {
		role.permit = nil // The replica has got a state after all.
	}
	if role.permit == nil && p.DiscardEpoch == p.Epoch && r.log.floor == format.BrokenFloor {
		// The engine has used the operator's permission on this log, and no state can continue from it.
		role.permit = &discardPermit{shard: shard, epoch: p.Epoch}
		wakeup.Signal(r.wake)
	}
	reportOf := func(node string) progress.Report { return received[node][r.id()] }
	role.tracker.Update(time.Since(r.manager.started), p, r.log.floor, own, reportOf)
	if role.isChanging || !log.IsOpenPrimary {
		return
	}

	var change func()
	if permit := role.permit; permit != nil && permit.index != 0 {
		change = func() { r.discard(permit, protocol.LogChange{Kind: protocol.LogDiscard, Index: permit.index - 1}) }
	} else if !r.log.fits || p.InSync() < t.MinInSyncReplicas(p) {
		return
	} else if r.awaitsUpgradeLocked(t) && r.feed.isDrained && r.admitted == 0 {
		// No command waits behind the migration. After a failure, a later round tries again.
		upgrade := protocol.LogChange{Kind: protocol.LogUpgrade}
		change = func() { _, _ = r.manager.changeLog(r.ctx, r.machine.record, shard, role.epoch, upgrade) }
	} else if through, ok := role.tracker.NextTrim(r.log.floor, r.log.volume.Expendable(r.retainBytes())); ok {
		change = func() {
			// After a failure, a later round tries again.
			trim := protocol.LogChange{Kind: protocol.LogTrim, Index: through}
			_, _ = r.manager.changeLog(r.ctx, r.machine.record, shard, role.epoch, trim)
		}
	} else {
		return
	}
	role.isChanging = r.manager.spawn(func() {
		change()
		r.mu.Lock()
		defer r.mu.Unlock()
		role.isChanging = false
	})
}

// retainBytes returns how much of the log the primary keeps for replicas outside the in-sync set. Up to the size of the
// state, a replay is cheaper than a copy.
func (r *replica) retainBytes() int64 { return max(r.machine.RetainBytes, r.bytes.Load()) }

// newPermitLocked returns the permit for the replica's present trouble, or nil if a discard would not end that.
func (r *replica) newPermitLocked(shard router.Shard, epoch uint64) *discardPermit {
	if r.phase == PhaseCopying {
		return &discardPermit{shard: shard, epoch: epoch}
	}
	if f := r.faultLocked(); f != nil && f.index != 0 {
		return &discardPermit{shard: shard, epoch: epoch, index: f.index}
	}
	return nil
}

// mayDiscardLocked reports whether an operator has allowed a discard that may still happen.
func (r *replica) mayDiscardLocked(p *topology.Partition) bool {
	return p.DiscardEpoch == p.Epoch && (r.primary == nil || r.primary.epoch != p.Epoch || r.primary.permit != nil)
}

// permittedDiscard returns the permit for applier.restartLog, or nil.
func (r *replica) permittedDiscard() *discardPermit {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.primary == nil || r.primary.permit == nil || r.primary.permit.index != 0 {
		return nil
	}
	return r.primary.permit
}

// discard makes one attempt to commit a permitted change, and reports whether it has succeeded.
func (r *replica) discard(permit *discardPermit, change protocol.LogChange) bool {
	// The other replicas are learners at first, so the partition may need a while until it can commit.
	if _, err := r.manager.changeLog(r.ctx, r.machine.record, permit.shard, permit.epoch, change); err != nil {
		return false
	}
	r.manager.logger.Warn("discarded commands of a state machine, as an operator has allowed",
		r.logAttrs("after", change.Index)...)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.primary != nil && r.primary.permit == permit {
		r.primary.permit = nil
		r.primary.tracker.Restart()
		wakeup.Signal(r.wake)
		// Calls wait for the applier's next attempt, and do not fail with its last one.
		r.failedCopies = 0
		if r.fault != nil && r.fault.index == permit.index {
			r.fault = nil
		}
	}
	return true
}

// mayJoin implements server.Machines.MayJoin for one machine.
func (r *replica) mayJoin(epoch uint64, candidate *topology.Replica, isNeeded bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.primary == nil || r.primary.epoch != epoch {
		return false
	}
	// A machine that was just created or restored starts from its log alone, and no replica can read that before the
	// partition has enough in-sync replicas to commit.
	return r.primary.awaitsClear || r.primary.tracker.MayJoin(candidate, isNeeded)
}
