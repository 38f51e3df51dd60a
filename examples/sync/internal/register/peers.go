package register

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/rpc"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// dialTimeout limits one attempt to connect to a member.
	dialTimeout = time.Second
	// stallTimeout is how long a connection with requests in pendingWrite may receive nothing before
	// it is closed. TCP alone takes minutes to detect a network partition.
	stallTimeout = 4 * time.Second
	// stallChecks is the number of times per stallTimeout that a connection is checked.
	stallChecks = 4
	// maxPendingBytes limits the memory that requests to one unresponsive member can hold.
	maxPendingBytes = 32 << 20
	// requestOverhead is what a request counts besides its value: mostly a goroutine's stack.
	requestOverhead = 8 << 10
)

var (
	errPeersClosed = errors.New("register: transport is closed")
	errPeerBusy    = errors.New("register: too many requests to this member are in pendingWrite")
)

// streamProtocol returns the protocol name under which a member listens for ClusterKit streams.
// The name includes the store ID, so a node that lost its disk cannot respond as its former member.
func streamProtocol(storeID string) string { return "register/" + storeID }

// DialFunc opens a ClusterKit stream to a node.
type DialFunc func(ctx context.Context, nodeID, protocol string) (net.Conn, error)

// Peers is a Transport that uses net/rpc over one stream per member. It dials on first use and
// again after a failure, and it never resends a request. It is safe for concurrent use.
type Peers struct {
	dial   DialFunc
	local  *Replica        // on a node, the replica that needs no network; nil in a client
	ctx    context.Context // canceled by Close
	cancel context.CancelFunc
	tasks  sync.WaitGroup

	mu    sync.Mutex
	conns map[Member]*peerConn
}

var _ Transport = (*Peers)(nil)

// NewPeers returns a Transport that opens its streams with dial. The caller must Close it.
func NewPeers(dial DialFunc) *Peers {
	p := &Peers{dial: dial, conns: make(map[Member]*peerConn)}
	p.ctx, p.cancel = context.WithCancel(context.Background()) //#nosec G118 -- Close calls cancel
	return p
}

// Close closes all connections, which fails the requests in pendingWrite, and waits for their Results.
func (p *Peers) Close() {
	p.mu.Lock()
	p.cancel()
	p.mu.Unlock()
	p.tasks.Wait()
}

// Send implements Transport.
func (p *Peers) Send(to Member, q *Request, results chan<- Result) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ctx.Err() != nil {
		results <- Result{From: to, Err: errPeersClosed}
		return
	}
	if p.local != nil && to == p.local.self {
		p.tasks.Go(func() { results <- Result{From: to, Response: p.local.Handle(q)} })
		return
	}
	conn := p.connLocked(to)
	p.tasks.Go(func() {
		response, err := conn.call(q)
		results <- Result{From: to, Response: response, Err: err}
	})
}

// connLocked returns the connection to a member, and starts one if there is no usable one.
func (p *Peers) connLocked(to Member) *peerConn {
	if conn := p.conns[to]; conn != nil && conn.ctx.Err() == nil {
		return conn
	}
	conn := &peerConn{dialed: make(chan struct{})}
	conn.ctx, conn.cancel = context.WithCancel(p.ctx) //#nosec G118 -- run calls cancel
	p.conns[to] = conn
	p.tasks.Go(func() {
		conn.run(p.dial, to)
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.conns[to] == conn {
			delete(p.conns, to)
		}
	})
	return conn
}

// peerConn is one connection to a member, from dialing until it fails.
type peerConn struct {
	ctx    context.Context // canceled when the connection is no longer usable
	cancel context.CancelFunc

	dialed  chan struct{} // closed when client or dialErr is set
	client  *rpc.Client
	dialErr error

	pendingBytes atomic.Int64 // of the requests in pendingWrite
	received     atomic.Bool  // whether data arrived since the last stall check
}

// run dials the member, and closes the connection when it fails, stalls or is canceled.
func (c *peerConn) run(dial DialFunc, to Member) {
	defer c.cancel()
	ctx, cancel := context.WithTimeout(c.ctx, dialTimeout)
	stream, err := dial(ctx, to.Node, streamProtocol(to.Store))
	cancel()
	if err != nil {
		c.dialErr = fmt.Errorf("register: dial %s: %w", to.Node, err)
		c.cancel()
		close(c.dialed)
		return
	}
	c.client = rpc.NewClient(watchedStream{stream, c})
	close(c.dialed)
	c.watch()
	c.cancel()
	_ = c.client.Close()
}

// watch returns when the connection stalls or is canceled.
func (c *peerConn) watch() {
	ticker := time.NewTicker(stallTimeout / stallChecks)
	defer ticker.Stop()
	for silentChecks := 0; silentChecks < stallChecks; {
		select {
		case <-ticker.C:
		case <-c.ctx.Done():
			return
		}
		silentChecks++
		received := c.received.Swap(false)
		if received || c.pendingBytes.Load() == 0 {
			silentChecks = 0
		}
	}
}

// call sends a request and waits for the response, or for the connection to fail.
func (c *peerConn) call(q *Request) (Response, error) {
	size := int64(requestOverhead + len(q.Record.Value))
	pending := c.pendingBytes.Add(size)
	defer c.pendingBytes.Add(-size)
	if pending > maxPendingBytes {
		return Response{}, errPeerBusy
	}
	<-c.dialed
	if c.dialErr != nil {
		return Response{}, c.dialErr
	}
	var response Response
	if err := c.client.Call(handleMethod, q, &response); err != nil {
		c.cancel()
		return Response{}, fmt.Errorf("register: connection failed: %w", err)
	}
	return response, nil
}

// watchedStream reports the outcome of every read to its peerConn.
type watchedStream struct {
	net.Conn
	owner *peerConn
}

// Read implements io.Reader.
func (s watchedStream) Read(b []byte) (int, error) {
	n, err := s.Conn.Read(b)
	s.owner.received.Store(true)
	if err != nil {
		s.owner.cancel()
	}
	return n, err
}

// sleep pauses for d. It returns false if ctx is canceled first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
