package machine

import (
	"context"

	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// The checkpoint of a graceful stop
//
// Suppose that the last regular checkpoint has command 700, and that the node stops at 900. It saves the state, so that
// the next build does not replay 200 commands under new rules. But the node may be stopping because its build is
// faulty. The manifest therefore keeps the checkpoint at 700, and the replica still reports 700 to its primary,
// which keeps the log. Only the next regular checkpoint ends that. A snapshot that opens with another checksum than the
// running machine has is not committed at all.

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
	if !a.comparer.isSuspect() {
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
