package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/tablehost"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// maxReconcileCalls limits the concurrent calls of one table's function on one node.
	maxReconcileCalls = 64
	// maxQueuedKeys is the length of the queue at which a reconciler stops reading further keys.
	maxQueuedKeys = 64 << 10
	// The pause after a failure grows from minReconcileDelay to maxReconcileDelay.
	minReconcileDelay = 100 * time.Millisecond
	maxReconcileDelay = 30 * time.Second
	// reconcilePollTime is the timeout of one request for changes.
	reconcilePollTime = time.Minute
	// reconcileStopTime is how long a stopping node waits for the running calls.
	reconcileStopTime = 5 * time.Second
)

// Reconcile registers a function that makes the outside world match the values of the table. Call it once
// per table, before Start, on every node. A second call or a nil f makes Start fail. Reconcile panics after
// Start and on a table of Dial.
//
// The primary of a key calls f with the key's latest committed value:
//   - after the key has changed;
//   - after the duration again, if the last call returned a positive one;
//   - after an error or a panic, with a backoff from 100 ms to 30 s;
//   - for all keys of a partition, when the node becomes its primary or regains its lease.
//
// So f sees every value at least once unless a newer one replaces it first, and f must be idempotent. It is
// not called for a deleted or expired key. To undo something, record that in the value, and delete the key
// when the work is done.
//
// A node makes one call at a time per key, and up to 64 per table. Blocked calls delay nothing but the other
// keys of the table, and those only at that limit. Stop waits up to 5 s for the running calls.
//
// # Fencing
//
// The node cancels ctx when it loses the partition or its lease, or when it stops. A write to any table with
// ctx then fails with [ErrFenced]. If the error is also [ErrUnknown], a write in flight may have succeeded.
//
// A paused or disconnected node notices the loss late, so its call may overlap with one on the new primary.
// Therefore each write with ctx, or with a context derived from it, carries the partition's epoch. The
// primary that receives the write refuses it with ErrFenced if it knows of a later epoch. It knows that
// at the latest when it handles a request from a node or client that does. This guarantees that a write of
// an old call never follows a write that a newer call has made to the same partition, and that the
// reconciled key's own partition accepts none under a new primary. Another partition may accept one
// until the change reaches its primary. The tables of another cluster and effects outside of tables are not
// fenced: pass them Entry.Revision or Tx.Seq.
//
// # Values that crash the process
//
// A node notes the running calls in its DataDir. If the process dies, those keys become suspects, and each
// node calls f for one suspect at a time. A call that returns or runs for 10 s clears its crash record. If the
// process dies in three such calls in a row, the cluster parks the key: it logs an error, counts the key in
// the gauge clusterkit_replica_parked_keys, lists it in [Table.Parked], and stops calling f for it. Any
// write to the key unparks it.
//
// A crash of a Volatile node destroys its replicas. Such a node therefore starts no calls while it has the
// only in-sync replica of a partition, unless the cluster setting MinInSyncReplicas is 1.
func (t *Table[V]) Reconcile(f func(ctx context.Context, key string, value V) (again time.Duration, err error)) {
	if t.err != nil && !errors.Is(t.err, tablehost.ErrStarted) {
		return // Start reports the error.
	}
	if t.store == nil {
		panic(fmt.Errorf("%w: call Reconcile on a table of New, before Start", ErrInvalid))
	}
	s := t.store
	r := &reconciler{
		store: s, table: t.name, suspects: suspectTable(t.name),
		tasks: make(map[string]*reconcileTask), ready: make(chan struct{}, 1),
	}
	r.call = func(ctx context.Context, key string, record *protocol.Record) (again time.Duration, err error) {
		err = guard.Isolate(func() error {
			entry, err := t.entry(key, record)
			if err != nil {
				return err
			}
			again, err = f(ctx, key, entry.Value)
			return err
		})
		return again, tableerr.FromFault(err)
	}
	err := s.declare(func() error {
		if f == nil || s.tables[r.suspects] != nil {
			return fmt.Errorf("%w: table %q: call Reconcile once, with a function that is not nil", ErrInvalid, t.name)
		}
		s.tables[r.suspects] = &declaration{name: r.suspects}
		s.reconcilers = append(s.reconcilers, r)
		return nil
	})
	if errors.Is(err, errDeclaredLate) {
		panic(err)
	}
}

// reconciler runs the Reconcile function of one table on one node. It holds only the names of the keys
// that need a call, and reads each value just before the call.
type reconciler struct {
	store *store
	// suspects is the name of the internal table that holds a crashRecord for some keys of table.
	table, suspects string
	call            func(ctx context.Context, key string, record *protocol.Record) (time.Duration, error)
	logger          *slog.Logger
	journal         *callJournal
	// ready signals that queue has a task, and drained that it has room.
	ready   chan struct{}
	drained wakeup.Set
	// suspended is set while a crash of this node would lose data.
	suspended atomic.Bool

	mu sync.Mutex
	// tasks has the keys that are queued, running, waiting for a timer, or parked.
	tasks  map[string]*reconcileTask
	queue  []*reconcileTask
	parked int
}

// primaryTerm is an uninterrupted period in which this node is the primary of a partition and has its lease.
type primaryTerm struct {
	// ctx has the fence. It ends with the cause ErrFenced.
	ctx   context.Context
	shard router.Shard
	epoch uint64
	// tasks is the subset of reconciler.tasks that belongs to the term. reconciler.mu guards it.
	tasks map[*reconcileTask]struct{}
}

type taskState uint8

const (
	taskWaiting taskState = iota
	taskQueued
	taskRunning
	// taskOutdated is taskRunning after a change of the key.
	taskOutdated
	taskParked
)

// reconcileTask is the state of one key. It outlives its term while it runs, so calls never overlap.
type reconcileTask struct {
	key      string
	term     *primaryTerm
	timer    *time.Timer
	failures int
	state    taskState
}

// runReconcilers runs the node's reconcilers until ctx is done. It calls stopStore if one cannot start.
func (s *store) runReconcilers(ctx context.Context, stopStore func()) error {
	errs := make([]error, len(s.reconcilers))
	var running sync.WaitGroup
	for i, r := range s.reconcilers {
		running.Go(func() {
			defer stopStore()
			errs[i] = r.run(ctx)
		})
	}
	running.Wait()
	return errors.Join(errs...)
}

// run calls the function for the queued keys until ctx is done.
func (r *reconciler) run(ctx context.Context) error {
	if err := r.open(); err != nil {
		return fmt.Errorf("open the journal of the Reconcile calls of table %q: %w", r.table, err)
	}
	defer r.journal.close()
	r.store.tasks.Go(func() { r.followTopology(ctx) })
	r.store.tasks.Go(func() { r.reportSuspects(ctx) })

	// The calls are not tasks of the router, because a function that ignores its context would block Stop.
	var calls sync.WaitGroup
	slots := make(chan struct{}, maxReconcileCalls)
	for range maxReconcileCalls {
		slots <- struct{}{}
	}
	for wakeup.Wait(ctx, slots) {
		task, term := r.next(ctx)
		if task == nil {
			slots <- struct{}{}
			break
		}
		calls.Go(func() {
			defer func() { slots <- struct{}{} }()
			r.runTask(task, term)
		})
	}

	stopping, cancel := context.WithTimeout(context.WithoutCancel(ctx), reconcileStopTime)
	defer cancel()
	for range maxReconcileCalls {
		if !wakeup.Wait(stopping, slots) {
			r.logger.Warn("a Reconcile function ignores the cancellation of its context")
			break
		}
	}
	return nil
}

// followTopology runs lead for each partition whose primary is this node.
func (r *reconciler) followTopology(ctx context.Context) {
	node := r.store.node
	leading := make(map[router.Shard]context.CancelFunc)
	for version := uint64(0); node.WaitVersion(ctx, version+1) == nil; {
		t := node.Topology()
		version = t.Version
		r.suspended.Store(r.store.volatile && r.hasOnlyReplica(t))
		for target, cancel := range leading {
			if target.Count != len(t.Partitions) || t.Partitions[target.Partition].Primary != r.store.nodeID {
				cancel()
				delete(leading, target)
			}
		}
		for _, p := range t.Partitions {
			target := router.Shard{Partition: p.Index, Count: len(t.Partitions)}
			if p.Primary == r.store.nodeID && leading[target] == nil {
				leadCtx, cancel := context.WithCancel(ctx)
				leading[target] = cancel
				r.store.tasks.Go(func() { r.lead(leadCtx, p, target) })
			}
		}
	}
}

// hasOnlyReplica reports whether a partition should have several in-sync replicas, and has only this node's.
func (r *reconciler) hasOnlyReplica(t *topology.Topology) bool {
	return t.MinInSyncReplicas() > 1 && slices.ContainsFunc(t.Partitions, func(p *topology.Partition) bool {
		return p.Primary == r.store.nodeID && len(router.RoutesOf(t).InSync(p.Index)) < 2
	})
}

// lead runs the primary terms of a partition until ctx is done or the partition is split.
func (r *reconciler) lead(ctx context.Context, p *topology.Partition, target router.Shard) {
	for {
		token, err := r.store.node.Acquire(ctx, p)
		if err != nil {
			return
		}
		owned := token.Context()
		fence := protocol.Fence{Partition: p.Index, Epoch: token.Epoch}
		clusterID := r.store.node.Topology().ClusterID
		fenced, cancel := context.WithCancelCause(router.WithFence(context.WithoutCancel(ctx), clusterID, fence))
		term := &primaryTerm{ctx: fenced, shard: target, epoch: token.Epoch, tasks: make(map[*reconcileTask]struct{})}
		var followers sync.WaitGroup
		followers.Go(func() { r.follow(term, r.table) })
		followers.Go(func() { r.follow(term, r.suspects) })
		<-owned.Done()
		cancel(ErrFenced)
		followers.Wait()
		r.dropTasks(term)
	}
}

// follow queues all keys that a table has in the term's partition, and then those that change.
func (r *reconciler) follow(term *primaryTerm, table string) {
	scan := protocol.Request{Op: protocol.OpScan, Range: protocol.Range{Table: table, KeysOnly: true}}
	request := scan
	// position is that of the first page of the scan, and then that of the last change.
	var position replog.Position
	for r.waitForRoom(term.ctx) {
		response, err := r.send(term, &request)
		if errors.Is(err, tableerr.ErrCompacted) {
			request = scan
			continue
		}
		if err != nil {
			wakeup.Sleep(term.ctx, minReconcileDelay)
			continue
		}
		r.enqueue(term, response.Records)
		if request.Range.Start == "" {
			position = response.Position
		}
		if request.Op == protocol.OpScan && response.More {
			request.Range.Start = response.NextStart()
			continue
		}
		request = protocol.Request{Op: protocol.OpChanges, Range: scan.Range, After: position}
	}
}

// send sends a request to the term's partition. It fails unless the response is from the term's epoch.
func (r *reconciler) send(term *primaryTerm, request *protocol.Request) (protocol.Response, error) {
	ctx, cancel := context.WithTimeout(term.ctx, reconcilePollTime)
	defer cancel()
	var response protocol.Response
	err := r.store.router.SendToShard(ctx, term.shard, request, &response)
	if err := cmp.Or(err, tableerr.FromResponse(&response)); err != nil {
		return response, err
	}
	if response.Epoch != term.epoch {
		return response, ErrFenced
	}
	return response, nil
}

// waitForRoom blocks while the queue is full. It reports false if ctx is done.
func (r *reconciler) waitForRoom(ctx context.Context) bool {
	drained, unsubscribe := r.drained.Subscribe()
	defer unsubscribe()
	for ctx.Err() == nil {
		r.mu.Lock()
		hasRoom := len(r.queue) < maxQueuedKeys
		r.mu.Unlock()
		if hasRoom {
			return true
		}
		wakeup.Wait(ctx, drained)
	}
	return false
}

// enqueue requests a call for the key of each record.
func (r *reconciler) enqueue(term *primaryTerm, records []protocol.Record) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range records {
		key := records[i].Name
		task := r.tasks[key]
		switch {
		case task == nil:
			task = &reconcileTask{key: key}
			r.tasks[key] = task
		case task.term.ctx.Err() == nil && task.term.epoch > term.epoch:
			continue // The records are from a term that is about to end.
		default:
			delete(task.term.tasks, task)
		}
		task.term = term
		term.tasks[task] = struct{}{}
		switch task.state {
		case taskRunning:
			task.state = taskOutdated
		case taskWaiting, taskParked:
			r.setState(task, taskQueued)
		}
	}
}

// setState stops the task's timer and changes its state. The caller holds r.mu.
func (r *reconciler) setState(task *reconcileTask, state taskState) {
	if task.timer != nil {
		task.timer.Stop()
		task.timer = nil
	}
	if task.state == taskParked {
		r.parked--
	}
	task.state = state
	switch state {
	case taskParked:
		r.parked++
	case taskQueued:
		r.queue = append(r.queue, task)
		wakeup.Signal(r.ready)
	}
}

// remove forgets a task that is not in the queue. The caller holds r.mu.
func (r *reconciler) remove(task *reconcileTask) {
	r.setState(task, taskWaiting)
	delete(r.tasks, task.key)
	delete(task.term.tasks, task)
}

// dropTasks removes the idle tasks of a term that has ended. next and finish remove the others.
func (r *reconciler) dropTasks(term *primaryTerm) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for task := range term.tasks {
		if task.state == taskWaiting || task.state == taskParked {
			r.remove(task)
		}
	}
}

// next waits for a queued task and marks it as running. It returns nil if ctx is done.
func (r *reconciler) next(ctx context.Context) (*reconcileTask, *primaryTerm) {
	for {
		if task, term := r.dequeue(); task != nil {
			return task, term
		}
		if !wakeup.Wait(ctx, r.ready) {
			return nil, nil
		}
	}
}

func (r *reconciler) dequeue() (*reconcileTask, *primaryTerm) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for len(r.queue) > 0 {
		task := r.queue[0]
		r.queue[0] = nil
		r.queue = r.queue[1:]
		if len(r.queue) == maxQueuedKeys-1 {
			r.drained.Wake()
		}
		if task.term.ctx.Err() == nil {
			task.state = taskRunning
			return task, task.term
		}
		r.remove(task)
	}
	return nil, nil
}

func (r *reconciler) runTask(task *reconcileTask, term *primaryTerm) {
	again, err := r.reconcileKey(term, task.key)
	failures := r.finish(task, again, err)
	// A key that keeps failing is logged at its 1st, 2nd, 4th and 8th failure, and so on.
	if failures > 0 && failures&(failures-1) == 0 {
		r.logger.Warn("reconciling a key failed", "key", task.key, "failures", failures, "error", err)
	}
}

// finish schedules what follows a call. If the call has failed, it returns the number of failures in a row.
func (r *reconciler) finish(task *reconcileTask, again time.Duration, err error) (failures int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if task.term.ctx.Err() != nil {
		r.remove(task)
		return 0
	}
	if err != nil && err != errParked {
		failures = task.failures + 1
		again = wakeup.Backoff(failures, minReconcileDelay, maxReconcileDelay)
	}
	task.failures = failures
	switch {
	case task.state == taskOutdated:
		r.setState(task, taskQueued)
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
func (r *reconciler) startTimer(task *reconcileTask, delay time.Duration) {
	r.setState(task, taskWaiting)
	var timer *time.Timer
	timer = time.AfterFunc(delay, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if task.timer == timer {
			r.setState(task, taskQueued)
		}
	})
	task.timer = timer
}
