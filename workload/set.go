package workload

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/hooks/failures"
	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/workload/internal/call"
	"github.com/skshohagmiah/clusterkit/workload/internal/hold"
	"github.com/skshohagmiah/clusterkit/workload/internal/route"
	"github.com/skshohagmiah/clusterkit/workload/internal/state"
)

// set has the routes, functions, states and jobs of one node, and implements attach.Workloads. It is safe for
// concurrent use.
//
// Package route serves and forwards the requests, package call the items of functions, and jobs.go runs the jobs. All
// take a hold on their partition, so package hold decides when that work may begin and when it must end.
type set struct {
	attach.Handover // holds

	node      attach.Node
	host      attach.WorkloadHost
	holds     *hold.Set
	router    *route.Router
	forwards  route.Forwards // the results of the requests that router forwards
	inTransit state.Transit

	mu       sync.Mutex
	declared []topology.Workload // only grows
	relayed  []topology.Workload // the routes without a handler, which the node's record must not list
	jobs     []*job
	states   []stateStore
	calls    *call.Service // nil until the first function or query
}

// stateStore is a state.Store of any type.
type stateStore interface {
	Workload() topology.Workload
	Counts() (running int, failed uint64)
	Problem() (topology.ServiceProblem, bool)
	ReadyObstacle() string
	SplitObstacle() string
}

// setOf returns the set of a node. The first call attaches it.
func setOf(kit *clusterkit.ClusterKit) *set {
	node := attach.Of(kit)
	return node.AttachWorkloads(func(host attach.WorkloadHost) attach.Workloads { return newSet(node, host) }).(*set)
}

func newSet(node attach.Node, host attach.WorkloadHost) *set {
	holds := hold.NewSet(host.NodeID, host.Ownership, host.Logger)
	s := &set{Handover: holds, node: node, host: host, holds: holds}
	s.router = route.NewRouter(route.Config{WorkloadHost: host, Holds: holds, Forwards: &s.forwards})
	node.AddMetrics(s.collect)
	return s
}

func (s *set) addRoute(
	name string, keyOf func(*http.Request) string, handler http.Handler, options attach.Options,
) (routed http.Handler, err error) {
	if handler == nil && !s.host.ForwardOnly {
		return nil, fmt.Errorf("%w: route %q has a nil handler: pass one, or set Options.ForwardOnly",
			topology.ErrInvalid, name)
	}
	err = s.declare(topology.Workload{Kind: topology.WorkloadRoute, Name: name}, handler != nil, func() {
		routed = s.router.Add(name, keyOf, handler, options)
	})
	return routed, err
}

// addFunction declares a function or a query.
func (s *set) addFunction(d call.Declaration) (f *call.Function, err error) {
	if d.NewRun == nil && !s.host.ForwardOnly {
		return nil, fmt.Errorf("%w: the function of %q is nil: pass one, or set Options.ForwardOnly",
			topology.ErrInvalid, d.Name)
	}
	s.mu.Lock()
	if s.calls == nil {
		s.calls, err = call.NewService(s.node, s.host, s.holds)
	}
	s.mu.Unlock()
	if err != nil {
		return nil, err
	}
	err = s.declare(topology.Workload{Kind: topology.WorkloadRoute, Name: d.Name}, d.NewRun != nil, func() {
		f = s.calls.Add(d)
	})
	return f, err
}

func (s *set) stateConfig() state.Config {
	return state.Config{WorkloadHost: s.host, Node: s.node, Holds: s.holds, InTransit: &s.inTransit}
}

func (s *set) addState(store stateStore) error {
	return s.declare(store.Workload(), true, func() { s.states = append(s.states, store) })
}

// addJob declares a job or a singleton.
func (s *set) addJob(workload topology.Workload, f jobFunc, grace time.Duration) error {
	added := &job{
		workload: workload, function: f, grace: grace, host: &s.host, holds: s.holds,
		runs: make(map[int]*hold.Hold), calls: make(map[int]*failures.Run),
	}
	return s.declare(workload, true, func() { s.jobs = append(s.jobs, added) })
}

// declare validates a workload, calls install with s.mu held, and makes the node update its record.
// The record lists the workload only if runsHere is true.
func (s *set) declare(workload topology.Workload, runsHere bool, install func()) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if slices.Contains(s.declared, workload) || slices.Contains(s.relayed, workload) {
		return fmt.Errorf("%w: %v is already declared: use another name", topology.ErrConflict, workload)
	}
	declared := append(slices.Clone(s.declared), workload)
	// The other fields are valid, so only the workloads can fail the check that the leader will apply.
	record := topology.Node{ID: s.host.NodeID, UUID: s.host.NodeID, Incarnation: 1, Workloads: declared}
	if err := record.Validate(); err != nil {
		return fmt.Errorf("%w: %w", topology.ErrInvalid, err)
	}
	install()
	if runsHere {
		s.declared = declared
	} else {
		s.relayed = append(s.relayed, workload)
	}
	s.host.Ownership.NotifySubscribers()
	return nil
}

// List implements attach.Workloads.
func (s *set) List() []topology.Workload {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clip(s.declared)
}

// allJobs returns the declared jobs. The caller must not modify the result.
func (s *set) allJobs() []*job {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.jobs
}

// allStates returns the declared states. The caller must not modify the result.
func (s *set) allStates() []stateStore {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.states
}

// callService returns nil if the program has no function or query.
func (s *set) callService() *call.Service {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.calls
}

// Run implements attach.Workloads.
func (s *set) Run(ctx context.Context, forwarded net.Listener) error {
	var loops sync.WaitGroup
	defer loops.Wait()
	loops.Go(func() { s.router.Serve(forwarded) })
	loops.Go(func() { s.holds.CancelLost(ctx) })
	s.runJobs(ctx)
	return nil
}

// runJobs starts the jobs wherever this node becomes the primary, until ctx is done.
func (s *set) runJobs(ctx context.Context) {
	changed, unsubscribe := s.host.Ownership.Subscribe()
	defer unsubscribe()
	returned := make(chan struct{}, 1)
	for {
		for _, job := range s.allJobs() {
			job.startRuns(ctx, returned)
		}
		select {
		case <-changed:
		case <-returned:
		case <-ctx.Done():
			return
		}
	}
}

// Stats implements attach.Workloads.
func (s *set) Stats() []ckhttp.WorkloadStats {
	var stats []ckhttp.WorkloadStats
	for _, r := range s.router.Routes() {
		stats = append(stats, ckhttp.WorkloadStats{Workload: r.Workload(), Requests: r.Counts()})
	}
	for _, job := range s.allJobs() {
		stats = append(stats, ckhttp.WorkloadStats{
			Workload: job.workload, Running: int(job.running.Load()), Failures: job.failures.Load(),
		})
	}
	if calls := s.callService(); calls != nil {
		for _, f := range calls.Functions() {
			stats = append(stats, ckhttp.WorkloadStats{Workload: f.Workload(), Requests: f.Counts()})
		}
	}
	for _, store := range s.allStates() {
		running, failed := store.Counts()
		stats = append(stats, ckhttp.WorkloadStats{Workload: store.Workload(), Running: running, Failures: failed})
	}
	return stats
}

// Problems implements attach.Workloads.
func (s *set) Problems(t *topology.Topology, disconnected []string) (jobs, forwards []topology.ServiceProblem) {
	for _, job := range s.allJobs() {
		if problem, isFailing := job.problem(); isFailing {
			jobs = append(jobs, problem)
		}
	}
	for _, store := range s.allStates() {
		if problem, isFailing := store.Problem(); isFailing {
			jobs = append(jobs, problem)
		}
	}
	isExplained := func(path route.Path) bool {
		hasEnded := !t.Active(path.Peer) || t.Node(path.Peer).Incarnation != path.Incarnation
		return hasEnded || slices.Contains(disconnected, path.Peer)
	}
	return jobs, s.forwards.Problems(time.Now(), s.host.NodeID, isExplained)
}

// ReadyObstacle implements attach.Workloads.
func (s *set) ReadyObstacle() string { return s.firstObstacle(stateStore.ReadyObstacle) }

// SplitObstacle implements attach.Workloads.
func (s *set) SplitObstacle() string { return s.firstObstacle(stateStore.SplitObstacle) }

func (s *set) firstObstacle(obstacleOf func(stateStore) string) string {
	for _, store := range s.allStates() {
		if obstacle := obstacleOf(store); obstacle != "" {
			return obstacle
		}
	}
	return ""
}

// beginStop lets the routes and functions forward without a lease.
func (s *set) beginStop() {
	s.router.BeginStop()
	if calls := s.callService(); calls != nil {
		calls.BeginStop()
	}
}

// BeforeLeaseRelease implements attach.Workloads.
func (s *set) BeforeLeaseRelease() (err error) {
	s.beginStop()
	for _, job := range s.allJobs() {
		if job.running.Load() > 0 {
			err = errors.Join(err,
				fmt.Errorf("%v did not return in time: return from a job when its context is canceled", job.workload))
		}
		job.locked(func() { err = errors.Join(err, job.stopErr) })
	}
	return err
}

// CloseRoutes implements attach.Workloads.
func (s *set) CloseRoutes(awaitPeers func()) (flush func(context.Context)) {
	calls := s.callService()
	if len(s.router.Routes()) == 0 && calls == nil {
		return func(context.Context) {}
	}
	s.beginStop()
	awaitPeers()
	s.router.RefuseClients()
	if calls == nil {
		return s.router.Shutdown
	}
	calls.RefuseCalls()
	return func(ctx context.Context) {
		s.router.Shutdown(ctx)
		calls.Flush()
	}
}
