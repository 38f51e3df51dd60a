package reconcile

import (
	"context"
	"maps"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

type taskState uint8

const (
	taskWaiting taskState = iota
	taskQueued
	taskRunning
	// taskOutdated is taskRunning after a change of the key.
	taskOutdated
	taskParked
)

// keyTask is the state of one key. It outlives its term while it runs, so calls never overlap.
// A node may have millions, so the fields fill 64 bytes. A task in reconciler.refills stands for an overflow instead.
type keyTask struct {
	key      string
	term     *primaryTerm
	timer    *time.Timer
	failures int32
	state    taskState

	// The other fields belong to the fairQueue. reason stays valid while the task runs.
	reason   callReason
	isInLane bool
	// since is the reconciler.now since which a queued task needs its call, or a running one has it.
	since          time.Duration
	previous, next *keyTask
}

// now returns the time since the reconciler was created. It takes a third of the memory of a time.Time.
func (r *reconciler) now() time.Duration { return time.Since(r.createdAt) }

// waitForRoom blocks while the queue for a reason is full. It reports false if ctx is done.
func (r *reconciler) waitForRoom(ctx context.Context, reason callReason) bool {
	drained, unsubscribe := r.drained.Subscribe()
	defer unsubscribe()
	for ctx.Err() == nil {
		r.mu.Lock()
		hasRoom := r.hasRoom(reason)
		r.mu.Unlock()
		if hasRoom {
			return true
		}
		wakeup.Wait(ctx, drained)
	}
	return false
}

// hasRoom reports whether the followers may read more keys for a reason. The caller holds r.mu.
func (r *reconciler) hasRoom(reason callReason) bool {
	return r.queue.byReason[reason].size() < r.queueLimit
}

// shrinkQueue runs a change that may make room for a reason, and wakes the followers if it has. The caller holds r.mu.
func (r *reconciler) shrinkQueue(reason callReason, change func()) {
	wasFull := !r.hasRoom(reason)
	change()
	if wasFull && r.hasRoom(reason) {
		r.drained.Wake()
	}
}

// enqueue requests a call for a key, which needs it since the given time. The caller holds r.mu.
func (r *reconciler) enqueue(term *primaryTerm, key string, reason callReason, since time.Duration) {
	task := r.tasks[key]
	switch {
	case task == nil:
		task = &keyTask{key: key}
		r.tasks[key] = task
	case task.term.ctx.Err() == nil && task.term.epoch > term.epoch:
		return // The key is from a term that is about to end.
	case task.term == term && reason == reasonListed:
		return // The term already handles the key.
	default:
		delete(task.term.tasks, task)
	}
	task.term = term
	term.tasks[task] = struct{}{}
	switch task.state {
	case taskRunning:
		task.state = taskOutdated
	case taskWaiting, taskParked:
		r.queueTask(task, reason, since)
	case taskQueued:
		if reason == reasonChanged && task.reason != reasonChanged {
			r.queueTask(task, reason, since)
		}
	}
}

// requeueParked checks the parked keys of a term again.
func (r *reconciler) requeueParked(term *primaryTerm) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for task := range term.tasks {
		if task.state == taskParked {
			r.queueTask(task, reasonDue, r.now())
		}
	}
}

// queueTask moves a task to the end of the queue for a reason. The caller holds r.mu.
func (r *reconciler) queueTask(task *keyTask, reason callReason, since time.Duration) {
	r.setState(task, taskQueued)
	r.queue.push(task, reason, since)
	wakeup.Signal(r.ready)
}

// setState stops the task's timer, takes it out of the queue, and changes its state. The caller holds r.mu.
func (r *reconciler) setState(task *keyTask, state taskState) {
	if task.timer != nil {
		task.timer.Stop()
		task.timer = nil
	}
	switch task.state {
	case taskParked:
		r.parked--
	case taskQueued:
		r.shrinkQueue(task.reason, func() { r.queue.remove(task) })
	}
	task.state = state
	if state == taskParked {
		r.parked++
	}
}

// remove forgets a task. The caller holds r.mu.
func (r *reconciler) remove(task *keyTask) {
	r.setState(task, taskWaiting)
	if r.refills[task] == nil {
		delete(r.tasks, task.key)
	}
	delete(r.refills, task)
	delete(task.term.tasks, task)
}

// dropTasks removes the tasks of a term that has ended. finish removes the running ones.
func (r *reconciler) dropTasks(term *primaryTerm) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for task := range term.tasks {
		if task.state != taskRunning && task.state != taskOutdated {
			r.remove(task)
		}
	}
	maps.DeleteFunc(r.overflows, func(id overflowID, _ *overflow) bool { return id.term == term })
}

// next waits for a queued task and marks it as running. It returns nil if ctx is done.
func (r *reconciler) next(ctx context.Context) (*keyTask, *primaryTerm) {
	for {
		if task, term := r.dequeue(); task != nil {
			return task, term
		}
		if !wakeup.Wait(ctx, r.ready) {
			return nil, nil
		}
	}
}

func (r *reconciler) dequeue() (*keyTask, *primaryTerm) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for task := r.queue.choose(); task != nil; task = r.queue.choose() {
		if task.term.ctx.Err() == nil {
			r.queue.beginCall(task, r.now())
			r.setState(task, taskRunning)
			return task, task.term
		}
		r.remove(task)
	}
	return nil, nil
}

func (r *reconciler) runTask(task *keyTask, term *primaryTerm) {
	r.mu.Lock()
	o := r.refills[task]
	r.mu.Unlock()
	var again time.Duration
	var err error
	if o != nil {
		err = r.refill(o)
	} else {
		again, err = r.reconcileKey(term, task.key)
	}
	failures := r.finish(task, again, err)
	// A key that keeps failing is logged at its 1st, 2nd, 4th and 8th failure, and so on.
	if failures > 0 && failures&(failures-1) == 0 {
		r.logger.Warn("reconciling a key failed", "key", task.key, "failures", failures, "error", err)
	}
}

// finish schedules what follows a call. If the call has failed, it returns the number of failures in a row.
func (r *reconciler) finish(task *keyTask, again time.Duration, err error) (failures int32) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.shrinkQueue(task.reason, func() { r.queue.endCall(task, r.now()) }) // This may free the task's lane.
	if task.term.ctx.Err() != nil {
		r.remove(task)
		return 0
	}
	if err != nil && err != errParked {
		failures = task.failures + 1
		again = wakeup.Backoff(int(failures), minRetryDelay, maxRetryDelay)
	}
	task.failures = failures
	switch {
	case task.state == taskOutdated && r.overflows[overflowID{task.term, reasonChanged, tagOf(task.key)}] != nil:
		r.queueTask(task, reasonDue, r.now()) // The lane of changes must shrink, so that its refills get their turns.
	case task.state == taskOutdated:
		r.queueTask(task, reasonChanged, r.now())
	case err == errParked:
		r.setState(task, taskParked)
	case again > 0:
		r.startTimer(task, again)
	default:
		r.remove(task)
	}
	return failures
}

// startTimer queues a task after a delay. The caller holds r.mu.
func (r *reconciler) startTimer(task *keyTask, delay time.Duration) {
	r.setState(task, taskWaiting)
	var timer *time.Timer
	timer = time.AfterFunc(delay, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if task.timer == timer {
			r.queueTask(task, reasonDue, r.now())
		}
	})
	task.timer = timer
}
