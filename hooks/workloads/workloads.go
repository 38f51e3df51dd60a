// Package workloads holds the routes and jobs that the application declares. It is not public API.
// It runs the application's functions on the primaries of partitions, and restarts those that fail.
// Package ownership decides when a run may begin and when it must end.
//
// Suppose that node-1 is the primary of 6 partitions. A job has 6 runs there, each on its own goroutine. If the
// function of partition-3 returns an error, that run calls it again within 100 ms, and doubles the delay after each
// further error, up to 30 s. If the function returns nil, it is not called again while node-1 keeps the partition. When
// the partition moves to node-2, the run's context ends, and node-2 starts a new run with a higher epoch.
//
// A singleton has one run in the whole cluster, on the primary of its home partition, which package fsm chooses.
package workloads

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/failures"
	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/http/route"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// Set holds the routes and jobs that the application has declared. It is safe for concurrent use.
type Set struct {
	Config    *config.Config
	Ownership *ownership.Manager
	Logger    *slog.Logger
	Go        func(func()) // starts a goroutine that Stop does not wait for
	Router    *route.Router
	Forwards  failures.Forwards // the results of the requests that Router forwards

	mu       sync.Mutex
	declared []topology.Workload // only grows
	relayed  []topology.Workload // the routes without a handler, which the node's record must not list
	jobs     []*job
}

// List returns the value of Node.Workloads for this node. The caller must not modify it.
func (w *Set) List() []topology.Workload {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clip(w.declared)
}

// allJobs returns the declared jobs. The caller must not modify the result.
func (w *Set) allJobs() []*job {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.jobs
}

// AreListedIn reports whether a record has all declared workloads. The record may be nil.
func (w *Set) AreListedIn(record *topology.Node) bool {
	return record != nil && slices.Equal(record.Workloads, w.List())
}

// StopErr returns an error for each job that has failed since ownership.Manager.CancelJobs, or is still running. A
// stopping node calls it before it gives up its lease, because a job that runs then may overlap with its successor.
func (w *Set) StopErr() (err error) {
	for _, job := range w.allJobs() {
		if job.running.Load() > 0 {
			err = errors.Join(err,
				fmt.Errorf("%v did not return in time: return from a job when its context is canceled", job.workload))
		}
		job.locked(func() { err = errors.Join(err, job.stopErr) })
	}
	return err
}

// declare validates a workload, calls install with w.mu held, and makes the node update its record.
// The record lists the workload only if runsHere is true.
func (w *Set) declare(workload topology.Workload, runsHere bool, install func()) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if slices.Contains(w.declared, workload) || slices.Contains(w.relayed, workload) {
		return fmt.Errorf("%w: %v is already declared: use another name", topology.ErrConflict, workload)
	}
	declared := append(slices.Clone(w.declared), workload)
	// The other fields are valid, so only the workloads can fail the check that the leader will apply.
	record := topology.Node{ID: w.Config.NodeID, UUID: w.Config.NodeID, Incarnation: 1, Workloads: declared}
	if err := record.Validate(); err != nil {
		return fmt.Errorf("%w: %w", topology.ErrInvalid, err)
	}
	install()
	if runsHere {
		w.declared = declared
	} else {
		w.relayed = append(w.relayed, workload)
	}
	w.Ownership.NotifySubscribers()
	return nil
}

// AddRoute declares a route. ClusterKit.Route documents the details.
func (w *Set) AddRoute(
	name string, keyOf func(*http.Request) string, handler http.Handler, options route.Options,
) (routed http.Handler, err error) {
	if handler == nil && !w.Config.ForwardOnly {
		return nil, fmt.Errorf("%w: route %q has a nil handler: pass one, or set Options.ForwardOnly",
			topology.ErrInvalid, name)
	}
	err = w.declare(topology.Workload{Kind: topology.WorkloadRoute, Name: name}, handler != nil, func() {
		routed = w.Router.Add(name, keyOf, handler, options)
	})
	return routed, err
}

// AddJob declares a job or a singleton. ClusterKit.RunOnPrimary documents the details.
func (w *Set) AddJob(workload topology.Workload, f JobFunc, grace time.Duration) error {
	added := &job{
		workload: workload, function: f, grace: grace,
		nodeID: w.Config.NodeID, ownership: w.Ownership, logger: w.Logger, goDetached: w.Go,
		runs: make(map[int]*ownership.Hold), calls: make(map[int]*failures.Run),
	}
	return w.declare(workload, true, func() { w.jobs = append(w.jobs, added) })
}

// Stats returns the counters of this node's routes and jobs.
func (w *Set) Stats() []ckhttp.WorkloadStats {
	var stats []ckhttp.WorkloadStats
	for _, r := range w.Router.Routes() {
		stats = append(stats, ckhttp.WorkloadStats{Workload: r.Workload(), Requests: r.Counts()})
	}
	for _, job := range w.allJobs() {
		stats = append(stats, ckhttp.WorkloadStats{
			Workload: job.workload, Running: int(job.running.Load()), Failures: job.failures.Load(),
		})
	}
	return stats
}

// RunJobs starts the jobs wherever this node becomes the primary, until ctx is done.
func (w *Set) RunJobs(ctx context.Context) error {
	changed, unsubscribe := w.Ownership.Subscribe()
	defer unsubscribe()
	returned := make(chan struct{}, 1)
	for {
		for _, job := range w.allJobs() {
			job.startRuns(ctx, returned)
		}
		select {
		case <-changed:
		case <-returned:
		case <-ctx.Done():
			return nil
		}
	}
}

// JobProblems describes the jobs that keep failing.
func (w *Set) JobProblems() (problems []topology.ServiceProblem) {
	for _, job := range w.allJobs() {
		if problem, isFailing := job.Problem(); isFailing {
			problems = append(problems, problem)
		}
	}
	return problems
}
