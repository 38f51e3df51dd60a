package node

import (
	"context"
	"fmt"
	"net"
	"sync"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/auth/localauth"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
	"github.com/skshohagmiah/clusterkit/internal/transport/tunnel"
)

// ListenStream returns a listener for the streams that other nodes open with DialStream.
// It returns topology.ErrConflict if the protocol already has a listener.
func (c *Connections) ListenStream(protocol string) (net.Listener, error) {
	return listenForProtocol(&c.peerStreams, protocol)
}

// ListenClients is like ListenStream for the streams that programs outside the cluster open at HTTPAddr.
func (c *Connections) ListenClients(protocol string) (net.Listener, error) {
	return listenForProtocol(&c.clientStreams, protocol)
}

// AcceptStream performs the stream handshake on a client's connection, and passes it to the protocol's
// listener. The connection must carry its authenticated client; see access.OfConn.
func (c *Connections) AcceptStream(conn net.Conn) {
	if access.OfConn(conn) == nil {
		_ = conn.Close() // Without a client, the stream would have the rights of a node.
		return
	}
	c.clientStreams.ServeConn(c.lifetime, conn, c.config.NodeID, func(net.Conn, string) error { return nil })
}

// listenForProtocol registers a listener with a stream multiplexer.
func listenForProtocol(mux *streams.Mux, protocol string) (net.Listener, error) {
	if err := validateProtocol(protocol); err != nil {
		return nil, err
	}
	l, ok := mux.Listen(protocol)
	if !ok {
		return nil, fmt.Errorf("%w: this node already listens for streams of %q: Close that listener first",
			topology.ErrConflict, protocol)
	}
	return l, nil
}

// DialStream opens a stream to a node that has called ListenStream for the protocol.
func (c *Connections) DialStream(ctx context.Context, nodeID, protocol string) (*streams.Stream, error) {
	if err := validateProtocol(protocol); err != nil {
		return nil, err
	}
	c.pool.Watch(nodeID) // The application decides when its own streams end.
	return c.dialStream(ctx, peer.App, nodeID, protocol)
}

// authenticateStream returns an error unless the remote end of conn may act as the given node.
func (m *member) authenticateStream(conn net.Conn, nodeID string) error {
	return m.port.RemoteCaller(conn).Authorize(nodeID)
}

// connect dials the cluster port of a node, and checks that the remote end may act as that node.
func (m *member) connect(ctx context.Context, kind peer.Kind, target *topology.Node) (net.Conn, error) {
	addr, _ := m.peers.resolveRaftAddr(target.UUID) // A registered node always has an address.
	conn, err := m.port.Dial(ctx, kind, addr)
	if err != nil {
		return nil, err
	}
	if err := m.authenticateStream(conn, target.ID); err != nil {
		_ = conn.Close()
		// Do not wrap err, which is a permanent error. The address from gossip may be stale, so a retry can succeed.
		return nil, fmt.Errorf("at %s %v", addr, err)
	}
	return conn, nil
}

// dialStream opens a stream of the given kind on a node's cluster port, and performs the stream handshake.
func (c *Connections) dialStream(
	ctx context.Context, kind peer.Kind, nodeID, protocol string,
) (*streams.Stream, error) {
	t := c.ownership.Topology()
	m := c.member.Load()
	if !t.Bootstrapped() || m == nil {
		return nil, ErrNotReady
	}
	target := t.Node(nodeID)
	if target == nil {
		return nil, fmt.Errorf("%w: there is no node %q: Snapshot lists the nodes", topology.ErrNotFound, nodeID)
	}
	ctx, cancel := context.WithTimeout(ctx, streams.HandshakeTimeout)
	defer cancel()
	conn, err := m.connect(ctx, kind, target)
	if err != nil {
		return nil, fmt.Errorf("clusterkit: stream of %q to %s: %w", protocol, nodeID, err)
	}
	stream, err := streams.Open(ctx, conn, protocol, m.record.ID, nodeID)
	if err != nil {
		return nil, fmt.Errorf("clusterkit: stream of %q to %s: %w", protocol, nodeID, err)
	}
	return stream, nil
}

// maxProtocolBytes is the maximum length of a protocol name.
const maxProtocolBytes = 64

// validateProtocol checks the length of a protocol name.
func validateProtocol(name string) error {
	if len(name) == 0 || len(name) > maxProtocolBytes {
		return fmt.Errorf("%w: the protocol %q has %d bytes: use 1 to 64", topology.ErrInvalid, name, len(name))
	}
	return nil
}

// DialTunnel opens a tunnel to the HTTP API of the member header.Target. It dials only that member's cluster port.
func (c *Connections) DialTunnel(ctx context.Context, header tunnel.Header) (net.Conn, error) {
	m := c.member.Load()
	target := c.ownership.Topology().Node(header.Target)
	if m == nil || target == nil {
		return nil, fmt.Errorf("%s does not know that node", c.config.NodeID)
	}
	ctx, cancel := context.WithTimeout(ctx, tunnel.HandshakeTimeout)
	defer cancel()
	c.pool.Watch(target.ID)
	conn, err := m.connect(ctx, peer.Tunnel, target)
	if err != nil {
		return nil, err
	}
	if err := tunnel.Open(ctx, conn, header); err != nil {
		return nil, fmt.Errorf("tunnel to %s: %w", conn.RemoteAddr(), err)
	}
	return conn, nil
}

// DialService connects to one of this node's Options.Services.
func (c *Connections) DialService(ctx context.Context, name string) (net.Conn, error) {
	addr, ok := (*c.services.Load())[name]
	if !ok {
		return nil, fmt.Errorf("%s has not registered that service", c.config.NodeID)
	}
	ctx, cancel := context.WithTimeout(ctx, tunnel.HandshakeTimeout)
	defer cancel()
	return c.ports.Network.DialContext(ctx, addr)
}

// Relay copies data between a client and its destination, until either disconnects or the node terminates.
func (c *Connections) Relay(client, destination net.Conn) {
	tunnel.Relay(c.lifetime, client, destination)
}

// acceptTunnels passes the tunnels that other nodes open to the HTTP server, until the cluster port closes.
func (c *Connections) acceptTunnels(ctx context.Context, source net.Listener) error {
	var handshakes sync.WaitGroup
	defer handshakes.Wait()
	for {
		conn, err := source.Accept()
		if err != nil {
			return nil // The port reports why it has closed.
		}
		handshakes.Go(func() {
			header, err := tunnel.ReadHeader(ctx, conn, c.config.NodeID)
			if err != nil {
				return // The forwarding node reports the failure to the client.
			}
			if !localauth.IsSameHost(conn) {
				// A client on the forwarding node's machine is not on this one, and must not
				// start local authentication, which reveals the path of DataDir.
				header.Entry = ""
			}
			c.tunnels.Deliver(ctx, conn, header)
		})
	}
}
