package machine

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/verdict"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// Finding a state
//
// Suppose that a node restarts, and its manifest says that the directory has the commands up to 700. The log has that
// command, so the applier opens the directory and replays the rest. That is the usual case, and it copies nothing.
//
// A new replica has no directory. It waits until the engine has copied the log, and the log says where to start:
//
//	the log                                   the first state
//	was never trimmed                         is empty
//	was never trimmed, after a restore        is the snapshot that the restore has stored in the log
//	was never trimmed, in a split's child     comes from the parent on this node; see split.go
//	was trimmed                               is a snapshot of another replica; see transfer.go
//	has commands, and a peer can save         is such a snapshot too; see replica.prefersCopy
//	has a split, and the child is elsewhere   is such a snapshot too; see replica.maySplitFrom
//
// A directory that does not fit the log is replaced only by such a snapshot, never by an empty state. If no replica
// has one, it may be the best copy that is left, and an operator decides.

const (
	// aheadTimeout is how long a state may be ahead of a current log that does not grow. The partition has then
	// probably lost those commands. A wrong guess costs only a copy.
	aheadTimeout = 3 * time.Second
	// The pause between two rounds of requests for a snapshot grows from minCopyPause to maxCopyPause.
	minCopyPause = 100 * time.Millisecond
	maxCopyPause = 5 * time.Second
	// conclusiveCopies is the number of failed rounds, about two seconds, after which calls stop waiting for a
	// snapshot.
	conclusiveCopies = 6
)

// aheadTimer measures for how long a state has been ahead of a log that does not grow.
type aheadTimer struct {
	revision uint64
	since    time.Time
	// copiedIn is the epoch in which the state was copied, or 0. In that epoch the log will reach it.
	copiedIn uint64
}

// hasExpired notes that the state is ahead of a log, and reports whether that has lasted for aheadTimeout.
func (t *aheadTimer) hasExpired(view logView) bool {
	if t.since.IsZero() || t.revision != view.Revision || t.copiedIn == view.epoch {
		t.revision, t.since = view.Revision, time.Now()
	}
	return time.Since(t.since) >= aheadTimeout
}

// awaitFit is readPage, which it repeats until the log decides. The error is errUnfit if the state does not fit.
func (a *applier) awaitFit(applied, after uint64, maxBytes int) (page, error) {
	defer func() { a.ahead.since = time.Time{} }()
	for {
		p, err := a.log.readPage(a.dir.Manifest().State, applied, after, maxBytes)
		switch {
		case err != nil || p.fit == fitContinues:
			return p, err
		case p.fit == fitNever && p.skips.violated != 0:
			reason := fmt.Sprintf("it has applied command %d, which an operator has skipped", p.skips.violated)
			return p, cmp.Or(a.setAside(reason), errUnfit)
		case p.fit == fitNever || (p.fit == fitAhead && a.ahead.hasExpired(p.logView)):
			return p, errUnfit
		}
		if err := a.awaitLog(); err != nil {
			return p, err
		}
	}
}

// findState returns when the directory has a state whose manifest fits the log.
func (a *applier) findState() error {
	if err := a.loadDir(); err != nil {
		return err
	}
	if err := a.refuseNewerVersion(); err != nil {
		return err
	}
	for rounds := 0; ; {
		permit := a.leader.permittedDiscard() // It counts only if createFirstState has seen it too.
		err := errUnfit
		if manifest := a.dir.Manifest(); manifest == nil {
			if err = a.createFirstState(); err == nil {
				continue
			}
		} else if !a.needsCopy {
			_, err = a.awaitFit(manifest.Index, manifest.Index, 0)
		}
		if !errors.Is(err, errUnfit) {
			return err
		}

		a.update(func() { a.phase, a.log.fits = PhaseCopying, false })
		a.failWaiters()
		if rounds > 0 {
			if err := a.pause(wakeup.Backoff(rounds, minCopyPause, maxCopyPause)); err != nil {
				return err
			}
		}
		rounds++
		if err := a.replaceState(permit); err != nil {
			return err
		}
	}
}

// pause waits for a while. An operator's permission to discard ends that early.
func (a *applier) pause(d time.Duration) error {
	for end := time.Now().Add(d); time.Now().Before(end) && a.leader.permittedDiscard() == nil; {
		if err := a.wait(time.After(time.Until(end))); err != nil {
			return err
		}
	}
	return nil
}

// replaceState makes one attempt to end the mismatch between the directory and the log. It returns nil even if no
// other replica has a snapshot.
func (a *applier) replaceState(permit *discardPermit) error {
	err := a.copyFromPeer(a.status().Floor)
	if err == nil {
		a.setPhase(PhaseWaiting)
		return nil
	}
	if a.ctx.Err() != nil {
		return a.ctx.Err()
	}
	a.mu.Lock()
	isNew := a.copier.failures.problem != err.Error()
	a.copier.failures.problem = err.Error()
	a.copier.failures.unoffered++
	a.copier.failures.rounds++
	a.mu.Unlock()
	if isNew {
		a.manager.logger.Warn("copying a state machine failed", a.logAttrs("error", err)...)
	}
	if permit != nil && permit == a.leader.permittedDiscard() {
		return a.restartLog(permit)
	}
	return nil
}

// restartLog makes the primary's directory the start of a new history, whatever it holds.
func (a *applier) restartLog(permit *discardPermit) error {
	if a.dir.Manifest() == nil {
		if err := a.createEmptyState(permit.shard.Count, verdict.Checks{Build: a.manager.config.Build}); err != nil {
			return err
		}
	}
	if a.machine.isDeclared() {
		// Only the machine knows its last command.
		if err := a.openInstance(); err != nil {
			return err
		}
		if err := a.checkpoints.take(); err != nil {
			return err
		}
		a.close()
	}
	restart := protocol.LogChange{Kind: protocol.LogRestart, Index: a.dir.Manifest().Index}
	a.needsCopy = !a.leader.discard(permit, restart)
	return nil
}

// createFirstState gives a replica without a directory the state at which its log starts. The error is errUnfit if
// only another node can have that.
func (a *applier) createFirstState() error {
	defer a.update(func() { a.awaitedParent = nil })
	for {
		// The parent hands the state over before it stops being awaited, so the order of these two steps matters.
		parent := a.splittingParent()
		if adopted, err := a.adoptHandoff(); adopted || err != nil {
			return err
		}
		var hasCommands bool
		view, err := a.log.read(func(log format.CommandLog, iterator kv.Iterator) (err error) {
			hasCommands, err = log.HasCommandAfter(iterator, 0)
			return err
		})
		a.mu.Lock()
		a.awaitedParent = parent
		a.mu.Unlock()
		floor, isRoot := view.floor, a.partition < a.machine.roots
		switch {
		case errors.Is(err, errLogUnreadable) || !view.IsCurrent: // An empty log may still be on its way.
		case err != nil:
			return err
		case (isRoot || floor.IsSet()) && !a.maySplitFrom(cmp.Or(floor.Partitions, a.machine.roots)) &&
			a.leader.permittedDiscard() == nil: // After a loss, no replica is left that could send a snapshot.
			return errUnfit
		case (isRoot || floor.IsSet()) && hasCommands && a.prefersCopy():
			return errUnfit
		case floor.IsSet() && floor.Index == 0:
			return a.createEmptyState(floor.Partitions, a.firstChecks())
		case floor.IsSet() || (!isRoot && parent == nil):
			return errUnfit
		case isRoot && a.machine.record.RestoredAt == 0:
			return a.createEmptyState(a.machine.roots, a.firstChecks())
		case isRoot:
			if err := a.extractBase(); !errors.Is(err, errLogUnreadable) {
				return err
			}
		}
		if err := a.awaitLog(); err != nil {
			return err
		}
	}
}

// prefersCopy reports whether a replica without a state should wait for a snapshot, although its log is complete. This
// build may apply the old commands in another way. An in-sync replica does not wait, because calls may depend on it.
// It lacks a state if its machine was just created or restored.
func (r *replica) prefersCopy() bool {
	t := r.manager.host.Topology()
	return !r.isInSync(t) && r.savesElsewhere(t)
}

func (r *replica) isInSync(t *topology.Topology) bool {
	own := r.partitionIn(t).Replica(r.manager.host.ID())
	return own != nil && own.State == topology.ReplicaInSync
}

// firstChecks returns the checks of the state at which the log starts. It is pending if the replica comes late,
// because another binary may have run the machine until now.
func (a *applier) firstChecks() verdict.Checks {
	if a.log.lacks(format.CommandLog.IsUsed) || (a.isInSync(a.manager.host.Topology()) && a.log.endsAt(0)) {
		return verdict.Checks{Build: a.manager.config.Build}
	}
	return verdict.Checks{Build: a.manager.config.Build, Standing: verdict.Pending}
}

func (a *applier) createEmptyState(partitions int, checks verdict.Checks) error {
	temp, err := a.temps.create()
	if err != nil {
		return err
	}
	state := statedir.State{Partitions: partitions, Checks: checks}
	return a.commitState(temp, statedir.Header{State: state, Limit: 1})
}

// extractBase installs the snapshot of a restore. The backup may have had fewer partitions. The error is errUnfit if
// the log no longer has all of it.
func (a *applier) extractBase() error {
	temp, header, err := a.temps.extract(&baseReader{log: &a.log})
	defer a.temps.remove(temp)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errUnfit
	} else if err != nil {
		return fmt.Errorf("read the restored snapshot: %w", err)
	}
	checks := a.firstChecks()
	if header.Checks.Build != checks.Build && header.Index != 0 {
		checks.Standing = verdict.Pending
	}
	if header.Checks.Differs() {
		checks.NeedsRepair = "it is from a backup of a replica that differed"
	}
	header.Origin = header.Index           // Manager.Export has made it exact.
	header.Skip, header.Checks = 0, checks // Their indexes belong to another log.
	header.NeedsPrune = header.NeedsPrune || header.Partitions < a.machine.roots
	header.Partitions = a.machine.roots
	return a.commitState(temp, header)
}
