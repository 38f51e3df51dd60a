package machine

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// saver runs the save functions of a replica, and retries after a failure. Its methods may be called concurrently.
type saver struct {
	replica *replica
	// running counts the save functions that have not returned.
	running atomic.Int32
	// failure is nil unless the last save has failed. replica.mu guards it.
	failure *failedSave
}

// failedSave is the state of a replica from a failed save until a successful one.
//
// Suppose that a save fails on node-1. It has only read, so the machine keeps serving, and health reports the error. If
// a second save fails too, node-1 asks the others for a snapshot. If one arrives, the local state is the likely cause,
// and the snapshot replaces it. That happens only once: if saves still fail, the cause is the build or the disk.
type failedSave struct {
	text string
	// succeedsElsewhere means that the snapshot of another replica has arrived since.
	succeedsElsewhere bool
}

// run calls a save function, and notes if it fails or hangs.
func (s *saver) run(save func(dir string) error, dir string) error {
	limit := s.replica.machine.slowStepTimeout()
	overdue := time.AfterFunc(limit, func() {
		s.noteFailure(fmt.Errorf("a snapshot's save function has not returned for %v", limit))
	})
	defer overdue.Stop()
	err := guard.WithStack(guard.Isolate(func() error { return save(dir) }))
	if err != nil {
		s.noteFailure(err)
	}
	return err
}

// noteFailure records the error of a save.
func (s *saver) noteFailure(err error) {
	r := s.replica
	if r.ctx.Err() != nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if s.failure == nil {
		s.failure = &failedSave{}
		detach(func() { s.retry(err) })
	}
	s.failure.text = err.Error()
}

// retry returns when a save has succeeded, or the replica has ended.
func (s *saver) retry(cause error) {
	r := s.replica
	r.manager.logger.Warn("saving a state machine failed", r.logAttrs("error", cause)...)
	isReplaced := false
	for attempt := 1; wakeup.Sleep(r.ctx, wakeup.Backoff(attempt, minFaultPause, maxFaultPause)); attempt++ {
		if s.running.Load() == 0 { // Saves that hang must not pile up.
			export, err := r.takeExport(r.ctx, exportRequest{isExact: true})
			if err == nil {
				export.Close()
				r.update(func() { s.failure = nil })
				wakeup.Signal(r.wake)
				return
			}
			if isNotReady(err) {
				continue
			}
		}
		isReplaced = isReplaced || r.copier.replace(r.ctx, "", nil) == nil
	}
}

// holdsLogAloneLocked reports whether the replica's failing saves make the log grow, although others could trim it.
func (s *saver) holdsLogAloneLocked() bool {
	r := s.replica
	if s.failure == nil || !s.failure.succeedsElsewhere || r.machine.Syncs {
		return false
	}
	return r.log.volume.Bytes() > 2*r.log.retainBytes() && r.savesElsewhere(r.manager.host.Topology())
}

// savesElsewhere reports whether another replica can be expected to save a snapshot.
func (r *replica) savesElsewhere(t *topology.Topology) bool {
	return r.hasPeer(t, func(peer *topology.Replica) bool {
		return peer.Intact() &&
			!t.Node(peer.Node).HasMachineProblem(r.machine.record.Name, topology.ProblemMachineSaveFailing)
	})
}
