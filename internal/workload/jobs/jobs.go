// Package jobs runs the application's functions on the primaries of partitions, and restarts those that fail.
// Package ownership decides when a run may begin and when it must end.
//
// Suppose that node-1 is the primary of 6 partitions. A job has 6 runs there, each on its own goroutine. If the
// function of partition-3 returns an error, that run calls it again within 100 ms, and doubles the delay after each
// further error, up to 30 s. If the function returns nil, it is not called again while node-1 keeps the partition. When
// the partition moves to node-2, the run's context ends, and node-2 starts a new run with a higher epoch.
//
// A singleton has one run in the whole cluster, on the primary of its home partition, which package fsm chooses.
package jobs

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/ownership"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/internal/workload/failures"
	"github.com/skshohagmiah/clusterkit/topology"
)

// backoffMin and backoffMax bound the delay before a failed job restarts.
// A call that lasts longer than backoffMax resets the delay.
const (
	backoffMin = 100 * time.Millisecond
	backoffMax = 30 * time.Second
)

// Config describes a job. All fields are required.
type Config struct {
	// Workload has the kind WorkloadJob or WorkloadSingleton.
	Workload topology.Workload
	// Func is the application's function.
	Func func(context.Context, ownership.Token) error
	// Grace is how long a planned move waits for Func after it has canceled its context, or 0 for the default.
	Grace     time.Duration
	NodeID    string
	Ownership *ownership.Manager
	// Go runs a function in a goroutine that the node does not wait for, because Func may hang.
	Go     func(func())
	Logger *slog.Logger
}

// Job runs one function on this node. Its methods are safe for concurrent use.
type Job struct {
	config   Config
	running  atomic.Int64
	failures atomic.Uint64

	mu sync.Mutex
	// runs has the hold of each run that has not returned, by the partition in which it began.
	// Invariant: no two of them cover the same key, and a singleton has at most one.
	runs map[int]*ownership.Hold
	// calls has the history of each run that is calling the function or waiting to retry, by the same key.
	calls map[int]*failures.Run
}

// New returns a job without runs.
func New(c Config) *Job {
	return &Job{config: c, runs: make(map[int]*ownership.Hold), calls: make(map[int]*failures.Run)}
}

// Workload returns the job's kind and name.
func (j *Job) Workload() topology.Workload { return j.config.Workload }

// Running returns the number of calls of the function that have not returned.
func (j *Job) Running() int { return int(j.running.Load()) }

// Failures returns the number of calls that have failed or panicked.
func (j *Job) Failures() uint64 { return j.failures.Load() }

// Problem describes the partitions in which the job keeps failing. It returns false if there are none.
func (j *Job) Problem() (topology.ServiceProblem, bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return failures.JobProblem(time.Now(), j.config.NodeID, j.config.Workload, j.calls)
}

// StartRuns starts the job in each partition that this node owns and that has no run. It does not block.
// Call it after each change of the topology or the lease, and after each signal on returned, which must have
// capacity 1. The contexts of the runs derive from ctx.
func (j *Job) StartRuns(ctx context.Context, returned chan<- struct{}) {
	j.mu.Lock()
	defer j.mu.Unlock()
	manager, workload := j.config.Ownership, j.config.Workload
	if workload.Kind == topology.WorkloadSingleton {
		if len(j.runs) == 0 {
			j.startLocked(manager.HoldSingleton(ctx, workload, j.config.Grace), returned)
		}
		return
	}
	earlier := slices.Collect(maps.Values(j.runs))
	for _, p := range manager.Topology().Partitions {
		if p.Primary != j.config.NodeID || j.runs[p.Index] != nil {
			continue
		}
		// After a split, the run of the parent partition may still work on the keys of this one.
		if !slices.ContainsFunc(earlier, func(h *ownership.Hold) bool { return h.Covers(p.Index) }) {
			j.startLocked(manager.HoldPartition(ctx, workload, p.Index, j.config.Grace), returned)
		}
	}
}

// startLocked starts a run, unless hold is nil. The caller holds j.mu.
func (j *Job) startLocked(hold *ownership.Hold, returned chan<- struct{}) {
	if hold == nil {
		return
	}
	j.runs[hold.Token.Partition] = hold
	j.config.Go(func() {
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
func (j *Job) callUntilDone(ctx context.Context, token ownership.Token) {
	run := new(failures.Run)
	j.locked(func() { j.calls[token.Partition] = run })
	defer j.locked(func() { delete(j.calls, token.Partition) })
	for attempt := 1; ctx.Err() == nil; attempt++ {
		started := time.Now()
		j.locked(func() { run.Begin(started) })
		err := j.call(ctx, token)
		wasCanceled := ctx.Err() != nil && (errors.Is(err, ctx.Err()) || errors.Is(err, context.Cause(ctx)))
		if err == nil || wasCanceled {
			return
		}
		if time.Since(started) > backoffMax {
			attempt = 1
		}
		j.failures.Add(1)
		errorText := fmt.Sprint(err) // Unlike err.Error, this contains a panic.
		j.locked(func() { run.Fail(time.Now(), errorText) })
		j.config.Logger.Warn("job failed", string(j.config.Workload.Kind), j.config.Workload.Name,
			"partition", token.PartitionID, "attempt", attempt, "error", guard.WithStack(err))
		wakeup.Sleep(ctx, wakeup.Backoff(attempt, backoffMin, backoffMax))
	}
}

// locked calls f with j.mu held.
func (j *Job) locked(f func()) {
	j.mu.Lock()
	defer j.mu.Unlock()
	f()
}

// call calls the function once. It cancels the call's context afterwards, which stops the goroutines of a failed call.
func (j *Job) call(ctx context.Context, token ownership.Token) error {
	j.running.Add(1)
	defer j.running.Add(-1)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return guard.Isolate(func() error { return j.config.Func(ctx, token) })
}
