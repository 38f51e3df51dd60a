package certs

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/layers"
	"github.com/skshohagmiah/clusterkit/internal/strangers"
)

// closeNotifyTimeout bounds how long TLS takes to say that a connection ends: its
// own five seconds would be waited for at every connection to who hangs.
const closeNotifyTimeout = 100 * time.Millisecond

// Listener secures a listener of HTTP: who dials it must show a certificate of a
// client or a node where mutual is set, and may do so otherwise. With plain, what
// is not TLS is let in beside it, as nobody. The server on it has Context as its
// ConnContext, and State tells who has asked.
func (s *Store) Listener(l net.Listener, plain, mutual bool) net.Listener {
	config := s.HTTPServer(mutual)
	return layers.Listener(l, func(raw net.Conn) net.Conn {
		return &conn{Conn: raw, store: s, config: config, plain: plain}
	})
}

// conn is an accepted connection. It is secured when it is first read from, on the
// goroutine that serves it and within its deadlines. Whoever serves it reads before
// it writes, and one goroutine reads at a time.
type conn struct {
	net.Conn // the connection below
	store    *Store
	config   *tls.Config
	plain    bool                    // what is not TLS is let in, too
	known    bool                    // of the reader: what the connection is
	tls      atomic.Pointer[secured] // nil: plain, or not known yet
}

// NetConn returns the connection below.
func (c *conn) NetConn() net.Conn { return c.Conn }

var errNoTLS = errors.New("certs: a request in the clear to an address that speaks HTTPS")

// askForTLS answers a request in the clear as net/http's own server does.
const askForTLS = "HTTP/1.0 400 Bad Request\r\nConnection: close\r\n\r\nthis address speaks HTTPS\n"

func (c *conn) Read(b []byte) (int, error) {
	if s := c.tls.Load(); s != nil {
		return s.Conn.Read(b)
	}
	n, err := c.Conn.Read(b)
	if c.known || n == 0 {
		return n, err
	}
	c.known = true
	switch {
	case b[0] == layers.TLS:
		first := layers.Unread(c.Conn, bytes.Clone(b[:n]))
		s := &secured{Conn: tls.Server(first, c.config), raw: c.Conn}
		c.tls.Store(s)
		n, err := s.Conn.Read(b)
		switch state := s.ConnectionState(); {
		case len(state.VerifiedChains) > 0:
			strangers.Of(c.Conn).Known()
			s.watch(c.store)
		case !state.HandshakeComplete:
			strangers.Of(c.Conn).Refuse(strangers.Refused)
		}
		return n, err
	case !c.plain:
		_, _ = io.WriteString(c.Conn, askForTLS) // only a kindness
		return 0, errNoTLS
	}
	return n, err
}

func (c *conn) Write(b []byte) (int, error) {
	if s := c.tls.Load(); s != nil {
		return s.Conn.Write(b)
	}
	if !c.plain {
		return 0, errNoTLS // the other side waits for TLS
	}
	return c.Conn.Write(b)
}

func (c *conn) Close() error {
	if s := c.tls.Load(); s != nil {
		return s.Close()
	}
	return c.Conn.Close()
}

// secured is a connection with TLS on it.
type secured struct {
	*tls.Conn
	raw    net.Conn
	closed atomic.Bool
}

// Close says that the connection ends, if there is room for that, and ends it.
func (s *secured) Close() error {
	s.closed.Store(true)
	t := time.AfterFunc(closeNotifyTimeout, func() { _ = s.raw.Close() })
	defer t.Stop()
	return s.Conn.Close()
}

type connKey struct{}

// Context is the ConnContext of an http.Server on a Listener, for State. It finds
// the connection also below others that have a NetConn method.
func Context(ctx context.Context, c net.Conn) context.Context {
	if own, ok := layers.Find[*conn](c); ok {
		return context.WithValue(ctx, connKey{}, own)
	}
	return ctx
}

// State is what a handshake has found of who makes a request; nil for one in the
// clear, and for one that did not come by a Listener.
func State(r *http.Request) *tls.ConnectionState {
	c, ok := r.Context().Value(connKey{}).(*conn)
	if !ok {
		return nil
	}
	s := c.tls.Load()
	if s == nil {
		return nil
	}
	state := s.ConnectionState()
	return &state
}

// Asks reports whether a request was made with a certificate of the role.
func (s *Store) Asks(r *http.Request, role Role) bool {
	state := State(r)
	return state != nil && len(state.PeerCertificates) > 0 && hasRole(state.PeerCertificates[0], role, s.c.Domain)
}
