package rpc

import (
	"context"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/transport/pool"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// RedialDelay is how long callers share the error of a failed dial. When a node dies, all its callers retry
// together, and the other nodes need the CPU for the failover.
const RedialDelay = 50 * time.Millisecond

// ConnKey selects one of the shared connections.
type ConnKey struct {
	// NodeID is the node at the other end.
	NodeID string
	// ForClients selects a second connection. A server limits the requests of each connection, so a node keeps
	// those of its clients apart from its own.
	ForClients bool
}

// SharedConns lets the callers of a table or a cache share one connection to each node. All its connections have the
// same protocol. It is safe for concurrent use.
//
// Suppose that a hundred goroutines call node-2 concurrently. The first starts a dial, and all of them use the same
// [Client]. Package pool closes the connection when node-2 is gone, and the next call starts a new dial.
type SharedConns struct {
	peers    *pool.Pool
	protocol string

	mu    sync.Mutex
	conns map[ConnKey]*SharedConn
}

// NewSharedConns returns a set without connections. They will belong to peers, which also closes them.
func NewSharedConns(peers *pool.Pool, protocol string) *SharedConns {
	return &SharedConns{peers: peers, protocol: protocol, conns: make(map[ConnKey]*SharedConn)}
}

// Get returns the shared connection to a node, and starts its dial if there is none. It does not block, so each
// caller decides how long it waits for the dial. The errors are those of [pool.Pool.Dial].
func (s *SharedConns) Get(key ConnKey) (*SharedConn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c := s.conns[key]; c != nil && c.session.IsCurrent() {
		return c, nil
	}
	session, err := s.peers.Session(key.NodeID)
	if err != nil {
		return nil, err
	}
	c := &SharedConn{NodeID: key.NodeID, Started: time.Now(), session: session, dialed: make(chan struct{})}
	err = session.Go(func(ctx context.Context) {
		c.run(ctx, s.protocol)
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.conns[key] == c { // A later session may have replaced it.
			delete(s.conns, key)
		}
	})
	if err != nil {
		return nil, err
	}
	s.conns[key] = c
	return c, nil
}

// All returns the connections to the active nodes, in no particular order.
func (s *SharedConns) All() (all []*SharedConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.conns {
		if c.session.IsCurrent() {
			all = append(all, c)
		}
	}
	return all
}

// SharedConn is a connection that carries the calls of many goroutines, or the attempt to make one.
type SharedConn struct {
	// NodeID is the node at the other end.
	NodeID string
	// Started is when the dial began.
	Started time.Time

	session pool.Session
	// dialed is closed when the dial has ended. Then either client or err is set.
	dialed chan struct{}
	client *Client
	err    error
}

// Dialed returns a channel that is closed when the dial has ended.
func (c *SharedConn) Dialed() <-chan struct{} { return c.dialed }

// Client returns the result of the dial. Both results are nil until it has ended.
func (c *SharedConn) Client() (*Client, error) {
	select {
	case <-c.dialed:
		return c.client, c.err
	default:
		return nil, nil
	}
}

// run dials, and serves the connection until it fails or ctx is done.
func (c *SharedConn) run(ctx context.Context, protocol string) {
	conn, err := c.session.Dial(protocol)
	if err != nil {
		c.err = err
		close(c.dialed)
		wakeup.Sleep(ctx, RedialDelay)
		return
	}
	c.client = NewClient(conn)
	close(c.dialed)
	_ = c.client.Run(ctx) // The calls in flight return the error.
}
