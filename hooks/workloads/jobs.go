package workloads

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/failures"
	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// jobBackoffMin and jobBackoffMax bound the delay before a failed job restarts.
// A call that lasts longer than jobBackoffMax resets the delay.
const (
	jobBackoffMin = 100 * time.Millisecond
	jobBackoffMax = 30 * time.Second
)

// JobFunc is the application's function of a job.
type JobFunc = func(context.Context, ownership.Token) error

// job runs one function on this node. Its methods are safe for concurrent use.
type job struct {
	workload topology.Workload // of the kind WorkloadJob or WorkloadSingleton
	function JobFunc
	// grace is how long a planned move waits for function after it has canceled its context, or 0 for the default.
	grace      time.Duration
	nodeID     string
	ownership  *ownership.Manager
	logger     *slog.Logger
	goDetached func(func())

	running  atomic.Int64  // the calls of function that have not returned
	failures atomic.Uint64 // the calls that have failed or panicked

	mu sync.Mutex
	// runs has the hold of each run that has not returned, by the partition in which it began.
	// Invariant: no two of them cover the same key, and a singleton has at most one.
	runs map[int]*ownership.Hold
	// calls has the history of each run that is calling the function or waiting to retry, by the same key.
	calls map[int]*failures.Run
	// stopErr is the latest error of a call that has failed after a stopping node had canceled its remaining jobs.
	stopErr error
}

// Problem describes the partitions in which the job keeps failing. It returns false if there are none.
func (j *job) Problem() (topology.ServiceProblem, bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return failures.JobProblem(time.Now(), j.nodeID, j.workload, j.calls)
}

// startRuns starts the job in each partition that this node owns and that has no run. It does not block.
// Call it after each change of the topology or the lease, and after each signal on returned, which must have
// capacity 1. The contexts of the runs derive from ctx.
func (j *job) startRuns(ctx context.Context, returned chan<- struct{}) {
	j.mu.Lock()
	defer j.mu.Unlock()
	manager, workload := j.ownership, j.workload
	if workload.Kind == topology.WorkloadSingleton {
		if len(j.runs) == 0 {
			j.startLocked(manager.HoldSingleton(ctx, workload, j.grace), returned)
		}
		return
	}
	earlier := slices.Collect(maps.Values(j.runs))
	for _, p := range manager.Topology().Partitions {
		if p.Primary != j.nodeID || j.runs[p.Index] != nil {
			continue
		}
		// After a split, the run of the parent partition may still work on the keys of this one.
		if !slices.ContainsFunc(earlier, func(h *ownership.Hold) bool { return h.Covers(p.Index) }) {
			j.startLocked(manager.HoldPartition(ctx, workload, p.Index, j.grace), returned)
		}
	}
}

// startLocked starts a run, unless hold is nil. The caller holds j.mu.
func (j *job) startLocked(hold *ownership.Hold, returned chan<- struct{}) {
	if hold == nil {
		return
	}
	j.runs[hold.Token.Partition] = hold
	j.goDetached(func() { // The node does not wait for it, because the function may hang.
		j.callUntilDone(hold.Context(), hold.Token)
		<-hold.Context().Done() // A job that has succeeded does not restart during the same ownership.
		hold.End()
		j.mu.Lock()
		delete(j.runs, hold.Token.Partition)
		j.mu.Unlock()
		wakeup.Signal(returned)
	})
}

// callUntilDone calls the function until it succeeds or ctx is canceled.
func (j *job) callUntilDone(ctx context.Context, token ownership.Token) {
	run := new(failures.Run)
	j.locked(func() { j.calls[token.Partition] = run })
	defer j.locked(func() { delete(j.calls, token.Partition) })
	for attempt := 1; ctx.Err() == nil; attempt++ {
		started := time.Now()
		j.locked(func() { run.Begin(started) })
		err := j.call(ctx, token)
		if err == nil {
			return
		}
		if time.Since(started) > jobBackoffMax {
			attempt = 1
		}
		j.failures.Add(1)
		if j.ownership.HasCanceledJobs() {
			j.locked(func() { j.stopErr = fmt.Errorf("%v failed in %s: %w", j.workload, token.PartitionID, err) })
		}
		errorText := fmt.Sprint(err) // Unlike err.Error, this contains a panic.
		j.locked(func() { run.Fail(time.Now(), errorText) })
		j.logger.Warn("job failed", string(j.workload.Kind), j.workload.Name,
			"partition", token.PartitionID, "attempt", attempt, "error", guard.WithStack(err))
		wakeup.Sleep(ctx, wakeup.Backoff(attempt, jobBackoffMin, jobBackoffMax))
	}
}

var joinType = reflect.TypeOf(errors.Join(context.Canceled, context.Canceled))

// isCancellation reports whether err says only that ctx is done. With errors.Join, it may also report a failed save.
func isCancellation(ctx context.Context, err error) bool {
	// The parts of other errors, such as those of fmt.Errorf, describe one event.
	if joined, ok := err.(interface{ Unwrap() []error }); ok && reflect.TypeOf(err) == joinType {
		return !slices.ContainsFunc(joined.Unwrap(), func(part error) bool { return !isCancellation(ctx, part) })
	}
	return ctx.Err() != nil && (errors.Is(err, ctx.Err()) || errors.Is(err, context.Cause(ctx)))
}

// locked calls f with j.mu held.
func (j *job) locked(f func()) {
	j.mu.Lock()
	defer j.mu.Unlock()
	f()
}

// call calls the function once. It cancels the call's context afterwards, which stops the goroutines of a failed call.
// A call that returns its cancellation has not failed.
func (j *job) call(ctx context.Context, token ownership.Token) error {
	j.running.Add(1)
	defer j.running.Add(-1)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return guard.Isolate(func() error {
		if err := guard.Call(func() error { return j.function(ctx, token) }); !isCancellation(ctx, err) {
			return err
		}
		return nil
	})
}
