package machine

import (
	"context"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/verdict"
)

// The checkpoint of a graceful stop
//
// Suppose that the last regular checkpoint has command 700, and that the node stops at 900. It saves the state, so that
// the next build does not replay 200 commands under new rules. But the node may be stopping because its build is
// faulty. The manifest therefore keeps the checkpoint at 700, and the replica still reports 700 to its primary,
// which keeps the log. Only the next regular checkpoint ends that. A snapshot that opens with another checksum than the
// running machine has is not committed at all.

// While all other replicas stay, the next build compares with them, and a saved checksum is optional. A stop then
// computes those of states up to maxOptionalChecksumBytes, as far as it can begin them within optionalChecksumTime.
const (
	optionalChecksumTime     = time.Second
	maxOptionalChecksumBytes = 64 << 20
)

// Stop lets each working replica apply the rest of its log, take a checkpoint, and end. It returns when all have done
// so, or ctx is done. The node must no longer serve calls.
func (m *Manager) Stop(ctx context.Context) {
	if m.config.Options.Volatile {
		return
	}
	m.isStopping.Store(true)
	for r := range m.allReplicas {
		wakeup.Signal(r.wake)
	}
	for r := range m.allReplicas {
		if !poll(ctx, func() bool { return !r.isWorking() }) {
			m.logger.Warn("the stop leaves no time to save a state machine, so the next start replays its log; "+
				"call Shutdown with a later deadline", r.logAttrs()...)
			r.isOverdue.Store(!r.machine.Syncs)
		}
	}
}

// isWorking reports whether the applier can be expected to reach the end of its log.
func (r *replica) isWorking() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ctx.Err() == nil && r.phase == PhaseApplying && !r.awaitsLog.Load() && r.faultLocked() == nil
}

// stop ends a replica that has applied its whole log. A machine that has failed never gets that far.
func (a *applier) stop() {
	defer a.cancel()
	if a.isAccepted() {
		_ = a.amendChecks((*verdict.Checks).Accept) // After a failure, the stop only saves nothing.
	}
	// Replicas that differ cannot vouch for each other, so the next build needs their checksums.
	checks := a.dir.Manifest().Checks
	if !checks.IsSuspect() || (checks.Standing == verdict.Trusted && a.machine.Checksums) {
		a.checkpoints.takeForStop()
		a.recordStopChecksum()
	}
}

func (c *checkpointer) takeForStop() {
	a := c.applier
	if !c.isWantedForStop() {
		return
	}
	if !a.machine.Syncs {
		release, err := a.manager.saves.acquire(a.ctx)
		if err != nil {
			return
		}
		defer release()
		if err := a.manager.checkRoom(a.machine.installedBytes(a.snapshotBytes())); err != nil {
			a.manager.logger.Warn("a state machine is not saved for the stop", a.logAttrs("error", err)...)
			return
		}
		c.stopChecksum = a.liveChecksum()
	}
	c.isForStop = true
	if err := guard.Isolate(c.take); err != nil && a.ctx.Err() == nil {
		a.manager.logger.Warn("saving a state machine for the stop failed, so the next start replays its log",
			a.logAttrs("error", guard.WithStack(err))...)
	}
}

// isWantedForStop reports whether the instance has anything to save, and can be trusted.
func (c *checkpointer) isWantedForStop() bool {
	a := c.applier
	manifest := a.dir.Manifest()
	if a.openedBehind && manifest.Previous != nil {
		return false
	}
	return a.machine.Syncs || a.last > manifest.Index
}

// liveChecksum returns the checksum of the open instance, or 0 if it has none. Commands would wait, so it is for stops.
func (a *applier) liveChecksum() (sum uint64) {
	if !a.machine.Checksums {
		return 0
	}
	err := a.alongsideReads(func() error {
		return guard.Isolate(func() (err error) {
			sum, err = a.open.Checksum()
			return err
		})
	})
	if err != nil {
		return 0 // The next comparison reports a Checksum that fails.
	}
	return sum
}

// recordStopChecksum adds the checksum to the checkpoint of a stopping replica, if that is current and lacks one.
func (a *applier) recordStopChecksum() {
	isCurrent := a.last != 0 && a.last == a.dir.Manifest().Index && !a.openedBehind
	if !isCurrent || a.describe().HasSavedChecksum {
		return
	}
	t := a.manager.host.Topology()
	replicas := a.partitionIn(t).Replicas
	isAway := func(r topology.Replica) bool { return r.Node != a.manager.host.ID() && !t.Node(r.Node).Stays() }
	if len(replicas) > 1 && !slices.ContainsFunc(replicas, isAway) {
		ctx, cancel := context.WithTimeout(a.ctx, optionalChecksumTime)
		defer cancel()
		if statedir.Size(a.dir.StatePath()) > maxOptionalChecksumBytes ||
			a.manager.inspecting.Acquire(ctx, 1) != nil {
			return
		}
		defer a.manager.inspecting.Release(1)
	} else if release, err := a.manager.saves.acquire(a.ctx); err == nil {
		defer release()
	} else {
		return
	}
	sum := a.liveChecksum()
	_ = a.amendHeader(func(header *statedir.Header) { // After a failure, the next build has less to compare with.
		header.StopChecksum, header.ChecksumVersion = sum, a.machine.ChecksumVersion
	})
}
