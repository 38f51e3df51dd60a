package node

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/failures"
	"github.com/skshohagmiah/clusterkit/hooks/inflight"
	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/http/route"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// routeProtocol is the only protocol on streams of the kind peer.Route.
const routeProtocol = "http"

// workloads holds the routes and jobs that the application has declared. It is safe for concurrent use.
type workloads struct {
	router     *route.Router
	requests   inflight.Requests // those of the routes, the mounted handler and the application's servers
	mount      mount
	forwards   failures.Forwards   // the results of the requests that router forwards
	unfinished atomic.Pointer[job] // set by recordRunningJobs

	mu       sync.Mutex
	declared []topology.Workload // only grows
	relayed  []topology.Workload // the routes without a handler, which the node's record must not list
	jobs     []*job
}

// list returns the value of Node.Workloads for this node. The caller must not modify it.
func (w *workloads) list() []topology.Workload {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clip(w.declared)
}

// allJobs returns the declared jobs. The caller must not modify the result.
func (w *workloads) allJobs() []*job {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.jobs
}

// areListedIn reports whether a record has all declared workloads. The record may be nil.
func (w *workloads) areListedIn(record *topology.Node) bool {
	return record != nil && slices.Equal(record.Workloads, w.list())
}

// recordRunningJobs notes a job that has not returned when the stopping node gives up its lease. That job may overlap
// with its successor, even if it returns before the node has stopped.
func (w *workloads) recordRunningJobs() {
	for _, job := range w.allJobs() {
		if job.running.Load() > 0 {
			w.unfinished.Store(job)
		}
	}
}

// unfinishedJobError returns an ErrShutdownIncomplete for the job that recordRunningJobs has found, or nil.
func (w *workloads) unfinishedJobError() error {
	job := w.unfinished.Load()
	if job == nil {
		return nil
	}
	return fmt.Errorf("%w: %v did not return in time: return from a job when its context is canceled",
		ErrShutdownIncomplete, job.workload)
}

// declare validates a workload, calls install with workloads.mu held, and makes the node update its record.
// The record lists the workload only if runsHere is true.
func (n *Node) declare(workload topology.Workload, runsHere bool, install func()) error {
	w := &n.workloads
	w.mu.Lock()
	defer w.mu.Unlock()
	if slices.Contains(w.declared, workload) || slices.Contains(w.relayed, workload) {
		return fmt.Errorf("%w: %v is already declared: use another name", topology.ErrConflict, workload)
	}
	declared := append(slices.Clone(w.declared), workload)
	// The other fields are valid, so only the workloads can fail the check that the leader will apply.
	record := topology.Node{ID: n.config.NodeID, UUID: n.config.NodeID, Incarnation: 1, Workloads: declared}
	if err := record.Validate(); err != nil {
		return fmt.Errorf("%w: %w", topology.ErrInvalid, err)
	}
	install()
	if runsHere {
		w.declared = declared
	} else {
		w.relayed = append(w.relayed, workload)
	}
	n.Ownership.NotifySubscribers()
	return nil
}

// AddRoute declares a route. ClusterKit.Route documents the details.
func (n *Node) AddRoute(
	name string, keyOf func(*http.Request) string, handler http.Handler, options route.Options,
) (routed http.Handler, err error) {
	if handler == nil && !n.config.ForwardOnly {
		return nil, fmt.Errorf("%w: route %q has a nil handler: pass one, or set Options.ForwardOnly",
			topology.ErrInvalid, name)
	}
	err = n.declare(topology.Workload{Kind: topology.WorkloadRoute, Name: name}, handler != nil, func() {
		routed = n.workloads.router.Add(name, keyOf, handler, options)
	})
	return routed, err
}

// AddJob declares a job or a singleton. ClusterKit.RunOnPrimary documents the details.
func (n *Node) AddJob(workload topology.Workload, f func(context.Context, Token) error, grace time.Duration) error {
	added := &job{
		workload: workload, function: f, grace: grace,
		nodeID: n.config.NodeID, ownership: &n.Ownership, logger: n.logger,
		runs: make(map[int]*ownership.Hold), calls: make(map[int]*failures.Run),
	}
	return n.declare(workload, true, func() { n.workloads.jobs = append(n.workloads.jobs, added) })
}

// WorkloadStats returns the counters of this node's routes and jobs.
func (n *Node) WorkloadStats() []ckhttp.WorkloadStats {
	var stats []ckhttp.WorkloadStats
	for _, r := range n.workloads.router.Routes() {
		stats = append(stats, ckhttp.WorkloadStats{Workload: r.Workload(), Requests: r.Counts()})
	}
	for _, job := range n.workloads.allJobs() {
		stats = append(stats, ckhttp.WorkloadStats{
			Workload: job.workload, Running: int(job.running.Load()), Failures: job.failures.Load(),
		})
	}
	return stats
}

// newRouter connects the routes to the ownership and the cluster port.
func (n *Node) newRouter() *route.Router {
	return route.NewRouter(n.ctx, route.Config{
		NodeID: n.config.NodeID, Ownership: &n.Ownership, Requests: &n.workloads.requests,
		Policy: n.ports.HTTPAccess().Policy,
		Dial: func(ctx context.Context, nodeID string) (net.Conn, error) {
			return n.Connections.pool.Dial(ctx, nodeID, routeProtocol)
		},
		MaxConns: peer.DefaultRoutes(), TracerProvider: n.config.TracerProvider,
		Forwards: &n.workloads.forwards, Go: goDetached, Logger: n.logger,
	})
}

// runWorkloads waits for the first declaration, and then runs the routes and jobs until the node terminates.
func (n *Node) runWorkloads(ctx context.Context, m *member) error {
	if err := n.Ownership.WaitUntil(ctx, func() (bool, error) { return len(n.workloads.list()) > 0, nil }); err != nil {
		return err
	}
	var forwarded streams.Mux
	listener, _ := forwarded.Listen(routeProtocol) // A new Mux has no other listener.
	n.startTask("route streams", func(ctx context.Context) error {
		return forwarded.Run(ctx, m.port.Streams(peer.Route), m.record.ID, m.authenticateStream)
	})
	n.tasks.Go(func() { n.workloads.router.Serve(n.Connections.callers.Supervise(listener)) })
	n.tasks.Go(n.Ownership.CancelLostHolds)
	n.startTask("release", m.releaseMovingPartitions)

	changed, unsubscribe := n.Ownership.Subscribe()
	defer unsubscribe()
	returned := make(chan struct{}, 1)
	for {
		for _, job := range n.workloads.allJobs() {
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

// move identifies a move of a partition.
type move struct {
	partition int
	session   uint64
}

// releaseMovingPartitions calls releasePartition for each move that waits for this node's routes and jobs.
// It cancels that call when the move advances or is aborted.
func (m *member) releaseMovingPartitions(ctx context.Context) error {
	var releases sync.WaitGroup
	defer releases.Wait()
	running := make(map[move]context.CancelFunc)
	return m.ownership.WaitUntil(ctx, func() (bool, error) {
		t := m.topology()
		for started, cancel := range running {
			if p := t.Partitions[started.partition]; !m.mustRelease(p) || p.Move.Session != started.session {
				cancel()
				delete(running, started)
			}
		}
		for _, p := range t.Partitions {
			if !m.mustRelease(p) || running[move{p.Index, p.Move.Session}] != nil {
				continue
			}
			releaseCtx, cancel := context.WithCancel(ctx) //#nosec G118 -- the loop above calls cancel
			running[move{p.Index, p.Move.Session}] = cancel
			releases.Go(func() { m.releasePartition(releaseCtx, p) })
		}
		return false, nil
	})
}

// mustRelease reports whether a move of p waits for the routes and jobs of this process.
func (m *member) mustRelease(p *topology.Partition) bool {
	return p.Move.IsReleasing() && p.Primary == m.record.ID && p.PrimaryIncarnation == m.record.Incarnation
}

// releasePartition ends the jobs and requests of p, and then acknowledges that until ctx is canceled.
func (m *member) releasePartition(ctx context.Context, p *topology.Partition) {
	m.ownership.Release(ctx, p, m.stop.moveLimits)
	for ctx.Err() == nil {
		// The committed acknowledgement cancels ctx. Every other outcome leads to another attempt.
		m.revokeAcks.post(fsm.Ack{
			Partition: p.Index, Node: m.record.ID, Incarnation: m.record.Incarnation,
			Session: p.Move.Session, Step: fsm.AckReleased,
		})
		wakeup.Sleep(ctx, membershipRetryInterval)
	}
}
