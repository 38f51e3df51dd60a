package cache

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/tablehost"
	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
	"github.com/skshohagmiah/clusterkit/internal/util/tasks"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// firstDialWait is how long requests wait for the first dial of a node. They do not wait for later dials, so
	// an unreachable owner does not delay every Get.
	firstDialWait  = time.Second
	minRedialDelay = 20 * time.Millisecond
	maxRedialDelay = time.Second
)

var errNotConnected = errors.New("there is no connection to the owner")

// peers keeps one connection to each node, from the first request until that node fails or restarts.
// It is safe for concurrent use.
type peers struct {
	host     tablehost.Host
	protocol string
	tasks    *tasks.Group

	mu   sync.Mutex
	byID map[string]*peer
}

type peer struct {
	registration uint64
	disconnect   context.CancelFunc
	// ready is closed when the first dial has ended, or after firstDialWait.
	ready    chan struct{}
	lastDial atomic.Pointer[dialResult]
}

type dialResult struct {
	client *rpc.Client
	err    error
}

// registrationOf returns the log index at which a node became active, or 0 if it is not active.
func registrationOf(t *topology.Topology, nodeID string) uint64 {
	if node := t.Node(nodeID); node != nil && node.State == topology.NodeActive {
		return node.StateIndex
	}
	return 0
}

// call sends a request to another node. It fails when the cluster marks that node as down, or its heartbeats stop.
func (ps *peers) call(ctx context.Context, to route, req request) (response, error) {
	p := ps.connect(to.owner)
	if p == nil {
		return nil, errNotConnected
	}
	if p.lastDial.Load() == nil && !wakeup.Wait(ctx, p.ready) {
		return nil, ctx.Err()
	}
	dial := p.lastDial.Load()
	if dial == nil {
		return nil, errNotConnected
	}
	if dial.err != nil {
		return nil, dial.err
	}
	return dial.client.Call(ctx, to.term.partition, req.encode())
}

// connect returns the peer for a node. It returns nil if that node is not active, or this node has stopped.
func (ps *peers) connect(nodeID string) *peer {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if p := ps.byID[nodeID]; p != nil {
		return p
	}
	registration := registrationOf(ps.host.Topology(), nodeID)
	if registration == 0 {
		return nil
	}
	ctx, cancel := context.WithCancel(ps.tasks.Context())
	p := &peer{registration: registration, disconnect: cancel, ready: make(chan struct{})}
	if !ps.tasks.Go(func() { ps.stayConnected(ctx, nodeID, p) }) {
		return nil
	}
	ps.byID[nodeID] = p
	return p
}

func (ps *peers) stayConnected(ctx context.Context, nodeID string, p *peer) {
	markReady := sync.OnceFunc(func() { close(p.ready) })
	timer := time.AfterFunc(firstDialWait, markReady)
	defer timer.Stop()
	for failures := 1; ; failures++ {
		conn, err := ps.host.DialStream(ctx, nodeID, ps.protocol)
		dial := &dialResult{err: err}
		if err == nil {
			dial.client = rpc.NewClient(conn)
		}
		p.lastDial.Store(dial)
		markReady()
		if err == nil {
			_ = dial.client.Run(ctx) // Calls return the error until the next dial has ended.
			failures = 1
		}
		if !wakeup.Sleep(ctx, wakeup.Backoff(failures, minRedialDelay, maxRedialDelay)) {
			return
		}
	}
}

// followTopology disconnects the nodes that fail or restart, until this node stops.
func (ps *peers) followTopology() {
	for {
		ps.mu.Lock()
		t := ps.host.Topology()
		for nodeID, p := range ps.byID {
			if registrationOf(t, nodeID) != p.registration {
				p.disconnect()
				delete(ps.byID, nodeID)
			}
		}
		ps.mu.Unlock()
		if ps.host.WaitVersion(ps.tasks.Context(), t.Version+1) != nil {
			return
		}
	}
}
