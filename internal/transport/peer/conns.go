package peer

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

const (
	// maxCallsPerNode limits the concurrent RPCs to one node, and so the connections. Further ones wait.
	maxCallsPerNode = 16
	// idleConnTimeout is how long an idle connection stays open. It is short because RPCs come in bursts,
	// and each connection costs goroutines on both ends.
	idleConnTimeout = 5 * time.Second
)

// callee holds a client's connections to one address. Client.mu guards idle and users.
type callee struct {
	addr  string
	calls chan struct{} // has an element for each RPC that has a connection, or dials one
	idle  []*callConn
	users int // the RPCs and the connections; the client forgets a callee without any
}

// callConn is a connection that carries one RPC at a time.
//
// A goroutine reads it even while it is idle. Suppose that the leader crashes between two proposals. The goroutine
// discards the connection, so the second one fails to dial, and is known not to have run.
type callConn struct {
	messages  *netutil.JSONStream
	idleTimer *time.Timer
	reader    sync.WaitGroup
	responses chan callResponse // closed after err is set
	err       error             // why the connection has ended; written under Client.mu
}

// retain returns the callee for an address. The caller must release it.
func (c *Client) retain(addr string) *callee {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.callees[addr] == nil {
		c.callees[addr] = &callee{addr: addr, calls: make(chan struct{}, maxCallsPerNode)}
	}
	c.callees[addr].users++
	return c.callees[addr]
}

func (c *Client) release(node *callee) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if node.users--; node.users == 0 {
		delete(c.callees, node.addr)
	}
}

// acquire returns an idle connection or a new one. The caller must pass it to putBack.
func (c *Client) acquire(ctx context.Context, node *callee) (*callConn, error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	select {
	case node.calls <- struct{}{}:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	if conn := c.takeIdle(node); conn != nil {
		return conn, nil
	}
	dialed, err := c.port.Dial(ctx, Calls, node.addr)
	if err != nil {
		<-node.calls
		return nil, err
	}
	conn := &callConn{
		messages:  netutil.OpenJSONStream(c.port.ctx, dialed, callLimits),
		responses: make(chan callResponse, 1),
	}
	c.retain(node.addr)
	conn.reader.Go(func() {
		defer c.release(node)
		err := conn.readResponses()
		c.mu.Lock()
		conn.err = err
		node.idle = slices.DeleteFunc(node.idle, func(idle *callConn) bool { return idle == conn })
		c.mu.Unlock()
		close(conn.responses)
		conn.messages.Close()
	})
	return conn, nil
}

// takeIdle returns the connection that was used last, or nil.
func (c *Client) takeIdle(node *callee) *callConn {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, conn := range slices.Backward(node.idle) {
		if conn.idleTimer.Stop() {
			node.idle = slices.Delete(node.idle, i, i+1)
			return conn
		}
	}
	return nil
}

// putBack ends an RPC, and keeps its connection for the next one or closes it.
func (c *Client) putBack(node *callee, conn *callConn, isReusable bool) {
	defer func() { <-node.calls }()
	if !isReusable {
		conn.messages.Close()
		conn.reader.Wait()
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if conn.err == nil {
		conn.idleTimer = time.AfterFunc(idleConnTimeout, conn.messages.Close)
		node.idle = append(node.idle, conn)
	}
}

// Close closes the idle connections, and does not wait for that. All connections close with the port.
func (c *Client) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, node := range c.callees {
		for _, conn := range node.idle {
			conn.idleTimer.Reset(0)
		}
		node.idle = nil
	}
}

// readResponses passes on the responses until the connection fails.
func (c *callConn) readResponses() error {
	for {
		var response callResponse
		if err := c.messages.Receive(&response); err != nil {
			return err
		}
		select {
		case c.responses <- response:
		default:
			return errors.New("the node has sent a response without a request")
		}
	}
}

func (c *callConn) roundTrip(request callRequest) (callResponse, error) {
	sendErr := c.messages.Send(request)
	if sendErr != nil {
		c.messages.Close()
	}
	response, ok := <-c.responses
	if !ok {
		if sendErr != nil && errors.Is(c.err, net.ErrClosed) {
			return response, sendErr
		}
		return response, c.err // This may explain a failed send, as a refusal of the protocol version does.
	}
	return response, nil
}
