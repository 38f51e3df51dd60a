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

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/transport/connlimit"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

// closeNotifyTimeout limits the time to send the TLS close_notify alert. Without it, crypto/tls
// blocks Close for five seconds on every connection whose peer has stopped reading.
const closeNotifyTimeout = 100 * time.Millisecond

// recordBytes exceeds the largest TLS record (RFC 8446, section 5.2). If crypto/tls reads more without returning data,
// it is buffering a handshake message, which a client may also send after the handshake.
const recordBytes = 17 << 10

// Listener adds TLS to an HTTP listener. If mutual is set, every TLS client must present a certificate
// with a role; otherwise a certificate is optional. If allowPlaintext is set, the listener also
// accepts connections without TLS. The http.Server must use this package's ConnContext function, so
// that handlers can inspect the client certificate. The listener offers protocols through ALPN.
//
// The certificate of a node or an operator exempts its connection from package connlimit. A client's connection stays
// under that limit until a handler counts it toward the client's own limits.
func (s *Store) Listener(l net.Listener, allowPlaintext, mutual bool, protocols ...string) net.Listener {
	config := s.HTTPServerConfig(mutual, protocols...)
	return netutil.WrapListener(l, func(raw net.Conn) net.Conn {
		return &serverConn{Conn: raw, store: s, config: config, allowPlaintext: allowPlaintext}
	})
}

// ListenerFor is like Listener, and offers HTTP/2 only if server.Protocols asks for it. It replaces that field.
//
// net/http looks at the negotiated protocol only on a *tls.Conn, and Accept cannot return one before it has seen the
// client's first byte. The server therefore takes the decrypted bytes for plaintext, and recognizes HTTP/2 by its
// preface.
func (s *Store) ListenerFor(server *http.Server, l net.Listener, allowPlaintext, mutual bool) net.Listener {
	var protocols http.Protocols
	if server.Protocols != nil {
		protocols = *server.Protocols
	}
	protocols.SetHTTP1(protocols.HTTP1() || protocols == http.Protocols{}) // net/http would add HTTP/2 to an empty set.
	protocols.SetUnencryptedHTTP2(protocols.HTTP2() || protocols.UnencryptedHTTP2())
	server.Protocols = &protocols
	var offered []string
	if protocols.UnencryptedHTTP2() {
		offered = append(offered, "h2")
	}
	if protocols.HTTP1() {
		offered = append(offered, "http/1.1")
	}
	return s.Listener(l, allowPlaintext, mutual, offered...)
}

// serverConn is an accepted connection that detects TLS by its first byte. The handshake runs in the
// first Read, so it uses the serving goroutine and its deadlines. The caller must read before it
// writes, and must not call Read concurrently.
type serverConn struct {
	net.Conn       // the underlying connection
	store          *Store
	config         *tls.Config
	allowPlaintext bool
	sniffed        bool                    // whether Read has seen the first byte
	tls            atomic.Pointer[tlsConn] // nil before the first byte, and for plaintext
}

// NetConn returns the wrapped connection.
func (c *serverConn) NetConn() net.Conn { return c.Conn }

var errPlaintextRequest = errors.New("certs: plaintext request to an HTTPS address")

// HTTPSRequired is part of the body of every response that refuses a request because it has no TLS.
const HTTPSRequired = "this address requires HTTPS"

// httpsRequiredResponse is the response to a plaintext request. net/http sends a similar one.
const httpsRequiredResponse = "HTTP/1.0 400 Bad Request\r\nConnection: close\r\n\r\n" + HTTPSRequired + "\n"

func (c *serverConn) Read(b []byte) (int, error) {
	if secure := c.tls.Load(); secure != nil {
		n, err := secure.Conn.Read(b)
		if n > 0 {
			connlimit.Of(c.Conn).Meter(recordBytes)
		}
		return n, err
	}
	n, err := c.Conn.Read(b)
	if c.sniffed || n == 0 {
		return n, err
	}
	c.sniffed = true
	switch {
	case b[0] == netutil.TLSHandshakeByte:
		replay := netutil.WithPrefix(c.Conn, bytes.Clone(b[:n]))
		secure := &tlsConn{Conn: tls.Server(replay, c.config), raw: c.Conn}
		c.tls.Store(secure)
		connlimit.Of(c.Conn).Meter(connlimit.FreeBytes - n)
		// The watch must start before the first request, which a client can delay.
		if err := secure.Handshake(); err != nil {
			connlimit.Of(c.Conn).CountRefusal()
			return 0, err
		}
		if state := secure.ConnectionState(); len(state.VerifiedChains) > 0 {
			id, _ := credential.Identify(state.PeerCertificates[0], c.store.config.Domain)
			if id.Role == access.NodeRole || id.Role == access.OperatorRole {
				connlimit.Of(c.Conn).MarkAuthenticated()
			}
			secure.watchTrust(c.store)
		}
		connlimit.Of(c.Conn).Meter(recordBytes)
		return c.Read(b)
	case !c.allowPlaintext:
		_, _ = io.WriteString(c.Conn, httpsRequiredResponse) // best effort
		return 0, errPlaintextRequest
	}
	return n, err
}

func (c *serverConn) Write(b []byte) (int, error) {
	if secure := c.tls.Load(); secure != nil {
		return secure.Conn.Write(b)
	}
	if !c.allowPlaintext {
		return 0, errPlaintextRequest // never write plaintext on a TLS-only listener
	}
	return c.Conn.Write(b)
}

func (c *serverConn) Close() error {
	if secure := c.tls.Load(); secure != nil {
		return secure.Close()
	}
	return c.Conn.Close()
}

// tlsConn is a TLS connection whose Close cannot block for long. Its watchTrust method resets
// the connection when the peer is no longer trusted.
type tlsConn struct {
	*tls.Conn
	raw    net.Conn
	closed atomic.Bool
}

// Close sends close_notify, waiting at most closeNotifyTimeout, and closes the connection.
func (c *tlsConn) Close() error {
	c.closed.Store(true)
	t := time.AfterFunc(closeNotifyTimeout, func() { _ = c.raw.Close() })
	defer t.Stop()
	return c.Conn.Close()
}

// connKey is the context key under which ConnContext stores the *serverConn.
type connKey struct{}

// ConnContext is the ConnContext function for an http.Server that serves a [Store.Listener]. It stores
// the connection in ctx. c may wrap that connection through NetConn methods.
func ConnContext(ctx context.Context, c net.Conn) context.Context {
	if conn, ok := netutil.Find[*serverConn](c); ok {
		return context.WithValue(ctx, connKey{}, conn)
	}
	return ctx
}

// ConnectionState returns the TLS state of the connection that carried r. It returns nil for a plaintext
// request, and for a request that did not arrive through a [Store.Listener].
func ConnectionState(r *http.Request) *tls.ConnectionState {
	c, ok := r.Context().Value(connKey{}).(*serverConn)
	if !ok {
		return nil
	}
	secure := c.tls.Load()
	if secure == nil {
		return nil
	}
	state := secure.ConnectionState()
	return &state
}

// RequestHasRole reports whether the client that sent r presented a certificate with the given role.
func (s *Store) RequestHasRole(r *http.Request, role credential.Role) bool {
	state := ConnectionState(r)
	return state != nil && len(state.PeerCertificates) > 0 &&
		credential.HasRole(state.PeerCertificates[0], role, s.config.Domain)
}

// Identify returns the identity in the certificate of the client that sent r, or false if it presented none.
// It considers only requests that arrived through a [Store.Listener] for the domain.
func Identify(r *http.Request, domain string) (access.Identity, bool) {
	state := ConnectionState(r)
	if state == nil || len(state.VerifiedChains) == 0 {
		return access.Identity{}, false
	}
	return credential.Identify(state.PeerCertificates[0], domain)
}
