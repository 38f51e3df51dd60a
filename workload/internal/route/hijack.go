package route

import (
	"context"
	"io"
	"net"
	"sync/atomic"
	"time"
)

// closeTimeout limits the sending of a WebSocket close frame, and the wait for the client to close its side.
const closeTimeout = 100 * time.Millisecond

// hijackedConn is a connection that a handler or the relay has taken over. It reports when it is closed. If it carries
// a WebSocket that the route interrupts, it sends a close frame unless the handler has.
type hijackedConn struct {
	net.Conn
	request context.Context
	// awaitLease is that of the response.
	awaitLease func() error
	closing    atomic.Bool
	closed     chan struct{}

	writing chan struct{} // has an element while a goroutine uses frames
	frames  frameWriter   // has no parse function unless the connection carries a WebSocket
}

func newHijackedConn(request context.Context, conn net.Conn, awaitLease func() error) *hijackedConn {
	return &hijackedConn{
		Conn: conn, request: request, awaitLease: awaitLease,
		closed: make(chan struct{}), writing: make(chan struct{}, 1),
	}
}

// expectWebSocket says that the connection will carry WebSocket frames, after the handshake unless that has been sent.
func (c *hijackedConn) expectWebSocket(handshakeSent bool) {
	c.frames.begun = handshakeSent
	c.frames.parse = func(data []byte) (int64, bool) {
		if !c.frames.begun {
			return parseHandshake(data), false
		}
		return parseWebSocketFrame(data)
	}
}

// Read implements net.Conn. It returns nothing once close has begun, which discards a part of the client's bytes.
func (c *hijackedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.closing.Load() {
		return 0, net.ErrClosed
	}
	return n, err
}

// Write implements net.Conn.
func (c *hijackedConn) Write(p []byte) (int, error) {
	if err := c.awaitLease(); err != nil {
		return 0, err
	}
	if c.frames.parse == nil {
		return c.Conn.Write(p)
	}
	c.writing <- struct{}{}
	defer func() { <-c.writing }()
	if c.closing.Load() {
		return 0, net.ErrClosed
	}
	if err := c.frames.write(c.Conn, p, false); err != nil {
		c.frames.ended = true // The client may have a part of a frame.
		return 0, err
	}
	return len(p), nil
}

// Close implements net.Conn. It does not wait for the client, because a WebSocket library may call it with a mutex
// held. That would stop the clock of a test in virtual time. The route waits instead, when the handler has returned.
func (c *hijackedConn) Close() error {
	if c.closing.Swap(true) {
		return net.ErrClosed
	}
	if !isInterrupted(c.request) || c.frames.parse == nil {
		return c.shutDown(false)
	}
	time.AfterFunc(0, func() { _ = c.shutDown(true) })
	return nil
}

// close closes the connection, and waits for that. If goAway is set, it first tells the client of a WebSocket to
// reconnect.
func (c *hijackedConn) close(goAway bool) error {
	if c.closing.Swap(true) {
		<-c.closed
		return net.ErrClosed
	}
	return c.shutDown(goAway)
}

// shutDown does the work of close. Only the caller that has set c.closing calls it.
func (c *hijackedConn) shutDown(goAway bool) error {
	defer close(c.closed)
	if goAway && c.frames.parse != nil {
		// Errors mean that the client is gone, or does not read.
		_ = c.SetDeadline(time.Now().Add(closeTimeout))
		defer time.AfterFunc(closeTimeout, func() { _ = c.Conn.Close() }).Stop() // The handler may renew the deadline.
		c.writing <- struct{}{}
		if c.frames.begun && c.frames.canEnd() {
			_, _ = c.Conn.Write(goingAway)
			// Closing with unread data would reset the connection, which can discard the frame.
			_, _ = io.Copy(io.Discard, c.Conn)
		}
		<-c.writing
	}
	return c.Conn.Close()
}
