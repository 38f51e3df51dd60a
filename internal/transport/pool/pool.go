package pool

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// dialTimeout limits the dials of heartbeats and shared connections.
const dialTimeout = 3 * time.Second

// ErrGone means that a peer has failed, has stopped, or does not respond to heartbeats.
var ErrGone = errors.New("the node is down or does not respond")

// DialFunc opens a stream with the given protocol to a node. It must time out by itself.
type DialFunc func(ctx context.Context, nodeID, protocol string) (net.Conn, error)

// Config holds the dependencies of a Pool. Lookup, Dial and Tasks are required.
type Config struct {
	// Lookup returns the latest listing of a node. It must not block.
	Lookup func(nodeID string) Listing
	Dial   DialFunc
	// Tasks runs the goroutines of the pool. Closing it closes all connections.
	Tasks *wakeup.TaskGroup
	// Heartbeats is nil for a program outside the cluster. It has only shared connections, which have heartbeats of
	// their own.
	Heartbeats *HeartbeatConfig
}

// HeartbeatConfig holds what a node needs to supervise its peers. All fields are required.
type HeartbeatConfig struct {
	Logger *slog.Logger
	// HasLease is false while the topology may list nodes as active that have stopped. The pool then logs nothing.
	HasLease func() bool
	// OnReconnect is called when a disconnected node responds again. It must neither block nor call the pool.
	OnReconnect func()
}

// Pool holds the connections of one process to the nodes of a cluster. It is safe for concurrent use.
type Pool struct {
	config Config

	// mu also guards the fields of the peers.
	mu sync.Mutex
	// current has the peers that are responsive or silent, by node ID.
	current map[string]*peer
}

// peer is one process of another node.
type peer struct {
	nodeID  string
	process Process
	state   state
	// session is the lifetime of the connections. It has ended unless the peer is responsive or leaving.
	session    context.Context
	endSession context.CancelFunc
	// retired is set when the peer leaves Pool.current. It may be read without the lock.
	retired atomic.Bool
	// users counts the connections and the dials.
	users int
	// quietTicks is the time since the last heartbeat, and unusedTicks is the time since the last user.
	quietTicks, unusedTicks int
	// heartbeat is nil while the heartbeat has no connection.
	heartbeat *conn
}

// New returns a pool without connections. The caller must call Review after each change of the topology.
func New(config Config) *Pool { return &Pool{config: config, current: make(map[string]*peer)} }

// Dial opens a connection to an active node for the caller alone, who must close it. It returns ErrGone without
// a dial if the node is not active, or is silent. When the peer is gone, reads and writes fail with ErrGone.
func (p *Pool) Dial(ctx context.Context, nodeID, protocol string) (net.Conn, error) {
	session, err := p.Session(nodeID)
	if err != nil {
		return nil, err
	}
	return p.dial(ctx, session.ctx, session.target, protocol)
}

// dial opens a connection that belongs to a session of the peer.
func (p *Pool) dial(ctx, session context.Context, target *peer, protocol string) (net.Conn, error) {
	addUsers := func(n int) {
		p.mu.Lock()
		defer p.mu.Unlock()
		target.users += n
	}
	addUsers(1)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(session, cancel)()
	raw, err := p.config.Dial(ctx, target.nodeID, protocol)
	if err != nil {
		addUsers(-1)
		if session.Err() != nil {
			err = goneError(target.nodeID) // The caller must not mistake it for the end of its own context.
		}
		return nil, err
	}
	return newConn(session, raw, func() { addUsers(-1) }), nil
}

// Watch runs the heartbeat of an active node for ten seconds, and then for as long as it fails. It makes
// Disconnected cover a node to which the caller connects without the pool.
func (p *Pool) Watch(nodeID string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, _ = p.responsivePeer(nodeID) // A silent peer is watched already.
}

// Review applies the latest topology. It closes the connections to the processes that have failed or were replaced.
func (p *Pool) Review() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, target := range p.current {
		p.advance(target)
	}
}

// Disconnected returns the sorted IDs of the active nodes that are silent, or to which the heartbeat has failed to
// connect for a second. It knows only the nodes that this one has tried to use.
func (p *Pool) Disconnected() (ids []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, target := range p.current {
		if p.advance(target); target.isDisconnected() {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

func (t *peer) isDisconnected() bool {
	return t.state == silent || t.state == responsive && t.heartbeat == nil && t.quietTicks >= connectTicks
}

func goneError(nodeID string) error { return fmt.Errorf("%s: %w", nodeID, ErrGone) }

// responsivePeer returns the peer for the listed process of a node, and marks it as used. The caller holds p.mu.
func (p *Pool) responsivePeer(nodeID string) (*peer, error) {
	if err := p.config.Tasks.Err(); err != nil {
		return nil, err
	}
	if target := p.current[nodeID]; target != nil {
		p.advance(target) // The caller may have seen a topology that Review has not.
	}
	target := p.current[nodeID]
	if target == nil {
		listing := p.config.Lookup(nodeID)
		if listing.Status != Active {
			return nil, goneError(nodeID)
		}
		target = &peer{nodeID: nodeID, process: listing.Process}
		p.beginSession(target)
		p.current[nodeID] = target
		if p.config.Heartbeats != nil {
			p.config.Tasks.Go(func() { p.supervise(target) })
		}
	}
	target.unusedTicks = 0
	if target.state != responsive {
		return nil, goneError(nodeID)
	}
	return target, nil
}

func (p *Pool) beginSession(target *peer) {
	target.session, target.endSession = context.WithCancel(p.config.Tasks.Context())
}

// advance applies the rule to a peer. The caller holds p.mu.
func (p *Pool) advance(target *peer) {
	p.enter(target, target.state.next(target.process, p.config.Lookup(target.nodeID), target.quietTicks))
}

// enter changes the state of a peer. The caller holds p.mu.
func (p *Pool) enter(target *peer, next state) {
	if next == target.state {
		return
	}
	target.state = next
	if next == responsive {
		p.beginSession(target)
	}
	if next == silent || next == gone {
		target.endSession()
		target.heartbeat = nil
	}
	if (next == leaving || next == gone) && p.current[target.nodeID] == target {
		delete(p.current, target.nodeID)
		target.retired.Store(true)
	}
}
