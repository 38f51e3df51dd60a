package hooks

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// Source provides the committed topology. Its methods must be safe for concurrent use.
type Source interface {
	// Topology returns the newest topology that this node has applied. The result is immutable.
	Topology() *topology.Topology
	// Subscribe returns a channel of capacity 1 that is signaled after each topology change, and a
	// function that cancels the subscription.
	Subscribe() (<-chan struct{}, func())
}

// Acker proposes acknowledgements to the Raft leader.
type Acker interface {
	// Ack sends one acknowledgement. It is called concurrently, and it may fail. It occupies a worker
	// slot, so it should return without waiting for the commit. The dispatcher resends the
	// acknowledgement until the topology shows that the assignment has changed.
	Ack(ctx context.Context, ack fsm.Ack) error
}

// Config configures a Dispatcher. Fields without a default are required.
type Config struct {
	// NodeID and UUID identify this node. UUID may be set later, with SetSelf.
	NodeID string
	UUID   string
	// Incarnation identifies this run of the node. Its upper 32 bits count the node's starts, which
	// is how the dispatcher recognizes a restart. It may be set later, with SetSelf.
	Incarnation uint64
	// Source provides the topology.
	Source Source
	// Acker proposes this node's acknowledgements. It may be set later, with SetSelf.
	Acker Acker
	// Parallel is the number of worker slots: the maximum number of partitions whose hooks run
	// concurrently. The default is 16.
	Parallel int
	// AbandonAfterAttempts and AbandonAfter limit the retries of a failing copy. The dispatcher
	// abandons the copy once it has made that many attempts and that much time has passed since the
	// first failure, provided that a source replica is available. The replica then enters the error
	// state, so that the planner can choose another node. The defaults are 10 attempts and one minute.
	AbandonAfterAttempts int
	AbandonAfter         time.Duration
	// Logger receives hook failures.
	Logger *slog.Logger
}

const (
	defaultParallel             = 16
	defaultAbandonAfterAttempts = 10
	defaultAbandonAfter         = time.Minute

	// backoffMin and backoffMax bound the delay before a failed hook or acknowledgement is retried.
	backoffMin = 50 * time.Millisecond
	backoffMax = 10 * time.Second

	// ackResendInterval is the delay before the dispatcher resends an acknowledgement that was
	// accepted but has not changed the assignment.
	ackResendInterval = time.Second

	// ackTimeout bounds one attempt to acknowledge. Without it, acknowledgements would occupy every
	// worker slot while the cluster has no leader.
	ackTimeout = 5 * time.Second

	// startCountShift is the position of the start count, the upper 32 bits of an incarnation.
	startCountShift = 32
)

// Dispatcher delivers this node's partition assignments to the application's hooks. Its methods are
// safe for concurrent use, and hooks may call them.
type Dispatcher struct {
	config Config

	mu sync.Mutex
	// The hook slices are append-only, so jobs can read them without holding mu.
	transitionHooks []TransitionFunc
	changeHooks     []ChangeFunc

	topology   *topology.Topology // last reconciled topology; nil until this incarnation is registered
	deliveries map[int]*delivery  // by partition index; created on first use and never removed
	queue      []int              // indexes of the partitions that are waiting for a worker slot
	running    int                // number of occupied worker slots
	workers    *sync.WaitGroup    // nil before Run starts and once it begins to shut down
	ctx        context.Context    // the context passed to Run
	stats      fsm.HookStats
}

// New returns a Dispatcher with no hooks. It delivers nothing until Run is called.
func New(config Config) *Dispatcher {
	config.Parallel = cmp.Or(config.Parallel, defaultParallel)
	config.AbandonAfterAttempts = cmp.Or(config.AbandonAfterAttempts, defaultAbandonAfterAttempts)
	config.AbandonAfter = cmp.Or(config.AbandonAfter, defaultAbandonAfter)
	return &Dispatcher{config: config, deliveries: make(map[int]*delivery)}
}

// SetSelf sets the Config fields that are known only once the node has started. It must be called
// before Run.
func (d *Dispatcher) SetSelf(uuid string, incarnation uint64, acker Acker) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.config.UUID = uuid
	d.config.Incarnation = incarnation
	d.config.Acker = acker
}

// OnTransition registers a hook. See TransitionFunc for how it is called.
//
// A hook that is registered after Run has started receives this node's current assignments, with
// Resumed set. Hooks that have already handled those assignments are not called again. OnTransition
// does not wait for the calls.
func (d *Dispatcher) OnTransition(hook TransitionFunc) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.transitionHooks = append(d.transitionHooks, hook)
	d.catchUpNewHook()
}

// HasTransitionHooks reports whether OnTransition has been called.
func (d *Dispatcher) HasTransitionHooks() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.transitionHooks) > 0
}

// OnPartitionChange registers a hook. See ChangeFunc for how it is called.
//
// A hook that is registered after Run has started is called for the copies that are still pending.
// OnPartitionChange does not wait for the calls.
func (d *Dispatcher) OnPartitionChange(hook ChangeFunc) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.changeHooks = append(d.changeHooks, hook)
	d.catchUpNewHook()
}

// catchUpNewHook schedules the partitions again, so that a newly registered hook receives their
// current state. The caller must hold d.mu.
func (d *Dispatcher) catchUpNewHook() {
	if d.workers == nil || d.topology == nil {
		return
	}
	for index, progress := range d.deliveries {
		if progress.delivered.Role != topology.RoleNone {
			progress.resumed = true
		}
		d.schedule(index)
	}
	for _, p := range d.topology.Partitions {
		if progress, tracked := d.deliveries[p.Index]; tracked {
			progress.notified = completedCopies(p, d.config.NodeID)
		}
		d.reconcilePartition(nil, p)
	}
}

// Stats returns a snapshot of the dispatcher's counters. It does not wait for running hooks.
func (d *Dispatcher) Stats() fsm.HookStats {
	d.mu.Lock()
	defer d.mu.Unlock()
	stats := d.stats
	stats.Running = d.running
	for _, progress := range d.deliveries {
		if progress.state == stateQueued || (progress.state == stateBackoff && !progress.awaitingAck) {
			stats.Waiting++
		}
		if !progress.pendingSince.IsZero() {
			stats.Oldest = max(stats.Oldest, time.Since(progress.pendingSince).Seconds())
		}
	}
	return stats
}

// Run delivers assignments until ctx is canceled. It then waits up to StopTimeout for running hooks to
// return, and logs the partitions of those that do not. Run must be called only once. It always
// returns nil.
func (d *Dispatcher) Run(ctx context.Context) error {
	changed, unsubscribe := d.config.Source.Subscribe()
	defer unsubscribe()
	var workers sync.WaitGroup
	d.mu.Lock()
	d.workers = &workers
	d.ctx = ctx
	d.mu.Unlock()
	defer d.shutdown(&workers)
	d.reconcile()
	for wakeup.Wait(ctx, changed) {
		d.reconcile()
	}
	return nil
}

// shutdown stops scheduling, cancels the retry timers and waits for the workers.
func (d *Dispatcher) shutdown(workers *sync.WaitGroup) {
	d.mu.Lock()
	d.workers = nil
	d.queue = nil
	var running []string
	for index, progress := range d.deliveries {
		switch progress.state {
		case stateBackoff:
			progress.retryTimer.Stop()
		case stateRunning:
			running = append(running, topology.PartitionID(index))
		}
	}
	d.mu.Unlock()
	if !runWithGracePeriod(d.ctx, workers.Wait) {
		slices.Sort(running)
		d.config.Logger.Warn("hooks are still running at shutdown; return from a hook when its context is canceled",
			"partitions", running)
	}
}

// reconcile reads the newest topology and schedules the partitions that have changed.
//
// It does nothing until this incarnation is registered, because earlier assignments belong to a
// previous run of the node. The first call after the registration examines every partition.
func (d *Dispatcher) reconcile() {
	latest := d.config.Source.Topology()
	self := topology.Node{ID: d.config.NodeID, UUID: d.config.UUID, Incarnation: d.config.Incarnation}
	if !isRegistered(latest, self) {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	previous := d.topology
	d.topology = latest
	if previous == nil {
		d.resumeAfterRestart()
	}
	for _, change := range topology.Diff(previous, latest) {
		d.reconcilePartition(change.Before, change.After)
	}
}

// resumeAfterRestart marks every partition for redelivery, unless this is the node's first start. A
// previous run may have left data of any partition on disk, so partitions that the node no longer
// holds are included. The caller must hold d.mu.
func (d *Dispatcher) resumeAfterRestart() {
	if starts := d.config.Incarnation >> startCountShift; starts <= 1 {
		return
	}
	for _, p := range d.topology.Partitions {
		d.deliveries[p.Index] = &delivery{resumed: true, notified: completedCopies(p, d.config.NodeID)}
	}
}

// reconcilePartition schedules p if there may be something to deliver, and cancels a running call
// whose assignment is out of date.
//
// before is the previously reconciled version of p. If it is nil, copies that have already completed
// are not reported to ChangeFuncs. The caller must hold d.mu.
func (d *Dispatcher) reconcilePartition(before, p *topology.Partition) {
	if before == nil && p.Epoch == 0 {
		// The partition has never had a primary, so there is no data to delete. Delivering the role
		// none would be unsafe: this node could become primary and accept writes before the hook runs,
		// and the hook would then delete them.
		return
	}
	self := d.config.NodeID
	progress, tracked := d.deliveries[p.Index]
	if !tracked {
		notified := remoteCopies(d.topology, before, self)
		if before == nil {
			notified = completedCopies(p, self)
		}
		mustNotify := len(d.changeHooks) > 0 && !slices.Equal(notified, remoteCopies(d.topology, p, self))
		if p.Replica(self) == nil && !mustNotify {
			return
		}
		progress = &delivery{delivered: topology.Assignment{Role: topology.RoleNone}, notified: notified}
		d.deliveries[p.Index] = progress
	}
	if progress.cancel != nil && d.latestAssignment(p) != progress.current {
		progress.cancel()
	}
	d.schedule(p.Index)
}

// latestAssignment returns this node's assignment for p. The caller must hold d.mu.
func (d *Dispatcher) latestAssignment(p *topology.Partition) topology.Assignment {
	return d.topology.Assignment(d.topology.Node(d.config.NodeID), p)
}

// schedule makes sure that a worker will examine the partition. The caller must hold d.mu.
func (d *Dispatcher) schedule(index int) {
	if d.workers == nil {
		return
	}
	progress := d.deliveries[index]
	latest := d.latestAssignment(d.topology.Partitions[index])
	if progress.pendingSince.IsZero() && latest != progress.delivered {
		progress.pendingSince = time.Now()
	}
	switch progress.state {
	case stateRunning:
		progress.dirty = true
		return
	case stateQueued:
		return
	case stateBackoff:
		if latest == progress.current {
			return // only a new assignment interrupts the backoff
		}
		progress.retryTimer.Stop()
	}
	progress.state = stateQueued
	d.queue = append(d.queue, index)
	d.startWorkers()
}

// startWorkers starts a worker for each queued partition while slots are free. The caller must hold
// d.mu.
func (d *Dispatcher) startWorkers() {
	for d.workers != nil && d.running < d.config.Parallel && len(d.queue) > 0 {
		index := d.queue[0]
		d.queue = d.queue[1:]
		progress := d.deliveries[index]
		progress.state = stateRunning
		progress.dirty = false
		d.running++
		d.workers.Go(func() { d.runWorker(index, progress) })
	}
}

// releaseSlot moves a running delivery to the next state, and passes its worker slot to a queued
// partition. The caller must hold d.mu.
func (d *Dispatcher) releaseSlot(progress *delivery, next deliveryState) {
	progress.state = next
	progress.cancel = nil
	d.running--
	d.startWorkers()
}
