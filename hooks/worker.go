package hooks

import (
	"cmp"
	"context"
	"crypto/rand"
	"runtime/pprof"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/revocation"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// job is one round of work for a partition. A worker plans the job while it holds Dispatcher.mu, and
// runs it without the lock. A job has up to three steps, which run in the order of the fields below.
type job struct {
	partition  int
	assignment topology.Assignment

	// Step 1: notify every ChangeFunc of the other nodes that have started to copy the partition.
	notifications []copyRequest
	notifyHooks   []ChangeFunc

	// Step 2: if deliver is set, call the hooks that have not yet succeeded for the assignment.
	deliver         bool
	transitionHooks []TransitionFunc
	transition      Transition // the argument for transitionHooks
	changeHooks     []ChangeFunc
	localCopy       copyRequest // the arguments for changeHooks

	// Step 3: if ack is not empty, send the acknowledgement.
	ack       fsm.AckStep
	ackDetail string // the hook's error text, for fsm.AckPostponed

	source *topology.Node // if set, it must respond before changeHooks are called, or before ack is sent
	wait   time.Duration  // if the job has no steps: when to plan again, or 0
}

// jobResult is the outcome of a job.
type jobResult struct {
	transitionsDone int       // number of TransitionFuncs that succeeded
	changesDone     int       // number of ChangeFuncs that succeeded
	hookErr         error     // error of the hook that failed
	changeCalledAt  time.Time // when the last ChangeFunc was called, or zero
	sourceErr       error     // the source did not respond after the copy
	ackErr          error     // error from sending the acknowledgement
	canceled        bool      // the assignment was superseded, or the node is stopping
}

// copyRequest holds the arguments of a ChangeFunc.
type copyRequest struct {
	partitionID string
	from, to    *public.Node
	label       string // for the goroutines that the call starts, or "" if nothing waits for them
}

// newCopyRequest describes a copy of p to the target node, from the preferred source if there is one.
func newCopyRequest(t *topology.Topology, p *topology.Partition, target string) copyRequest {
	request := copyRequest{partitionID: p.ID, to: t.Node(target).Public()}
	if sources := t.Sources(p, target); len(sources) > 0 {
		request.from = sources[0].Public()
	}
	return request
}

// runWorker runs jobs for one partition until the partition is idle or must back off.
func (d *Dispatcher) runWorker(index int, progress *delivery) {
	for {
		ctx, cancel := context.WithCancel(d.ctx)
		j, ok := d.nextJob(index, progress, cancel)
		if !ok {
			cancel()
			return
		}
		result := d.runJob(ctx, j)
		result.canceled = ctx.Err() != nil
		cancel()
		keepRunning := d.finishJob(progress, j, result)
		if !keepRunning {
			return
		}
	}
}

// nextJob returns the partition's next job. If there is no work for this lane, it releases the worker slot and
// returns false.
func (d *Dispatcher) nextJob(index int, progress *delivery, cancel context.CancelFunc) (job, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if progress.lane != d.laneFor(index) {
		d.releaseSlot(progress, stateIdle)
		d.schedule(index)
		return job{}, false
	}
	progress.dirty = false
	j := job{partition: index}
	if d.ctx.Err() == nil {
		d.planJob(&j, progress)
	}
	if !j.deliver && j.ack == "" && len(j.notifications) == 0 {
		progress.pendingSince = time.Time{}
		if j.wait > 0 {
			progress.awaitingAck = true
			d.retryAfter(index, progress, j.wait)
		} else {
			d.releaseSlot(progress, stateIdle)
		}
		return job{}, false
	}
	progress.cancel = cancel
	if j.deliver {
		d.beginAttempt(&j, progress)
	}
	return j, true
}

// planJob fills in j by comparing the newest topology with what has been delivered. The caller must
// hold d.mu.
func (d *Dispatcher) planJob(j *job, progress *delivery) {
	t := d.topology
	p := t.Partitions[j.partition]
	self := d.config.NodeID

	j.assignment = d.latestAssignment(p)
	progress.setCurrent(j.assignment)
	if own := p.Replica(self); own == nil || !own.NeedsCopy() || p.Primary == "" || !t.Active(self) {
		progress.failedCopies, progress.copySince = 0, time.Time{} // The next copy gets all its attempts.
	}
	j.transitionHooks, j.changeHooks = applicableHooks(j.assignment,
		d.transitionHooks[progress.transitionsDone:], d.changeHooks[progress.changesDone:])
	pendingHooks := len(j.transitionHooks) + len(j.changeHooks)
	j.deliver = needsDelivery(progress.delivered, progress.attempted, j.assignment, pendingHooks)
	j.transition.PartitionID = p.ID // Most jobs only notify. beginAttempt adds the rest for those that deliver.
	if j.assignment.Role == topology.RoleRevoked && (j.deliver || progress.awaitingAck) {
		j.ack = fsm.AckRevoked
	}
	if j.assignment == localRevocation {
		j.deliver = progress.mayBePrimary
		j.ack = ""
	} else if mustKeepData(p, self, j.assignment) {
		j.deliver = false
		j.ack = ""
	} else if progress.copyError != "" {
		j.deliver = false
		j.ack = fsm.AckPostponed
		j.ackDetail = progress.copyError
	} else if d.skipsRevocation(j.partition, progress) {
		j.deliver = false
	} else if j.assignment.Role == topology.RoleLearner && !j.deliver {
		d.planCopyAck(j, progress, p)
	} else if j.assignment.Role == topology.RoleLearner && d.awaitsEarlierCopy(progress) {
		d.awaitLook(j)
	}
	if !t.Active(self) {
		j.ack = "" // The cluster would refuse it, and gives the node new assignments when it returns.
	}
	d.planChangeHooks(j, progress, p)
}

// planChangeHooks adds the arguments of the ChangeFuncs to j. The caller must hold d.mu.
func (d *Dispatcher) planChangeHooks(j *job, progress *delivery, p *topology.Partition) {
	t, self := d.topology, d.config.NodeID

	// A notification may block, so promotions and the first attempts at other role changes go ahead of it. A handover
	// does not, because the notified node could then become the primary, whose copy is not reported.
	goesFirst := progress.lane != &d.dataLane && j.deliver && j.ack == "" &&
		(progress.attempts == 0 || j.assignment.Role == topology.RolePrimary)
	if len(d.changeHooks) == 0 || goesFirst || d.stopping {
		return
	}
	if j.deliver && len(j.changeHooks) > 0 {
		j.localCopy = newCopyRequest(t, p, self)
	}
	if from := j.localCopy.from; from != nil {
		j.source = t.Node(from.ID)
		progress.unconfirmed.source = copyID{node: from.ID, session: p.Replica(from.ID).Session}
		if d.config.MinCopyTime > 0 {
			j.localCopy.label = rand.Text() // It is unique, also among several nodes in one process.
		}
	}
	j.notifyHooks = d.changeHooks
	copies := remoteCopies(t, p, self)
	for _, remoteCopy := range copies {
		if remoteCopy.node != p.Primary && !slices.Contains(progress.notified, remoteCopy) {
			j.notifications = append(j.notifications, newCopyRequest(t, p, remoteCopy.node))
		}
	}
	progress.notified = copies
}

// finishJob records the result of a job. It returns true if the worker should plan another job
// immediately. Otherwise it has scheduled a retry and released the worker slot.
func (d *Dispatcher) finishJob(progress *delivery, j job, result jobResult) (keepRunning bool) {
	if result.hookErr != nil && !result.canceled { // a canceled call is expected to fail
		d.config.Logger.Warn("hook failed", "partition", j.transition.PartitionID,
			"role", string(j.assignment.Role), "attempt", j.transition.Attempt, "error", result.hookErr)
	}
	errorText := summarizeError(result.hookErr) // Error is the application's code, so it runs without the lock.
	d.mu.Lock()
	defer d.mu.Unlock()
	progress.cancel = nil
	progress.transitionsDone += result.transitionsDone
	progress.changesDone += result.changesDone
	if j.localCopy.label != "" && !result.changeCalledAt.IsZero() { // A hook that panics may leave goroutines too.
		progress.background = backgroundCopy{label: j.localCopy.label, source: j.source.ID, startedAt: time.Now()}
	}
	switch {
	case result.changesDone > 0:
		progress.unconfirmed.calledAt = result.changeCalledAt
	case result.sourceErr != nil:
		progress.copyError = summarizeError(result.sourceErr)
		return true
	case j.ack == fsm.AckCopied:
		progress.unconfirmed = unconfirmedCopy{} // The tables may copy next, and do not depend on that source.
	}
	superseded := d.latestAssignment(d.topology.Partitions[j.partition]) != j.assignment

	if result.hookErr != nil {
		if superseded {
			return true
		}
		progress.recordFailure(errorText, result.canceled)
		if j.assignment.Role == topology.RoleLearner && !result.canceled {
			progress.copySince = cmp.Or(progress.copySince, progress.pendingSince)
			if progress.failedCopies++; progress.failedCopies >= quickCopyAttempts {
				progress.copyError = errorText
				d.stats.Abandoned++
				return true // the next job reports the failure to the leader
			}
		}
		d.retryAfter(j.partition, progress, retryDelay(progress.attempts))
		return false
	}

	if j.deliver {
		progress.markDelivered(j.assignment)
		if superseded {
			progress.pendingSince = time.Now()
		}
	}
	progress.awaitingAck = j.ack != ""
	switch {
	case !progress.awaitingAck || progress.dirty:
		return true
	case result.ackErr != nil:
		progress.ackFailures++
		d.retryAfter(j.partition, progress, retryDelay(progress.ackFailures))
	default:
		// A committed acknowledgement changes the assignment, which interrupts this delay. If the
		// delay expires, the acknowledgement was lost and is resent.
		d.retryAfter(j.partition, progress, ackResendInterval)
	}
	return false
}

// retryAfter releases the worker slot and schedules the partition again after a delay. The caller
// must hold d.mu.
func (d *Dispatcher) retryAfter(index int, progress *delivery, delay time.Duration) {
	if d.stopping {
		d.releaseSlot(progress, stateIdle) // Run is returning, and no timer may outlive it
		return
	}
	var timer *time.Timer
	timer = time.AfterFunc(delay, func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		// The timer may have fired just before it was stopped or replaced.
		if progress.state == stateBackoff && progress.retryTimer == timer {
			progress.state = stateIdle
			d.schedule(index)
		}
	})
	progress.retryTimer = timer
	d.releaseSlot(progress, stateBackoff)
}

// runJob runs the steps of a job. It sends no acknowledgement if the delivery fails. The caller must
// not hold d.mu.
func (d *Dispatcher) runJob(ctx context.Context, j job) (result jobResult) {
	for _, request := range j.notifications {
		for _, hook := range j.notifyHooks {
			// The cluster does not wait for notifications, so a panic is logged and not retried.
			if err := d.callChangeHook(hook, request); err != nil {
				d.config.Logger.Error("hook panicked", "partition", j.transition.PartitionID, "error", err)
			}
		}
	}
	if j.deliver {
		result = d.deliverAssignment(ctx, j)
		if result.hookErr != nil {
			return result
		}
	}
	if j.ack == "" {
		return result
	}
	if result.sourceErr = d.reachSource(ctx, j); result.sourceErr != nil {
		return result
	}
	if j.ack == fsm.AckPostponed || j.ack == fsm.AckFailed {
		d.config.Logger.Warn("copy postponed", "partition", j.transition.PartitionID, "error", j.ackDetail)
	}
	ackCtx, cancel := context.WithTimeout(ctx, ackTimeout)
	defer cancel()
	result.ackErr = d.config.Acker.Ack(ackCtx, fsm.Ack{
		Partition:   j.partition,
		Node:        d.config.NodeID,
		Incarnation: d.config.Incarnation,
		Session:     j.assignment.Session,
		Step:        j.ack,
		Detail:      j.ackDetail,
	})
	if result.ackErr != nil && ctx.Err() == nil {
		d.config.Logger.Debug("acknowledgement failed; retrying",
			"partition", j.transition.PartitionID, "error", result.ackErr)
	}
	return result
}

// deliverAssignment calls the job's hooks in order, and stops at the first failure. A hook that
// returns nil after ctx was canceled counts as failed, because it may have copied the data for an
// assignment that has since been superseded.
func (d *Dispatcher) deliverAssignment(ctx context.Context, j job) (result jobResult) {
	for _, hook := range j.transitionHooks {
		transition := j.transition.clone()
		err := d.callHook(func() error { return d.excuseRefusal(j, hook(ctx, transition)) })
		result.hookErr = cmp.Or(err, ctx.Err())
		if result.hookErr != nil {
			return result
		}
		result.transitionsDone++
	}
	if result.hookErr = d.reachSource(ctx, j); result.hookErr != nil {
		return result
	}
	for _, hook := range j.changeHooks {
		result.changeCalledAt = time.Now()
		err := d.callChangeHook(hook, j.localCopy)
		if err == nil {
			result.changesDone++ // It cannot see ctx, so it need not run again for this assignment.
		}
		result.hookErr = cmp.Or(err, ctx.Err())
		if result.hookErr != nil {
			return result
		}
	}
	return result
}

// excuseRefusal returns the error of a hook, unless that hook has called a partition that waits for it. Each retry
// would fail in the same way, while the partition serves nothing. So the handover continues, and Problems reports it.
func (d *Dispatcher) excuseRefusal(j job, err error) error {
	if j.assignment.Role != topology.RoleRevoked || !revocation.IsOnlyCause(err) {
		return err
	}
	d.config.Logger.Error("handover continues without what a hook could not save",
		"partition", j.transition.PartitionID, "error", err)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.stats.Failures++
	d.deliveries[j.partition].refusedAt = time.Now()
	return nil
}

// callChangeHook calls a ChangeFunc. It clones the nodes, so that the hook may modify them.
// The label needs no removal, because callHook runs each call on a new goroutine.
func (d *Dispatcher) callChangeHook(hook ChangeFunc, request copyRequest) error {
	return d.callHook(func() error {
		if request.label != "" {
			pprof.SetGoroutineLabels(pprof.WithLabels(d.ctx, pprof.Labels(copyLabel, request.label)))
		}
		hook(request.partitionID, cloneNode(request.from), cloneNode(request.to))
		return nil
	})
}

// callHook runs application code, converts a panic to an error, and updates the counters.
func (d *Dispatcher) callHook(hook func() error) error {
	panicked, err := callGuarded(hook)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.stats.Calls++
	if err != nil {
		d.stats.Failures++
	}
	if panicked {
		d.stats.Panics++
	}
	return err
}
