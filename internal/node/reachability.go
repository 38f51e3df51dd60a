package node

import (
	"context"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// connectLimit is how long dials to a node may fail or take before that node counts as disconnected. The cluster
	// usually marks a failed node as down sooner, so that it never counts.
	connectLimit = time.Second
	// probePause is the pause between two probes.
	probePause = connectLimit / 4
)

// reachability finds the active nodes to which this node cannot connect.
//
// Suppose that a firewall separates node-2 from node-3. Both renew their leases, so the topology shows no fault, but
// the calls that node-2 forwards to node-3 fail. Only node-2 knows that. It notes when it began to dial node-3, and
// reports that node a second later unless a dial has succeeded. It then keeps dialing, so that the report lasts as long
// as the fault, however rare the calls are.
//
// Its methods are safe for concurrent use.
type reachability struct {
	logger   *slog.Logger
	topology func() *topology.Topology
	// hasLease is false while the topology may be outdated, and may list nodes as active that have stopped.
	hasLease func() bool
	// connect opens a stream to the cluster port of a node.
	connect func(context.Context, peer.Kind, *topology.Node) (net.Conn, error)
	// failed has capacity 1. It signals that a dial has failed.
	failed chan struct{}

	mu sync.Mutex
	// dialingSince has, for each process, the start of the first dial after the last one that succeeded.
	dialingSince map[topology.Incarnation]time.Time
}

// dial calls connect, and records the result.
func (r *reachability) dial(ctx context.Context, kind peer.Kind, target *topology.Node) (net.Conn, error) {
	process := target.Process()
	r.mu.Lock()
	if _, isDialing := r.dialingSince[process]; !isDialing {
		r.dialingSince[process] = time.Now()
	}
	r.mu.Unlock()

	conn, err := r.connect(ctx, kind, target)
	if err != nil {
		wakeup.Signal(r.failed)
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.dialingSince, process)
	return conn, nil
}

// disconnected returns the sorted IDs of the active nodes to which no dial has succeeded for connectLimit.
func (r *reachability) disconnected(t *topology.Topology) []string {
	return r.dialingFor(t, connectLimit)
}

// dialingFor is like disconnected for any duration. It forgets the processes that are no longer active.
func (r *reachability) dialingFor(t *topology.Topology, d time.Duration) (ids []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for process, since := range r.dialingSince {
		n := t.NodeByUUID(process.UUID)
		if n == nil || n.State != topology.NodeActive || n.Process() != process {
			delete(r.dialingSince, process)
		} else if time.Since(since) >= d {
			ids = append(ids, n.ID)
		}
	}
	slices.Sort(ids)
	return ids
}

// run probes the nodes after each failed dial, until ctx is done. It logs the start and the end of each fault.
// A probe that fails causes the next one. One that succeeds shows that a caller has only canceled its dial.
func (r *reachability) run(ctx context.Context) error {
	var logged []string
	for wakeup.Wait(ctx, r.failed) {
		r.probe(ctx)
		if r.hasLease() {
			logged = r.logChanges(logged)
		}
		wakeup.Sleep(ctx, probePause)
	}
	return nil
}

// probe dials each active node again whose last dial has not succeeded.
func (r *reachability) probe(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, connectLimit)
	defer cancel()
	t := r.topology()
	var dials sync.WaitGroup
	for _, id := range r.dialingFor(t, 0) {
		dials.Go(func() {
			if conn, err := r.dial(ctx, peer.App, t.Node(id)); err == nil {
				_ = conn.Close()
			}
		})
	}
	dials.Wait()
}

// logChanges returns the disconnected nodes, and logs how they differ from those of the previous call.
func (r *reachability) logChanges(previous []string) []string {
	t := r.topology()
	current := r.disconnected(t)
	for _, id := range current {
		if !slices.Contains(previous, id) {
			r.logger.Warn("cannot connect to an active node, so calls to it fail: open its RaftAddr to this node",
				"node", id, "raft", t.Node(id).RaftAddr)
		}
	}
	for _, id := range previous {
		if t.Active(id) && !slices.Contains(current, id) {
			r.logger.Info("connected to a node again", "node", id)
		}
	}
	return current
}
