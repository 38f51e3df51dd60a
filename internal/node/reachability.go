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

// connectLimit is how long dials to a node may fail or take before that node counts as disconnected. It is also the
// pause between two probes. The cluster usually marks a failed node as down sooner, so that it never counts.
const connectLimit = time.Second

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
	if err == nil {
		r.mu.Lock()
		delete(r.dialingSince, process)
		r.mu.Unlock()
	}
	return conn, err
}

// disconnected returns the sorted IDs of the active nodes to which no dial has succeeded for connectLimit.
// It forgets the processes that are no longer active.
func (r *reachability) disconnected(t *topology.Topology) (ids []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for process, since := range r.dialingSince {
		n := t.NodeByUUID(process.UUID)
		if n == nil || n.State != topology.NodeActive || n.Process() != process {
			delete(r.dialingSince, process)
		} else if time.Since(since) >= connectLimit {
			ids = append(ids, n.ID)
		}
	}
	slices.Sort(ids)
	return ids
}

// run probes the disconnected nodes until ctx is done, and logs the start and the end of each fault.
func (r *reachability) run(ctx context.Context) error {
	var logged []string
	for wakeup.Sleep(ctx, connectLimit) {
		r.probe(ctx)
		if !r.hasLease() {
			continue
		}
		t := r.topology()
		current := r.disconnected(t)
		for _, id := range current {
			if !slices.Contains(logged, id) {
				r.logger.Warn("cannot connect to an active node, so calls to it fail: open its RaftAddr to this node",
					"node", id, "raft", t.Node(id).RaftAddr)
			}
		}
		for _, id := range logged {
			if t.Active(id) && !slices.Contains(current, id) {
				r.logger.Info("connected to a node again", "node", id)
			}
		}
		logged = current
	}
	return nil
}

// probe dials each disconnected node once.
func (r *reachability) probe(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, connectLimit)
	defer cancel()
	t := r.topology()
	var dials sync.WaitGroup
	for _, id := range r.disconnected(t) {
		dials.Go(func() {
			if conn, err := r.dial(ctx, peer.App, t.Node(id)); err == nil {
				_ = conn.Close()
			}
		})
	}
	dials.Wait()
}
