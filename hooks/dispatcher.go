package hooks

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/node/membership"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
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
	// MayLead reports whether the node's lease lets its stores be primaries. Source must signal each
	// change of the result. By default they always may.
	MayLead func() bool
	// Acker proposes this node's acknowledgements. It may be set later, with SetSelf.
	Acker Acker
	// Parallel is the number of worker slots for followers, and also that for copies and other calls. Each
	// slot runs the hooks of one partition. Promotions and demotions have no limit. The default is 16.
	Parallel int
	// RoleChangeTimeout is the time after which a promotion or a demotion counts as failing. The default is 30 s.
	RoleChangeTimeout time.Duration
	// MinCopyTime is the least time from the call of a ChangeFunc until its copy counts. If it is positive, the
	// copy also lasts as long as the goroutines that the call has started. The default is none.
	MinCopyTime time.Duration
	// WaitVersion returns nil once the node at a RaftAddr has applied a topology version. It is called concurrently.
	// By default, the dispatcher does not contact the source of a copy.
	WaitVersion func(ctx context.Context, addr string, version uint64) error
	// Logger receives hook failures.
	Logger *slog.Logger
}

const (
	defaultParallel = 16

	// quickCopyAttempts is how often a copy may fail before it gives up its turn. The pauses between those attempts
	// cover a source that is in a handover. Longer ones are up to the planner, so that other copies can run.
	quickCopyAttempts = 4

	// backoffMin and backoffMax bound the delay before a failed hook or acknowledgement is retried.
	backoffMin = 50 * time.Millisecond
	backoffMax = 10 * time.Second

	// ackResendInterval is the delay before the dispatcher resends an acknowledgement that was
	// accepted but has not changed the assignment.
	ackResendInterval = time.Second

	// ackTimeout bounds one attempt to acknowledge. Without it, acknowledgements would occupy every
	// worker slot while the cluster has no leader.
	ackTimeout = 5 * time.Second

	// lastRevocationTimeout limits the revocations of a stopping node. It leaves the hooks time to return.
	lastRevocationTimeout = StopTimeout * 3 / 4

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
	mayLead    bool               // last reconciled result of Config.MayLead
	stopping   bool               // Run is delivering its last revocations
	roleLane   lane               // for promotions and demotions, which requests wait for
	followLane lane               // for the role replica, whose hooks may copy from a new primary
	dataLane   lane               // for copies, deletions and notifications, which can take hours
	workers    sync.WaitGroup
	watchers   sync.WaitGroup  // the calls of watchRevocation and look
	ctx        context.Context // the parent context of all calls
	cancel     context.CancelFunc
	stats      fsm.HookStats

	registeredAt time.Time   // when the first topology was reconciled
	isLooking    atomic.Bool // a look at the goroutines runs, or the rest after it
}

// lane is a set of worker slots.
type lane struct {
	slots   int
	queue   []int // indexes of the partitions that are waiting for a slot
	running int   // number of occupied slots
}

// New returns a Dispatcher with no hooks. It delivers nothing until Run is called.
func New(config Config) *Dispatcher {
	config.Parallel = cmp.Or(config.Parallel, defaultParallel)
	config.RoleChangeTimeout = cmp.Or(config.RoleChangeTimeout, topology.DefaultRoleChangeTimeout)
	d := &Dispatcher{config: config, deliveries: make(map[int]*delivery)}
	d.roleLane.slots, d.followLane.slots, d.dataLane.slots = math.MaxInt, config.Parallel, config.Parallel
	d.ctx, d.cancel = context.WithCancel(context.Background())
	return d
}

// Abort cancels the running calls and prevents all others, including the last revocations of Run, as a crash would.
func (d *Dispatcher) Abort() { d.cancel() }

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
	if d.stopping || d.topology == nil {
		return
	}
	for index, progress := range d.deliveries {
		if progress.delivered.Role != topology.RoleNone {
			progress.resumed, progress.assignedAt = true, time.Now()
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
	stats.Running = d.roleLane.running + d.followLane.running + d.dataLane.running
	for _, progress := range d.deliveries {
		if progress.state == stateQueued || (progress.state == stateBackoff && !progress.awaitingAck) {
			stats.Waiting++
		}
		if !progress.pendingSince.IsZero() {
			stats.Oldest = max(stats.Oldest, time.Since(progress.pendingSince).Seconds())
		}
	}
	stats.Unfinished = d.unfinishedHooks()
	return stats
}

// Run delivers assignments until ctx is canceled. It then revokes the remaining primary roles, waits up
// to StopTimeout for running hooks to return, and logs the partitions of those that do not. Run must be
// called only once. It always returns nil.
func (d *Dispatcher) Run(ctx context.Context) error {
	changed, unsubscribe := d.config.Source.Subscribe()
	defer unsubscribe()
	defer d.shutdown(ctx)
	d.reconcile()
	for wakeup.Wait(ctx, changed) {
		d.reconcile()
	}
	return nil
}

// shutdown supersedes every assignment with localRevocation, and waits for the workers. ctx must be done.
func (d *Dispatcher) shutdown(ctx context.Context) {
	defer d.watchers.Wait()
	defer d.cancel()
	defer time.AfterFunc(lastRevocationTimeout, d.cancel).Stop()
	d.mu.Lock()
	d.stopping = true
	for index := range d.deliveries {
		d.schedule(index)
	}
	d.mu.Unlock()
	if runWithGracePeriod(ctx, d.workers.Wait) {
		return
	}
	var running []string
	d.mu.Lock()
	for index, progress := range d.deliveries {
		if progress.state == stateRunning {
			running = append(running, topology.PartitionID(index))
		}
	}
	d.mu.Unlock()
	slices.Sort(running)
	d.config.Logger.Warn("hooks are still running at shutdown; return from a hook when its context is canceled",
		"partitions", running)
}

// reconcile reads the newest topology and schedules the partitions that have changed.
//
// It ignores a topology in which this incarnation is not registered, whose assignments belong to
// another run of the node. The first call after the registration examines every partition.
func (d *Dispatcher) reconcile() {
	latest := d.config.Source.Topology()
	self := topology.Node{ID: d.config.NodeID, UUID: d.config.UUID, Incarnation: d.config.Incarnation}
	mayLead := d.config.MayLead == nil || d.config.MayLead()
	d.mu.Lock()
	defer d.mu.Unlock()
	previous, couldLead := d.topology, d.mayLead
	d.mayLead = mayLead
	if membership.WasRegistered(latest, &self) {
		d.topology = latest
		if previous == nil {
			d.registeredAt = time.Now()
			d.resumeAfterRestart()
		}
	}
	for _, change := range topology.Diff(previous, d.topology) {
		d.reconcilePartition(change.Before, change.After)
	}
	if mayLead != couldLead && previous != nil {
		for _, p := range d.topology.Partitions {
			if p.Primary == self.ID {
				d.schedule(p.Index)
			}
		}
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

// reconcilePartition schedules p if there may be something to deliver.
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
	isCopying := progress.current.Role == topology.RoleLearner && progress.transitionsDone < len(d.transitionHooks)
	if isCopying && progress.cancel != nil && before != nil && before.Primary != p.Primary {
		progress.cancel() // A handover keeps the learner's assignment. The next attempt names the new primary.
	}
	d.schedule(p.Index)
}

// latestAssignment returns this node's assignment for p. The caller must hold d.mu.
func (d *Dispatcher) latestAssignment(p *topology.Partition) topology.Assignment {
	assignment := d.topology.Assignment(d.topology.Node(d.config.NodeID), p)
	if d.stopping || (assignment.Role == topology.RolePrimary && !d.mayLead) {
		return localRevocation
	}
	if d.deliveries[p.Index].mayBePrimary && mustKeepData(p, d.config.NodeID, assignment) {
		return localRevocation // The next role has to wait, but the primary role has ended.
	}
	return assignment
}

// laneFor returns the lane for the next job of a partition. The caller must hold d.mu.
func (d *Dispatcher) laneFor(index int) *lane {
	progress := d.deliveries[index]
	latest := d.latestAssignment(d.topology.Partitions[index])
	count := len(d.transitionHooks)
	isPending := count > 0 && (latest != progress.current || progress.transitionsDone < count)
	switch {
	case isPending && (latest.Role == topology.RolePrimary || latest.Role == topology.RoleRevoked):
		return &d.roleLane
	case isPending && latest.Role == topology.RoleReplica:
		return &d.followLane
	}
	return &d.dataLane
}

// schedule makes sure that a worker will examine the partition, and cancels a running call whose
// assignment is out of date. The caller must hold d.mu.
func (d *Dispatcher) schedule(index int) {
	progress := d.deliveries[index]
	latest := d.latestAssignment(d.topology.Partitions[index])
	if progress.pendingSince.IsZero() && latest != progress.delivered {
		progress.pendingSince = time.Now()
	}
	if latest != progress.assigned {
		progress.assigned, progress.assignedAt = latest, time.Now()
		if latest.Role == topology.RoleRevoked && latest != localRevocation && len(d.transitionHooks) > 0 {
			d.watchers.Go(func() { d.watchRevocation(index, latest) })
		}
	}
	switch progress.state {
	case stateRunning:
		progress.dirty = true
		if progress.cancel != nil && latest != progress.current {
			progress.cancel()
		}
		return
	case stateQueued:
		if progress.lane == d.laneFor(index) {
			return
		}
		progress.lane.queue = slices.DeleteFunc(progress.lane.queue, func(queued int) bool { return queued == index })
	case stateBackoff:
		hasCopied := latest.Role == topology.RoleLearner && latest == progress.delivered && progress.awaitingAck
		if latest == progress.current && !d.stopping && !hasCopied {
			return // Only a new assignment interrupts a backoff. Any change may end a wait of planCopyAck.
		}
		progress.retryTimer.Stop()
	}
	progress.state = stateQueued
	progress.lane = d.laneFor(index)
	progress.lane.queue = append(progress.lane.queue, index)
	d.startWorkers(progress.lane)
}

// startWorkers starts a worker for each queued partition while slots are free. The caller must hold
// d.mu.
func (d *Dispatcher) startWorkers(l *lane) {
	for l.running < l.slots && len(l.queue) > 0 {
		index := l.queue[0]
		l.queue = l.queue[1:]
		progress := d.deliveries[index]
		progress.state = stateRunning
		progress.dirty = false
		l.running++
		d.workers.Go(func() { d.runWorker(index, progress) })
	}
}

// releaseSlot moves a running delivery to the next state, and passes its worker slot to a queued
// partition. The caller must hold d.mu.
func (d *Dispatcher) releaseSlot(progress *delivery, next deliveryState) {
	progress.state = next
	progress.cancel = nil
	progress.lane.running--
	d.startWorkers(progress.lane)
}
