package pool

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

// drainTimeout is how long a read may wait for the data of a peer that is gone.
const drainTimeout = 100 * time.Millisecond

// conn is a connection that does not wait for its peer once its session has ended.
//
// It still returns the data that has arrived. Suppose that a node writes the last megabyte of a download, and stops.
// A slow client may need another minute for it, and the node that forwards it reads only as fast as that client.
type conn struct {
	net.Conn
	release func()

	// calls counts the reads and writes in progress.
	calls   atomic.Int32
	severed atomic.Bool
}

// newConn ties raw to a session. The first Close calls onClose.
func newConn(session context.Context, raw net.Conn, onClose func()) *conn {
	c := &conn{Conn: raw}
	unregister := context.AfterFunc(session, func() {
		c.severed.Store(true)
		if c.calls.Load() > 0 {
			c.abort()
		}
	})
	c.release = sync.OnceFunc(func() {
		unregister()
		onClose()
	})
	return c
}

// Read implements net.Conn.
func (c *conn) Read(b []byte) (int, error) {
	c.calls.Add(1)
	defer c.calls.Add(-1)
	if c.severed.Load() {
		defer time.AfterFunc(drainTimeout, c.abort).Stop()
	}
	n, err := c.Conn.Read(b)
	return n, c.explain(err)
}

// Write implements net.Conn.
func (c *conn) Write(b []byte) (int, error) {
	c.calls.Add(1)
	defer c.calls.Add(-1)
	if c.severed.Load() {
		return 0, ErrGone
	}
	n, err := c.Conn.Write(b)
	return n, c.explain(err)
}

// explain replaces the error that abort has caused.
func (c *conn) explain(err error) error {
	if err != nil && c.severed.Load() && errors.Is(err, net.ErrClosed) {
		return ErrGone
	}
	return err
}

// Close implements net.Conn.
func (c *conn) Close() error {
	c.release()
	if c.severed.Load() {
		c.abort()
		return nil
	}
	return c.Conn.Close()
}

// NetConn returns the wrapped connection.
func (c *conn) NetConn() net.Conn { return c.Conn }

// abort closes the socket before the layers above it, because TLS would wait to send its alert.
func (c *conn) abort() {
	var socket net.Conn
	for socket = range netutil.Layers(c.Conn) {
	}
	_ = socket.Close()
	_ = c.Conn.Close()
}
