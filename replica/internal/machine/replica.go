package machine

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/progress"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
)

// Phase is what a replica is doing. The package comment has the transitions.
type Phase string

// The phases.
const (
	// PhaseWaiting waits for the log, or for the split that gives the replica its first state.
	PhaseWaiting Phase = "waiting"
	// PhaseCopying has no state that fits the log, and asks the other replicas for a snapshot.
	PhaseCopying Phase = "copying"
	// PhaseOpening opens, splits or prunes its state.
	PhaseOpening Phase = "opening"
	// PhaseMigrating gives its state a new version.
	PhaseMigrating Phase = "migrating"
	// PhaseApplying is the usual case.
	PhaseApplying Phase = "applying"
	// PhaseStopped has failed. A replica whose application hangs shows this phase too.
	PhaseStopped Phase = "stopped"
	// PhaseUndeclared keeps the files of a machine that the program does not declare.
	PhaseUndeclared Phase = "undeclared"
)

// exclusive is the weight with which the applier takes replica.access. A read has the weight 1.
const exclusive = math.MaxInt32

// replica is one machine in one partition on this node. It holds what the applier shares with the other goroutines.
type replica struct {
	manager   *Manager
	machine   *machine
	partition int

	// ctx ends when the node stops or deletes the replica. hasEnded means that the applier has returned.
	ctx      context.Context
	cancel   context.CancelFunc
	hasEnded atomic.Bool
	// wake tells the applier that anything may have changed.
	wake    chan struct{}
	errands chan errand
	// access keeps reads from seeing the instance while the applier changes it.
	access *semaphore.Weighted
	// awaitsRead means that the applier has been waiting for access for more than accessTimeout.
	awaitsRead atomic.Bool
	// awaitsLog makes each round of the monitor wake the applier.
	awaitsLog atomic.Bool
	// bytes is the size of the directory. The janitor measures it.
	bytes atomic.Int64
	// isOverdue means that the node has given up waiting for the snapshot of its stop, which Close would wait for.
	isOverdue atomic.Bool

	// Each of these parts says which of its fields mu guards.
	log      localLog
	temps    temps
	copier   copier
	saver    saver
	leader   leader
	skips    skipper
	comparer comparer
	queries  queries

	mu    sync.Mutex
	phase Phase
	// instance is nil unless reads may use it.
	instance Instance
	// state is the durable one. Its Partitions are 0 if the replica has none.
	state statedir.State
	// hasSavedChecksum means that the state has a checksum from its last stop, which this build can test.
	hasSavedChecksum bool
	// savedBytes is the size of that state, if it is a snapshot.
	savedBytes int64
	// workBytes is the size of the copy that the open function was given, or 0 if there is none.
	workBytes int64
	// synced is the command after which the replica needs the log.
	synced uint64
	// applied is the last command of the instance. commands counts those of all instances.
	applied, commands uint64
	// everApplied is the highest command of all earlier instances.
	everApplied uint64
	// fault is why the replica has stopped, until it has got past that.
	fault *fault
	step  step
	// migratingSince is when PhaseMigrating has last begun.
	migratingSince time.Time
	// bypassedAt is when a copy has last taken the replica past a command at which it kept failing.
	bypassedAt time.Time
	// awaitedParent is the replica whose split this one waits for, or nil.
	awaitedParent *replica
	// hasCaughtUp means that the instance has reached the end of the log at least once.
	hasCaughtUp bool

	feed    feed
	waiters []waiter
	results recentResults
	// commandTime is a moving average of the time that the application needs for one command.
	commandTime time.Duration
	pace        progress.Pace
}

// fault is why a replica does not apply its log.
type fault struct {
	// index is the first command that the replica cannot apply. It is 0 unless an operator may skip that command.
	index uint64
	text  string
	// cause may be nil.
	cause error
}

// step is a call of the application. The monitor finds one that does not return.
type step struct {
	// name is "" between two calls.
	name string
	// index is as in fault.
	index uint64
	// key is that of the command. It is only for the node's log, because the text of a fault also reaches clients.
	key []byte
	// age is how long the monitor has seen the step, and limit the age at which it hangs.
	age, limit time.Duration
	isObserved bool
}

func (s *step) hangs() bool { return s.name != "" && s.age >= s.limit }

// errand is work that the applier does for another goroutine, between two batches. An error ends its session.
type errand func(*applier) error

// runErrand waits until the applier has run an errand. It fails only if the applier has not taken it in time.
func (r *replica) runErrand(ctx context.Context, work errand) error {
	done := make(chan struct{})
	select {
	case r.errands <- func(a *applier) error { defer close(done); return work(a) }:
		<-done
		return nil
	case <-time.After(r.machine.slowStepTimeout()):
		return fmt.Errorf("the %v is busy", r)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// waiter waits until a replica has applied its log up to an index, or to the end. done must not block. Its argument is
// false if the replica has stopped instead.
type waiter struct {
	index uint64
	done  func(applied bool)
}

func newReplica(ctx context.Context, manager *Manager, m *machine, partition int) *replica {
	r := &replica{
		manager: manager, machine: m, partition: partition, phase: PhaseWaiting,
		wake: make(chan struct{}, 1), errands: make(chan errand),
		access: semaphore.NewWeighted(exclusive),
	}
	r.ctx, r.cancel = context.WithCancel(ctx)
	r.temps = temps{ctx: r.ctx, dir: m.replicaPath(partition), manager: manager, machine: m}
	r.log.replica, r.copier.replica, r.saver.replica = r, r, r
	r.leader.replica, r.skips.replica, r.comparer.replica = r, r, r
	return r
}

// String names the replica in messages.
func (r *replica) String() string {
	return fmt.Sprintf("state machine %q of %s on node %s",
		r.machine.record.Name, topology.PartitionID(r.partition), r.manager.host.ID())
}

// partitionIn returns the replica's partition. It is empty if the engine has split before the node has published that.
func (r *replica) partitionIn(t *topology.Topology) *topology.Partition {
	if r.partition >= len(t.Partitions) {
		return &topology.Partition{}
	}
	return t.Partitions[r.partition]
}

// logAttrs returns the attributes of a log record about the replica.
func (r *replica) logAttrs(others ...any) []any {
	return append([]any{"machine", r.machine.record.Name, "partition", r.partition}, others...)
}

// stepAttrsLocked is logAttrs with the command of the current step, if it has one. The key leads to its caller.
func (r *replica) stepAttrsLocked() []any {
	if r.step.index == 0 {
		return r.logAttrs()
	}
	return r.logAttrs("command", r.step.index, "key", string(r.step.key))
}

// awaitEnd waits until the applier has returned, or ctx is done. The replica's context must be done.
func (r *replica) awaitEnd(ctx context.Context) {
	r.failWaiters()
	if r.isOverdue.Load() {
		return
	}
	if !poll(ctx, r.hasEnded.Load) {
		r.manager.logger.Warn("a state machine has not closed in time; its methods should not block", r.logAttrs()...)
	}
}

// update changes the shared state in a way that the monitor and the waiting queries must notice.
func (r *replica) update(change func()) {
	r.mu.Lock()
	change()
	r.queries.changed.Wake()
	r.mu.Unlock()
	r.manager.wakeMonitor()
}

// durableState returns replica.state.
func (r *replica) durableState() statedir.State {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.state
}

func (r *replica) setPhase(phase Phase) { r.update(func() { r.phase = phase }) }

// faultLocked returns why the replica does not apply its log, or nil. A replica that only waits has no fault.
func (r *replica) faultLocked() *fault {
	if r.step.hangs() {
		name := r.step.name
		if r.step.index != 0 {
			name = fmt.Sprintf("%s, at command %d,", name, r.step.index)
		}
		return &fault{index: r.step.index, text: fmt.Sprintf("%s has not returned for %v", name, r.step.limit)}
	}
	// Files that never advance keep the primary from trimming, so the replica has to leave the in-sync set at some
	// point. Doing that at the first command would stall a rolling deployment that adds or removes the machine.
	if r.phase == PhaseUndeclared && r.log.volume.Bytes() > 2*r.log.retainBytes() {
		return &fault{text: "the program does not declare the machine, and its log keeps growing: deploy the machine"}
	}
	if r.fault == nil && r.saver.holdsLogAloneLocked() {
		return &fault{text: "its log keeps growing, because it cannot save a snapshot: " + r.saver.failure.text}
	}
	return r.fault
}

// await calls done when the replica has applied the log up to an index, which the engine has applied. It may do that
// before it returns.
func (r *replica) await(index uint64, done func(applied bool)) {
	r.mu.Lock()
	isApplied := r.feed.isDrained || (r.log.fits && r.instance != nil && r.applied >= index)
	hasStopped := r.ctx.Err() != nil || r.faultLocked() != nil || r.phase == PhaseCopying
	if !isApplied && !hasStopped {
		r.waiters = append(r.waiters, waiter{index: index, done: done})
		r.mu.Unlock()
		return
	}
	r.mu.Unlock()
	done(isApplied)
}

// takeWaitersLocked appends the waiters up to an index to taken, and removes them.
func (r *replica) takeWaitersLocked(taken []waiter, through uint64) []waiter {
	r.waiters = slices.DeleteFunc(r.waiters, func(w waiter) bool {
		if w.index <= through {
			taken = append(taken, w)
		}
		return w.index <= through
	})
	return taken
}

func (r *replica) failWaiters() {
	r.mu.Lock()
	waiters := r.waiters
	r.waiters = nil
	r.mu.Unlock()
	for _, w := range waiters {
		w.done(false)
	}
}

// Status describes the replica of a machine on one node.
type Status struct {
	Machine   string
	Partition int
	Phase     Phase
	// Applied is the last command, and Synced the last one that is known to survive a power failure. The log has the
	// commands after Floor.
	Applied, Synced, Floor uint64
	// Lag is how long the oldest unapplied command has been on the node.
	Lag time.Duration
	// Bytes is the size of the directory, as of a few seconds ago. LogBytes is an estimate; see progress.Volume.
	Bytes, LogBytes int64
	// CopiedBytes and CopyBytes are the progress of a snapshot in PhaseCopying. Copies counts the snapshots that this
	// process has received and installed.
	CopiedBytes, CopyBytes, Copies int64
	// CopyTime is how long the snapshot has been arriving, or 0 if none is.
	CopyTime time.Duration
	// Problem is why the replica has stopped, or why its last attempt to copy has failed. FailedCommand is the command
	// that it cannot apply, or 0.
	Problem       string
	FailedCommand uint64
}

func (r *replica) status() Status {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := Status{
		Machine: r.machine.record.Name, Partition: r.partition, Phase: r.phase,
		Applied: r.applied, Synced: r.state.Index, Floor: r.log.floor, Lag: r.feed.lag(),
		Bytes: r.bytes.Load(), LogBytes: r.log.volume.Bytes(), Copies: r.copier.installed.Load(),
	}
	if r.phase == PhaseCopying {
		s.CopiedBytes, s.CopyBytes = r.temps.extracted.Load(), r.temps.extractTotal.Load()
		s.Problem = r.copier.failures.problem
		if start := r.temps.extractStart.Load(); start != nil {
			s.CopyTime = time.Since(*start)
		}
	} else if f := cmp.Or(r.faultLocked(), r.comparer.faultLocked()); f != nil {
		s.Phase, s.Problem, s.FailedCommand = PhaseStopped, f.text, f.index
	}
	return s
}
