package clustertest

import (
	"bytes"
	"cmp"
	"errors"
	"net"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

// replyTimeout limits the wait for the reply to a late request, because some requests have none.
const replyTimeout = 2 * time.Second

var errConnectionBroken = errors.New("clustertest: the connection to the database has broken")

// DatabaseConn wraps a node's connection to its database server, so that [CheckStore] can break it during a write and
// deliver the request later, as a proxy may. That finds a backend of package store whose failed write overwrites a
// newer one. Call it in the dial function of your driver. For pgx:
//
//	dial := config.DialFunc
//	config.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
//		conn, err := dial(ctx, network, addr)
//		return clustertest.DatabaseConn(node, conn), err
//	}
//
// It returns nil if conn is nil, and panics if the node is not from this package.
func DatabaseConn(node *clusterkit.ClusterKit, conn net.Conn) net.Conn {
	proxy := &machineOf(node).network.database
	if conn == nil {
		return nil
	}
	proxy.mu.Lock()
	defer proxy.mu.Unlock()
	proxy.isUsed = true
	return &databaseConn{Conn: conn, proxy: proxy}
}

// databaseProxy can delay one request on the database connections of a process. A request is one call of Write.
type databaseProxy struct {
	mu     sync.Mutex
	isUsed bool
	// remaining counts down to the request to hold, or is 0.
	remaining int
	// held is a request that the server has not got yet, and server is the connection for it.
	held   []byte
	server net.Conn
}

func (p *databaseProxy) hasConnections() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.isUsed
}

// holdRequest makes the proxy hold the nth request from now on, and break its connection.
func (p *databaseProxy) holdRequest(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.remaining = n
}

// stopHolding lets all further requests pass, and reports whether the one of holdRequest has come.
func (p *databaseProxy) stopHolding() (hasCome bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	hasCome, p.remaining = p.remaining == 0, 0
	return hasCome
}

// offer reports whether the proxy holds a request. It then owns the connection to the server.
func (p *databaseProxy) offer(request []byte, server net.Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.remaining == 0 {
		return false
	}
	if p.remaining--; p.remaining > 0 {
		return false
	}
	p.held, p.server = bytes.Clone(request), server
	return true
}

// deliver sends the held request, if there is one, waits for the reply, and closes the connection.
func (p *databaseProxy) deliver() (hasDelivered bool) {
	p.mu.Lock()
	request, server := p.held, p.server
	p.held, p.server = nil, nil
	p.mu.Unlock()
	if server == nil {
		return false
	}
	// Errors do not matter, because a server may close a connection that has been silent.
	_ = server.SetDeadline(time.Now().Add(replyTimeout))
	_, _ = server.Write(request)
	_, _ = server.Read(make([]byte, 1))
	time.Sleep(briefly) // The reply may begin before the commit.
	_ = server.Close()
	return true
}

// databaseConn is the client's side of a connection. Once it is broken, the client no longer affects the server's side.
type databaseConn struct {
	net.Conn
	proxy *databaseProxy

	mu       sync.Mutex
	isBroken bool
}

func (c *databaseConn) Write(request []byte) (int, error) {
	var isHeld bool
	err := c.unlessBroken(func() error {
		if isHeld = c.proxy.offer(request, c.Conn); isHeld {
			c.isBroken = true
			return c.Conn.SetReadDeadline(time.Now()) // This ends a Read that is already waiting.
		}
		return nil
	})
	switch {
	case isHeld: // An error would tell the driver that the request has not left.
		return len(request), nil
	case err != nil:
		return 0, err
	}
	return c.Conn.Write(request)
}

func (c *databaseConn) Read(reply []byte) (int, error) {
	if err := c.checkIntact(); err != nil {
		return 0, err
	}
	n, err := c.Conn.Read(reply)
	return n, cmp.Or(c.checkIntact(), err)
}

func (c *databaseConn) Close() error { return c.unlessBroken(c.Conn.Close) }

func (c *databaseConn) SetDeadline(t time.Time) error {
	return c.unlessBroken(func() error { return c.Conn.SetDeadline(t) })
}

func (c *databaseConn) SetReadDeadline(t time.Time) error {
	return c.unlessBroken(func() error { return c.Conn.SetReadDeadline(t) })
}

func (c *databaseConn) SetWriteDeadline(t time.Time) error {
	return c.unlessBroken(func() error { return c.Conn.SetWriteDeadline(t) })
}

func (c *databaseConn) checkIntact() error { return c.unlessBroken(func() error { return nil }) }

// unlessBroken calls f, which must not block, under the lock.
func (c *databaseConn) unlessBroken(f func() error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isBroken {
		return errConnectionBroken
	}
	return f()
}
