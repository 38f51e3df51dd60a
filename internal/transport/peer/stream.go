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

	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// Security provides mutual TLS for a port. The preamble is sent inside TLS, so an unauthenticated
// client sees no ClusterKit data. Its methods are called for each stream.
type Security interface {
	// ClientConfig returns the TLS configuration for dialing.
	ClientConfig() *tls.Config
	// ServerConfig returns the TLS configuration for accepting. It must require a client certificate.
	ServerConfig() *tls.Config
	// Watch wraps conn, which has completed its handshake over raw. It closes the connection when the
	// peer's certificate or its CA is no longer trusted.
	Watch(conn *tls.Conn, raw net.Conn) net.Conn
	// NodeIDs returns the node IDs for which a certificate is valid. An empty result means any node.
	NodeIDs(*x509.Certificate) []string
}

// Caller describes the remote end of a stream.
type Caller struct {
	// Source is the remote IP address, and Local is this node's. They are invalid if the network does
	// not use IP addresses.
	Source, Local netip.Addr
	// Secured reports whether the caller presented a verified certificate.
	Secured bool
	// NodeIDs are the node IDs for which that certificate is valid. Empty means any node.
	NodeIDs []string
}

// quotaKey identifies the caller by the node IDs in its certificate, or else by its IP address.
func (c Caller) quotaKey() string {
	if len(c.NodeIDs) > 0 {
		return strings.Join(c.NodeIDs, " ")
	}
	return c.Source.String()
}

// Authorize returns an error unless the caller may act as the given node. Only a certificate that lists
// node IDs restricts the caller.
func (c Caller) Authorize(nodeID string) error {
	if len(c.NodeIDs) == 0 || slices.Contains(c.NodeIDs, nodeID) {
		return nil
	}
	return fsm.OutcomeInvalid.Errorf("the certificate is for NodeID %q and not for %q", c.NodeIDs, nodeID)
}

// RemoteCaller describes the remote end of an accepted or dialed stream. On a dialed stream, call it after the
// first successful read.
func (p *Port) RemoteCaller(conn net.Conn) Caller {
	remote := Caller{
		Source: netutil.AddrPort(conn.RemoteAddr()).Addr(),
		Local:  netutil.AddrPort(conn.LocalAddr()).Addr(),
	}
	for c := range netutil.Layers(conn) {
		if secured, ok := c.(interface{ ConnectionState() tls.ConnectionState }); ok {
			if chain := secured.ConnectionState().PeerCertificates; len(chain) > 0 {
				remote.Secured, remote.NodeIDs = true, p.config.Security.NodeIDs(chain[0])
			}
			return remote
		}
	}
	return remote
}

type callerKey struct{}

// CallerOf returns the caller of the RPC to which ctx belongs. It returns false for a request that
// originated on this node.
func CallerOf(ctx context.Context) (Caller, bool) {
	c, ok := ctx.Value(callerKey{}).(Caller)
	return c, ok
}

// withCaller adds the Caller of conn to the base context of its RPCs.
func (p *Port) withCaller(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, callerKey{}, p.RemoteCaller(conn))
}

// stream is an accepted connection.
type stream struct {
	net.Conn
	once    sync.Once
	release func() // frees the stream's quota slot
}

// startTLS performs the server side of the TLS handshake. Canceling ctx closes the connection.
func (s *stream) startTLS(ctx context.Context, security Security) error {
	raw := s.Conn
	conn := tls.Server(raw, security.ServerConfig())
	if err := conn.HandshakeContext(ctx); err != nil {
		return fmt.Errorf("TLS handshake failed: %w", err)
	}
	s.Conn = security.Watch(conn, raw)
	return nil
}

// NetConn returns the underlying connection.
func (s *stream) NetConn() net.Conn { return s.Conn }

// Close closes the connection and frees its quota slot.
func (s *stream) Close() error {
	defer s.once.Do(s.release)
	return s.Conn.Close()
}
