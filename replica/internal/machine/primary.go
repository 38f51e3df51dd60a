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
	// isChanging means that a trim or an upgrade is in flight. One at a time keeps the floor from going back.
	isChanging bool
	// permit is nil unless an operator has allowed a discard that has not happened yet.
	permit *discardPermit
}

// discardPermit is an operator's permission to restart the log of a primary that has no state which fits it.
// "clusterkit promote" gives it, by starting the partition's DiscardEpoch; see applier.restartLog.
//
// The permit covers only the fault that the replica had when the epoch began. The primary serves no call until it has
// used the permit, even if that fault ends, because the discard would take back what the call has seen or written.
type discardPermit struct {
	shard router.Shard
	epoch uint64
}

// lead does the work of a primary for one round of the monitor, or ends it if this node is not the primary.
func (r *replica) lead(
	t *topology.Topology, log tablestate.LogStatus, own progress.Report, received map[string]reportSet,
) {
	p := t.Partitions[r.partition]
	shard := router.Shard{Partition: r.partition, Count: len(t.Partitions)}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.witnessLocked(log)
	r.primaries.observe(p, log)
	if b := r.ban.Load(); b != nil && b.epoch != 0 && b.epoch < p.Epoch && log.IsCurrent {
		r.ban.CompareAndSwap(b, nil) // The skip has not survived its epoch.
	}
	if p.Primary != r.manager.host.ID() {
		r.primary = nil
		r.queries.wake()
		return
	}
	if r.primary == nil || r.primary.epoch != p.Epoch {
		r.primary = &primary{epoch: p.Epoch, tracker: progress.NewTracker(r.machine.ApplyTimeout)}
		if p.DiscardEpoch == p.Epoch && r.phase == PhaseCopying {
			r.primary.permit = &discardPermit{shard: shard, epoch: p.Epoch}
			wakeup.Signal(r.wake)
		}
	}
	role := r.primary
	role.awaitsClear = log.AwaitsClear
	if role.permit != nil && r.log.fits {
		role.permit = nil // The replica has got a state after all.
	}
	if role.permit == nil && p.DiscardEpoch == p.Epoch && r.log.floor == format.BrokenFloor {
		// The engine has used the operator's permission on this log, and no state can continue from it.
		role.permit = &discardPermit{shard: shard, epoch: p.Epoch}
		wakeup.Signal(r.wake)
	}
	reportOf := func(node string) progress.Report { return received[node][r.id()] }
	role.tracker.Update(time.Since(r.manager.started), p, r.log.floor, own, reportOf)
	if role.isChanging || !log.IsOpenPrimary || !r.log.fits || p.InSync() < t.MinInSyncReplicas(p) {
		return
	}
	var change protocol.LogChange
	if r.awaitsUpgradeLocked(t) && r.feed.isDrained && r.admitted == 0 {
		change = protocol.LogChange{Kind: protocol.LogUpgrade} // No command waits behind the migration.
	} else if through, ok := role.tracker.NextTrim(r.log.floor, r.log.volume.Expendable(r.retainBytes())); ok {
		change = protocol.LogChange{Kind: protocol.LogTrim, Index: through}
	} else {
		return
	}
	role.isChanging = r.manager.spawn(func() {
		// After a failure, a later round tries again.
		_, _ = r.manager.changeLog(r.ctx, r.machine.record, shard, role.epoch, change)
		r.mu.Lock()
		defer r.mu.Unlock()
		role.isChanging = false
	})
}

// retainBytes returns how much of the log the primary keeps for replicas outside the in-sync set. Up to the size of the
// state, a replay is cheaper than a copy.
func (r *replica) retainBytes() int64 { return max(r.machine.RetainBytes, r.bytes.Load()) }

// mayDiscardLocked reports whether an operator has allowed a discard that may still happen.
func (r *replica) mayDiscardLocked(p *topology.Partition) bool {
	return p.DiscardEpoch == p.Epoch && (r.primary == nil || r.primary.epoch != p.Epoch || r.primary.permit != nil)
}

// permittedDiscard returns the permit for applier.restartLog, or nil.
func (r *replica) permittedDiscard() *discardPermit {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.primary == nil {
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
		if r.fault != nil && r.fault.index == 0 {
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
