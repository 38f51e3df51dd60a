package reconcile

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

const (
	// MaxCalls limits the concurrent calls of one table's function on one node.
	MaxCalls = 64
	// MaxQueuedKeys is the number of queued changes, or of listed keys, at which a reconciler stops reading more.
	// Each of their hash tags counts as another key.
	MaxQueuedKeys = 64 << 10
	// The pause after a failure grows from minRetryDelay to maxRetryDelay.
	minRetryDelay = 100 * time.Millisecond
	maxRetryDelay = 30 * time.Second
	// PollTimeout is the timeout of one request for changes.
	PollTimeout = time.Minute
	// stopTimeout is how long a stopping node waits for the running calls.
	stopTimeout = 5 * time.Second
)

// reconciler runs the Reconcile function of one table on one node. It holds only the names of the keys
// that need a call, and reads each value just before the call.
type reconciler struct {
	runner *Runner
	// suspects is the name of the internal table that holds a crashRecord for some keys of table.
	table, suspects string
	call            Func
	logger          *slog.Logger
	journal         *callJournal
	// queueLimit is MaxQueuedKeys, except in tests.
	queueLimit int
	createdAt  time.Time
	// ready signals that queue has a task, and drained that it has room.
	ready   chan struct{}
	drained wakeup.Set
	// suspended is set while a crash of this node would lose data.
	suspended atomic.Bool

	mu sync.Mutex
	// tasks has the keys that are queued, running, waiting for a timer, or parked.
	tasks  map[string]*keyTask
	queue  fairQueue
	parked int
	// overflows has the keys that the queue had no room for, and refills the tasks that fetch them.
	overflows map[overflowID]*overflow
	refills   map[*keyTask]*overflow
}

// primaryTerm is an uninterrupted period in which this node is the primary of a partition and has its lease.
type primaryTerm struct {
	// ctx has the fence. It ends with the cause ErrFenced.
	ctx   context.Context
	shard router.Shard
	epoch uint64
	// tasks is the subset of reconciler.tasks that belongs to the term. reconciler.mu guards it.
	tasks map[*keyTask]struct{}
}

// run calls the function for the queued keys until ctx is done.
func (r *reconciler) run(ctx context.Context) error {
	if err := r.openJournal(); err != nil {
		return fmt.Errorf("open the journal of the Reconcile calls of table %q: %w", r.table, err)
	}
	defer r.journal.close()
	r.runner.router.Tasks().Go(func() { r.followTopology(ctx) })
	r.runner.router.Tasks().Go(func() { r.reportSuspects(ctx) })
	r.runner.router.Tasks().Go(func() { r.monitorPool(ctx) })

	// The calls are not tasks of the router, because a function that ignores its context would block Stop.
	var calls sync.WaitGroup
	slots := make(chan struct{}, MaxCalls)
	for range MaxCalls {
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

	stopping, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	for range MaxCalls {
		if !wakeup.Wait(stopping, slots) {
			r.logger.Warn("a Reconcile function ignores the cancellation of its context")
			break
		}
	}
	return nil
}

// followTopology runs lead for each partition whose primary is this node.
func (r *reconciler) followTopology(ctx context.Context) {
	node := r.runner.host
	leading := make(map[router.Shard]context.CancelFunc)
	for version := uint64(0); node.WaitVersion(ctx, version+1) == nil; {
		t := node.Topology()
		version = t.Version
		r.suspended.Store(r.runner.options.Volatile && r.hasOnlyReplica(t))
		for target, cancel := range leading {
			if target.Count != len(t.Partitions) || t.Partitions[target.Partition].Primary != node.ID() {
				cancel()
				delete(leading, target)
			}
		}
		for _, p := range t.Partitions {
			target := router.Shard{Partition: p.Index, Count: len(t.Partitions)}
			if p.Primary == node.ID() && leading[target] == nil {
				leadCtx, cancel := context.WithCancel(ctx)
				leading[target] = cancel
				r.runner.router.Tasks().Go(func() { r.lead(leadCtx, p, target) })
			}
		}
	}
}

// hasOnlyReplica reports whether a partition should have several in-sync replicas, and has only this node's.
func (r *reconciler) hasOnlyReplica(t *topology.Topology) bool {
	return slices.ContainsFunc(t.Partitions, func(p *topology.Partition) bool {
		return p.Primary == r.runner.host.ID() && t.MinInSyncReplicas(p) > 1 &&
			len(router.RoutesOf(t).InSync(p.Index)) < 2
	})
}

// lead runs the primary terms of a partition until ctx is done or the partition is split.
func (r *reconciler) lead(ctx context.Context, p *topology.Partition, target router.Shard) {
	for {
		token, owned, err := r.runner.host.Acquire(ctx, p)
		if err != nil {
			return
		}
		fence := protocol.Fence{Partition: p.Index, Epoch: token.Epoch}
		clusterID := r.runner.host.Topology().ClusterID
		fenced, cancel := context.WithCancelCause(router.WithFence(context.WithoutCancel(ctx), clusterID, fence))
		term := &primaryTerm{ctx: fenced, shard: target, epoch: token.Epoch, tasks: make(map[*keyTask]struct{})}
		var followers sync.WaitGroup
		followers.Go(func() { r.follow(term, r.table) })
		followers.Go(func() { r.follow(term, r.suspects) })
		<-owned.Done()
		cancel(tableerr.ErrFenced)
		followers.Wait()
		r.dropTasks(term)
	}
}

// send sends a request to the term's partition. It fails unless the response is from the term's epoch.
func (r *reconciler) send(term *primaryTerm, request *protocol.Request) (protocol.Response, error) {
	ctx, cancel := context.WithTimeout(term.ctx, PollTimeout)
	defer cancel()
	var response protocol.Response
	err := r.runner.router.SendToShard(ctx, term.shard, request, &response)
	if err := cmp.Or(err, tableerr.FromResponse(&response)); err != nil {
		return response, err
	}
	if response.Epoch != term.epoch {
		return response, tableerr.ErrFenced
	}
	return response, nil
}
