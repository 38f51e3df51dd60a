package workload

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/failures"
	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/workload/internal/hold"
)

// jobBackoffMin and jobBackoffMax bound the delay before a failed job restarts.
// A call that lasts longer than jobBackoffMax resets the delay.
const (
	jobBackoffMin = 100 * time.Millisecond
	jobBackoffMax = 30 * time.Second
)

// jobFunc is the application's function of a job.
type jobFunc = func(context.Context, ownership.Token) error

// job runs one function on this node. Its methods are safe for concurrent use.
//
// Suppose that node-1 is the primary of 6 partitions. A job has 6 runs there, each on its own goroutine. If the
// function of partition-3 returns an error, that run calls it again within 100 ms, and doubles the delay after each
// further error, up to 30 s. If the function returns nil, it is not called again while node-1 keeps the partition. When
// the partition moves to node-2, the run's context ends, and node-2 starts a new run with a higher epoch.
//
// A singleton has one run in the whole cluster, on the primary of its home partition, which package fsm chooses.
type job struct {
	workload topology.Workload // of the kind WorkloadJob or WorkloadSingleton
	function jobFunc
	// grace is how long a planned move waits for function after it has canceled its context, or 0 for the default.
	grace time.Duration
	host  *attach.WorkloadHost
	holds *hold.Set

	running  atomic.Int64  // the calls of function that have not returned
	failures atomic.Uint64 // the calls that have failed or panicked

	mu sync.Mutex
	// runs has the hold of each run that has not returned, by the partition in which it began.
	// Invariant: no two of them cover the same key, and a singleton has at most one.
	runs map[int]*hold.Hold
	// calls has the history of each run that is calling the function or waiting to retry, by the same key.
	calls map[int]*failures.Run
	// stopErr is the latest error of a call that has failed after a stopping node had canceled its remaining jobs.
	stopErr error
}

// problem describes the partitions in which the job keeps failing. It returns false if there are none.
func (j *job) problem() (topology.ServiceProblem, bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return failures.JobProblem(time.Now(), j.host.NodeID, j.workload, j.calls)
}

// startRuns starts the job in each partition that this node owns and that has no run. It does not block.
// Call it after each change of the topology or the lease, and after each signal on returned, which must have
// capacity 1. The contexts of the runs derive from ctx.
func (j *job) startRuns(ctx context.Context, returned chan<- struct{}) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.workload.Kind == topology.WorkloadSingleton {
		if len(j.runs) == 0 {
			j.startLocked(j.holds.BeginJob(ctx, j.workload, 0, j.grace), returned)
		}
		return
	}
	earlier := slices.Collect(maps.Values(j.runs))
	for _, p := range j.host.Ownership.Topology().Partitions {
		if p.Primary != j.host.NodeID || j.runs[p.Index] != nil {
			continue
		}
		// After a split, the run of the parent partition may still work on the keys of this one.
		if !slices.ContainsFunc(earlier, func(h *hold.Hold) bool { return h.Uses(p.Index) }) {
			j.startLocked(j.holds.BeginJob(ctx, j.workload, p.Index, j.grace), returned)
		}
	}
}

// startLocked starts a run, unless held is nil. The caller holds j.mu.
func (j *job) startLocked(held *hold.Hold, returned chan<- struct{}) {
	if held == nil {
		return
	}
	j.runs[held.Token.Partition] = held
	j.host.Go(func() {
		j.callUntilDone(held.Context(), held.Token)
		<-held.Context().Done() // A job that has succeeded does not restart during the same ownership.
		held.End()
		j.mu.Lock()
		delete(j.runs, held.Token.Partition)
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
		if j.holds.HasCanceledJobs() {
			j.locked(func() { j.stopErr = fmt.Errorf("%v failed in %s: %w", j.workload, token.PartitionID, err) })
		}
		errorText := fmt.Sprint(err) // Unlike err.Error, this contains a panic.
		j.locked(func() { run.Fail(time.Now(), errorText) })
		j.host.Logger.Warn("job failed", string(j.workload.Kind), j.workload.Name,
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
