// Package rpcpool lets the callers of a table or a cache share one connection to each node. It is not public API, and
// may change in any release.
//
// Suppose that a hundred goroutines call node-2 concurrently. The first starts a dial, and all of them use the same
// [rpc.Client]. Package pool closes the connection when node-2 is gone, and the next call starts a new dial.
package rpcpool

import (
	"context"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/transport/pool"
	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// RedialDelay is how long callers share the error of a failed dial. When a node dies, all its callers retry
// together, and the other nodes need the CPU for the failover.
const RedialDelay = 50 * time.Millisecond

// Key selects one of the shared connections.
type Key struct {
	// NodeID is the node at the other end.
	NodeID string
	// ForClients selects a second connection. A server limits the requests of each connection, so a node keeps
	// those of its clients apart from its own.
	ForClients bool
}

// Set holds the shared connections with one protocol. It is safe for concurrent use.
type Set struct {
	peers    *pool.Pool
	protocol string

	mu    sync.Mutex
	conns map[Key]*Conn
}

// New returns a set without connections. They will belong to peers, which also closes them.
func New(peers *pool.Pool, protocol string) *Set {
	return &Set{peers: peers, protocol: protocol, conns: make(map[Key]*Conn)}
}

// Get returns the shared connection to a node, and starts its dial if there is none. It does not block, so each
// caller decides how long it waits for the dial. The errors are those of [pool.Pool.Dial].
func (s *Set) Get(key Key) (*Conn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c := s.conns[key]; c != nil && c.session.IsCurrent() {
		return c, nil
	}
	session, err := s.peers.Session(key.NodeID)
	if err != nil {
		return nil, err
	}
	c := &Conn{NodeID: key.NodeID, Started: time.Now(), session: session, dialed: make(chan struct{})}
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
func (s *Set) All() (all []*Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.conns {
		if c.session.IsCurrent() {
			all = append(all, c)
		}
	}
	return all
}

// Conn is a connection that carries the calls of many goroutines, or the attempt to make one.
type Conn struct {
	// NodeID is the node at the other end.
	NodeID string
	// Started is when the dial began.
	Started time.Time

	session pool.Session
	// dialed is closed when the dial has ended. Then either client or err is set.
	dialed chan struct{}
	client *rpc.Client
	err    error
}

// Dialed returns a channel that is closed when the dial has ended.
func (c *Conn) Dialed() <-chan struct{} { return c.dialed }

// Client returns the result of the dial. Both results are nil until it has ended.
func (c *Conn) Client() (*rpc.Client, error) {
	select {
	case <-c.dialed:
		return c.client, c.err
	default:
		return nil, nil
	}
}

// run dials, and serves the connection until it fails or ctx is done.
func (c *Conn) run(ctx context.Context, protocol string) {
	conn, err := c.session.Dial(protocol)
	if err != nil {
		c.err = err
		close(c.dialed)
		wakeup.Sleep(ctx, RedialDelay)
		return
	}
	c.client = rpc.NewClient(conn)
	close(c.dialed)
	_ = c.client.Run(ctx) // The calls in flight return the error.
}
