package machine

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
)

// Reads
//
// Suppose that node-2 has just become the primary, and that its predecessor has acknowledged command 900:
//
//  1. CatchUp waits until the engine has applied everything that it has inherited, and then until the applier has.
//  2. The caller checks that node-2 still has its lease in that epoch. No other node has then acknowledged anything.
//  3. View.Use runs the application's function between two batches.
//
// The function sees 900, and perhaps later commands. All of them are committed, so the read is linearizable.

// accessTimeout is how long an applier that waits for a read keeps new reads out.
const accessTimeout = time.Second

// slowRead explains replica.awaitsRead.
const slowRead = "waits for a slow read: shorten the function passed to Read, or use WithConcurrentReads"

// ErrChanged means that a read has to start again, because the primary or its instance has changed.
var ErrChanged = errors.New("the replica has changed")

// View is the instance of a primary that has caught up with its log.
type View struct {
	replica    *replica
	instance   Instance
	partitions int
}

// CatchUp waits until the local machine has applied every command that was acknowledged before the call, if this node
// is the partition's primary in the given epoch. The error is ErrChanged, ErrUnknownTable or ErrUnavailable.
func (m *Manager) CatchUp(ctx context.Context, name string, partition int, epoch uint64) (View, error) {
	for attempt := 1; ; attempt++ {
		t := m.host.Topology()
		if p := t.Partitions[partition]; p.Epoch != epoch || p.Primary != m.host.ID() {
			return View{}, ErrChanged
		}
		view, response := m.tryCatchUp(ctx, t, name, partition)
		err := tableerr.FromResponse(&response)
		switch response.Status {
		case protocol.StatusOK:
			return view, nil
		case protocol.StatusUnknownTable:
			return View{}, err
		case protocol.StatusMachineStopped:
			return View{}, tableerr.Outcome(false, err)
		}
		if stopped := m.config.Router.Tasks().Err(); stopped != nil {
			return View{}, tableerr.Outcome(false, stopped)
		}
		if !wakeup.Sleep(ctx, wakeup.Backoff(attempt, minPollPause, maxPollPause)) {
			return View{}, tableerr.Outcome(false, fmt.Errorf("%w: %w", err, tableerr.Cause(ctx)))
		}
	}
}

func (m *Manager) tryCatchUp(
	ctx context.Context, t *topology.Topology, name string, partition int,
) (View, protocol.Response) {
	notReady := func() (View, protocol.Response) {
		return View{}, refusal(protocol.StatusOverloaded,
			"the state machine %q on node %s has not caught up with its log", name, m.host.ID())
	}
	record := t.Table(name)
	if record == nil || !record.Options.StateMachine || m.config.Declared[name] == nil {
		return View{}, refusal(protocol.StatusUnknownTable,
			"node %s does not declare the state machine %q: deploy it on all nodes, or drop it", m.host.ID(), name)
	}
	r := m.replicaOf(record, partition)
	if r == nil {
		return notReady()
	}
	if t.IsSealed() && router.HiddenTable(t.Restore, name) != nil {
		return View{}, refusal(protocol.StatusOverloaded, protocol.SealedMessage)
	}
	var log tablestate.LogStatus
	m.server.Inspect(func(e *engine.Engine) {
		if e.Replication.TopologyVersion() >= t.Version {
			log = e.Tables.LogStatus(partition, record)
		}
	})
	r.mu.Lock()
	response := r.leader.unavailableLocked(t)
	view := View{replica: r, instance: r.instance, partitions: len(t.Partitions)}
	isUsable := view.isUsableLocked()
	r.mu.Unlock()
	if response.Status != protocol.StatusOK {
		return View{}, response
	}
	if !log.IsOpenPrimary || !isUsable || !r.awaitApplied(ctx, log.Revision) {
		if r.awaitsRead.Load() {
			return View{}, refusal(protocol.StatusOverloaded, "the %v %s", r, slowRead)
		}
		return notReady()
	}
	return view, protocol.Response{}
}

// awaitApplied is await for a caller that can block. It reports false if the replica stops or ctx is done first.
func (r *replica) awaitApplied(ctx context.Context, index uint64) bool {
	result := make(chan bool, 1)
	r.await(index, func(applied bool) { result <- applied })
	select {
	case applied := <-result:
		return applied
	case <-ctx.Done():
		return false
	}
}

// excludeReads acquires all of access. A slow read is no fault of the machine, so that has no time limit. Other reads
// pass between two attempts. They cannot starve a command, because they wait for it in CatchUp.
func (a *applier) excludeReads(ctx context.Context) error {
	if a.access.TryAcquire(exclusive) {
		return nil
	}
	a.endStep()
	defer a.awaitsRead.Store(false)
	for {
		attemptCtx, cancel := context.WithTimeout(ctx, accessTimeout)
		err := a.access.Acquire(attemptCtx, exclusive)
		cancel()
		if err == nil || ctx.Err() != nil {
			return err
		}
		a.awaitsRead.Store(true)
	}
}

// isBlockedLocked reports whether calls wait for a slow read. That is not the case if only a checkpoint does.
func (r *replica) isBlockedLocked() bool { return r.awaitsRead.Load() && !r.feed.isDrained }

// Use calls read with the instance. Other reads may run at the same time, and with ConcurrentReads so may commands. If
// it has not called read, the error is ErrChanged or ErrUnavailable.
func (v View) Use(ctx context.Context, read func(Instance)) error {
	r := v.replica
	if !r.access.TryAcquire(1) {
		// An applier that hangs keeps the semaphore, and the next primary would serve this read.
		waitCtx, cancel := context.WithTimeout(ctx, monitorInterval+maxBatchTime)
		defer cancel()
		if r.access.Acquire(waitCtx, 1) != nil {
			if ctx.Err() != nil {
				return tableerr.Outcome(false, fmt.Errorf("the %v is busy: %w", r, tableerr.Cause(ctx)))
			}
			return ErrChanged
		}
	}
	defer r.access.Release(1)
	r.mu.Lock()
	isUsable := v.isUsableLocked()
	r.mu.Unlock()
	if !isUsable {
		return ErrChanged
	}
	read(v.instance)
	return nil
}

// isUsableLocked reports whether the instance is open, and has exactly the keys of its partition.
func (v View) isUsableLocked() bool {
	r := v.replica
	return v.instance != nil && r.instance == v.instance && r.state.Partitions == v.partitions && !r.state.NeedsPrune
}
