package machine

import (
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// failedSave is the state of a replica from a failed save until a successful one. replica.mu guards it.
//
// Suppose that a save fails on node-1. It has only read, so the machine keeps serving, and health reports the error. If
// a second save fails too, node-1 asks the others for a snapshot. If one arrives, the local state is the likely cause,
// and the snapshot replaces it. That happens only once: if saves still fail, the cause is the build or the disk.
type failedSave struct {
	text string
	// succeedsElsewhere means that the snapshot of another replica has arrived since.
	succeedsElsewhere bool
}

// runSave calls a save function, and notes if it fails or hangs.
func (r *replica) runSave(save func(dir string) error, dir string) error {
	limit := r.machine.slowStepTimeout()
	overdue := time.AfterFunc(limit, func() {
		r.noteFailedSave(fmt.Errorf("a snapshot's save function has not returned for %v", limit))
	})
	defer overdue.Stop()
	err := guard.WithStack(guard.Isolate(func() error { return save(dir) }))
	if err != nil {
		r.noteFailedSave(err)
	}
	return err
}

// noteFailedSave records the error of a save. Any goroutine may call it.
func (r *replica) noteFailedSave(err error) {
	if r.ctx.Err() != nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failedSave == nil {
		r.failedSave = &failedSave{}
		detach(func() { r.retrySave(err) })
	}
	r.failedSave.text = err.Error()
}

// retrySave returns when a save has succeeded, or the replica has ended.
func (r *replica) retrySave(cause error) {
	r.manager.logger.Warn("saving a state machine failed", r.logAttrs("error", cause)...)
	isReplaced := false
	for attempt := 1; wakeup.Sleep(r.ctx, wakeup.Backoff(attempt, minFaultPause, maxFaultPause)); attempt++ {
		if r.runningSaves.Load() == 0 { // Saves that hang must not pile up.
			export, err := r.takeExport(r.ctx, exportRequest{isExact: true})
			if err == nil {
				export.Close()
				r.update(func() { r.failedSave = nil })
				wakeup.Signal(r.wake)
				return
			}
			if _, isEarly := errors.AsType[notReadyError](err); isEarly {
				continue
			}
		}
		isReplaced = isReplaced || r.replace(r.ctx, "", nil) == nil
	}
}

// holdsLogAloneLocked reports whether the replica's failing saves make the log grow, although others could trim it.
func (r *replica) holdsLogAloneLocked() bool {
	if r.failedSave == nil || !r.failedSave.succeedsElsewhere || r.machine.Syncs {
		return false
	}
	t := r.manager.host.Topology()
	return r.log.volume.Bytes() > 2*r.retainBytes() && r.hasPeer(t, func(peer *topology.Replica) bool {
		return peer.Intact() &&
			!t.Node(peer.Node).HasMachineProblem(r.machine.record.Name, topology.ProblemMachineSaveFailing)
	})
}
