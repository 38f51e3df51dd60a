package peer

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/skshohagmiah/clusterkit/internal/layers"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Security is how a port secures its streams. TLS lies below the preamble, so
// that nothing of ClusterKit is said to whom it does not let in. Its methods
// are called for each stream.
type Security interface {
	// Client is the side that dials.
	Client() *tls.Config
	// Server is the side that is dialled; it must ask for a certificate.
	Server() *tls.Config
	// Watch returns the connection that has shaken hands on raw, and ends it when the
	// certificate or the authority goes on which it rests.
	Watch(conn *tls.Conn, raw net.Conn) net.Conn
	// NodeIDs are the NodeIDs that a certificate is good for; none means any.
	NodeIDs(*x509.Certificate) []string
}

// Caller is who is at the other end of a stream, as far as the connection tells.
type Caller struct {
	// Source is the address that the connection came from, and Local the one of
	// this node that it came to. Invalid when the network has no IP addresses.
	Source, Local netip.Addr
	// Secured says that a certificate was checked. NodeIDs are those that it is
	// good for; none means any.
	Secured bool
	NodeIDs []string
}

// name is who it is that makes the calls: whom the certificate names, or else the
// address.
func (c Caller) name() string {
	if len(c.NodeIDs) > 0 {
		return strings.Join(c.NodeIDs, " ")
	}
	return c.Source.String()
}

// SpeaksFor says why what the caller says does not count for a node, or nil: with a
// certificate that names nodes it counts for these.
func (c Caller) SpeaksFor(nodeID string) error {
	if len(c.NodeIDs) == 0 || slices.Contains(c.NodeIDs, nodeID) {
		return nil
	}
	return topology.OutcomeInvalid.Errorf("the certificate is for NodeID %q and not for %q", c.NodeIDs, nodeID)
}

// Far returns who is at the other end of a stream, whichever side has opened it. Of
// one that was dialled it is known when something was read.
func (p *Port) Far(conn net.Conn) Caller {
	far := Caller{Source: layers.AddrPort(conn.RemoteAddr()).Addr(), Local: layers.AddrPort(conn.LocalAddr()).Addr()}
	for c := range layers.Of(conn) {
		if secured, ok := c.(interface{ ConnectionState() tls.ConnectionState }); ok {
			if shown := secured.ConnectionState().PeerCertificates; len(shown) > 0 {
				far.Secured, far.NodeIDs = true, p.c.Security.NodeIDs(shown[0])
			}
			return far
		}
	}
	return far
}

type callerKey struct{}

// CallerOf returns who made the call that ctx belongs to. It is false for what
// this node asks of itself.
func CallerOf(ctx context.Context) (Caller, bool) {
	c, ok := ctx.Value(callerKey{}).(Caller)
	return c, ok
}

// withCaller is the base of the contexts of all calls on a stream.
func (p *Port) withCaller(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, callerKey{}, p.Far(conn))
}

// stream is an accepted connection.
type stream struct {
	net.Conn
	once    sync.Once
	release func() // gives its place back
}

// secure shakes hands. When ctx ends it closes the connection.
func (s *stream) secure(ctx context.Context, by Security) error {
	raw := s.Conn
	conn := tls.Server(raw, by.Server())
	if err := conn.HandshakeContext(ctx); err != nil {
		return fmt.Errorf("TLS handshake failed: %w", err)
	}
	s.Conn = by.Watch(conn, raw)
	return nil
}

// NetConn returns the connection below.
func (s *stream) NetConn() net.Conn { return s.Conn }

// Close closes the connection and gives its place back.
func (s *stream) Close() error {
	defer s.once.Do(s.release)
	return s.Conn.Close()
}
