package machine

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/progress"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
)

// leader does the work that a replica has while this node is the primary. replica.mu guards it.
type leader struct {
	replica *replica
	// role is nil unless this node is the primary.
	role *primary
	// admitted counts the commands between Admit and Appended.
	admitted int
	// The primary has been refusing commands for a slow Apply from overloadedSince to overloadedAt.
	overloadedSince, overloadedAt time.Time
}

// primary is the state of a replica during one epoch in which this node is the primary.
type primary struct {
	epoch   uint64
	since   time.Time
	tracker *progress.Tracker
	// awaitsClear is tablestate.LogStatus.AwaitsClear.
	awaitsClear bool
	// isChanging means that a trim or an upgrade is in flight. One at a time keeps the floor from going back.
	isChanging bool
	// resultsLoggedAt is the time of the last protocol.LogResults.
	resultsLoggedAt time.Time
	// permit is nil unless an operator has allowed a discard that has not happened yet.
	permit *discardPermit
	// statelessSince is the last time at which another replica may have had a state.
	statelessSince time.Time
}

// restartDelay is the time that the other replicas get to report a state, before the primary restarts its log.
const restartDelay = 2 * time.Second

// discardPermit lets a primary restart its log if no running replica has a state that fits; see applier.restartLog.
// The primary gets it in the epoch that begins with an accepted loss, and keeps it until its own state fits. It serves
// no call in the meantime, because the restart would take back what the call has seen or written.
type discardPermit struct {
	shard router.Shard
	epoch uint64
}

// lead does the work of a primary for one round of the monitor, or ends it if this node is not the primary.
func (l *leader) lead(
	t *topology.Topology, log tablestate.LogStatus, own progress.Report, received map[string]reportSet,
) {
	r := l.replica
	p := t.Partitions[r.partition]
	shard := router.Shard{Partition: r.partition, Count: len(t.Partitions)}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.skips.observeLocked(p, log)
	if p.Primary != r.manager.host.ID() {
		l.role = nil
		r.queries.changed.Wake()
		return
	}
	if l.role == nil || l.role.epoch != p.Epoch {
		l.role = &primary{epoch: p.Epoch, since: time.Now(), tracker: progress.NewTracker(r.machine.ApplyTimeout)}
		if p.LossEpoch == p.Epoch {
			l.role.permit = &discardPermit{shard: shard, epoch: p.Epoch}
		}
	}
	role := l.role
	role.awaitsClear = log.AwaitsClear
	if role.permit != nil && r.log.fits {
		role.permit = nil // The replica has got a state after all.
	}
	if role.permit == nil && r.log.floor == format.BrokenFloor {
		// The engine has used the operator's permission on this log, perhaps under another primary.
		role.permit = &discardPermit{shard: shard, epoch: p.Epoch}
	}
	reportOf := func(node string) progress.Report { return received[node][r.id()] }
	role.tracker.StopNeeds = stopNeeds(t, p)
	role.tracker.LastOutsideZone = lastOutsideZone(t, p)
	role.tracker.Update(time.Since(r.manager.started), p, r.log.floor, own, reportOf)
	if role.statelessSince.IsZero() || !log.IsOpenPrimary || role.tracker.HasFollowerWithState() {
		role.statelessSince = time.Now()
	} else if role.permit != nil {
		wakeup.Signal(r.wake)
	}
	if role.isChanging || !log.IsOpenPrimary || !r.log.fits || p.InSync() < t.MinInSyncReplicas(p) {
		return
	}
	l.logResultsLocked(shard)
	var change protocol.LogChange
	if r.awaitsUpgradeLocked(t) && r.feed.isDrained && l.admitted == 0 {
		change = protocol.LogChange{Kind: protocol.LogUpgrade} // No command waits behind the migration.
	} else if through, ok := role.tracker.NextTrim(r.log.floor, l.expendableLocked()); ok {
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

// stopNeeds returns why p cannot spare an in-sync replica whose node is stopping or draining.
func stopNeeds(t *topology.Topology, p *topology.Partition) topology.Need {
	for _, r := range p.Replicas {
		if n := t.Node(r.Node); r.State == topology.ReplicaInSync && (!n.Stays() || n.Draining()) {
			return t.Needs(p, r.Node, topology.AbsenceStop)
		}
	}
	return topology.NeedNone
}

// lastOutsideZone returns the nodes whose replicas p needs in-sync to survive the loss of its primary's zone.
func lastOutsideZone(t *topology.Topology, p *topology.Partition) (nodes []string) {
	for _, r := range p.Replicas {
		if t.IsLastOutsideZone(p, r.Node, nil) {
			nodes = append(nodes, r.Node)
		}
	}
	return nodes
}

// expendableLocked returns the last command that the log does not keep for replicas outside the in-sync set. They must
// not replay what precedes a repair.
func (l *leader) expendableLocked() uint64 {
	r := l.replica
	return max(r.log.volume.Expendable(r.log.retainBytes()), r.state.Checks.RepairedAt)
}

// mayDiscardLocked reports whether an operator has allowed a discard that may still happen.
func (l *leader) mayDiscardLocked(p *topology.Partition) bool {
	if l.role == nil || l.role.epoch != p.Epoch {
		return p.LossEpoch == p.Epoch || l.replica.log.floor == format.BrokenFloor
	}
	return l.role.permit != nil && l.replica.phase != PhaseStopped
}

// permittedDiscard returns the permit for applier.restartLog, or nil.
func (l *leader) permittedDiscard() *discardPermit {
	l.replica.mu.Lock()
	defer l.replica.mu.Unlock()
	if l.role == nil || time.Since(l.role.statelessSince) < restartDelay {
		return nil
	}
	return l.role.permit
}

// discard makes one attempt to commit a permitted change, and reports whether it has succeeded.
func (l *leader) discard(permit *discardPermit, change protocol.LogChange) bool {
	r := l.replica
	// The other replicas are learners at first, so the partition may need a while until it can commit.
	if _, err := r.manager.changeLog(r.ctx, r.machine.record, permit.shard, permit.epoch, change); err != nil {
		return false
	}
	r.manager.logger.Warn("discarded commands of a state machine, as an operator has allowed",
		r.logAttrs("after", change.Index)...)
	r.mu.Lock()
	defer r.mu.Unlock()
	if l.role != nil && l.role.permit == permit {
		l.role.permit = nil
		l.role.tracker.Restart()
		wakeup.Signal(r.wake)
		// Calls wait for the applier's next attempt, and do not fail with its last one.
		r.copier.failures.unoffered = 0
		if r.fault != nil && r.fault.index == 0 {
			r.fault = nil
		}
	}
	return true
}

// mayJoin implements server.Machines.MayJoin for one machine.
func (l *leader) mayJoin(epoch uint64, candidate *topology.Replica, isNeeded bool) bool {
	l.replica.mu.Lock()
	defer l.replica.mu.Unlock()
	if l.role == nil || l.role.epoch != epoch {
		return false
	}
	// A machine that was just created or restored starts from its log alone, and no replica can read that before the
	// partition has enough in-sync replicas to commit.
	return l.role.awaitsClear || l.role.tracker.MayJoin(candidate, isNeeded)
}
