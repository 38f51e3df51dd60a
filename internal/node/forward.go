package node

import (
	"context"
	"fmt"
	"net"
	"sync"

	"github.com/skshohagmiah/clusterkit/internal/auth/localauth"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/internal/transport/tunnel"
)

// DialTunnel opens a tunnel to the HTTP API of the member header.Target. It dials only that member's cluster port.
func (n *Node) DialTunnel(ctx context.Context, header tunnel.Header) (net.Conn, error) {
	m := n.member.Load()
	target := n.Topology().Node(header.Target)
	if m == nil || target == nil {
		return nil, fmt.Errorf("%s does not know that node", n.config.NodeID)
	}
	addr, _ := m.peers.resolveRaftAddr(target.UUID) // A registered node always has an address.
	ctx, cancel := context.WithTimeout(ctx, tunnel.HandshakeTimeout)
	defer cancel()
	conn, err := m.port.Dial(ctx, peer.Tunnel, addr)
	if err != nil {
		return nil, err
	}
	if err := m.port.RemoteCaller(conn).Authorize(target.ID); err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("at %s %w", addr, err)
	}
	if err := tunnel.Open(ctx, conn, header); err != nil {
		return nil, fmt.Errorf("tunnel to %s: %w", addr, err)
	}
	return conn, nil
}

// DialService connects to one of this node's Options.Services.
func (n *Node) DialService(ctx context.Context, name string) (net.Conn, error) {
	addr, ok := n.config.Services[name]
	if !ok {
		return nil, fmt.Errorf("%s has not registered that service", n.config.NodeID)
	}
	ctx, cancel := context.WithTimeout(ctx, tunnel.HandshakeTimeout)
	defer cancel()
	return n.ports.Network.DialContext(ctx, addr)
}

// Relay copies data between a client and its destination, until either disconnects or the node terminates.
func (n *Node) Relay(client, destination net.Conn) { tunnel.Relay(n.ctx, client, destination) }

// acceptTunnels passes the tunnels that other nodes open to the HTTP server, until the cluster port closes.
func (n *Node) acceptTunnels(ctx context.Context, source net.Listener) error {
	var handshakes sync.WaitGroup
	defer handshakes.Wait()
	for {
		conn, err := source.Accept()
		if err != nil {
			return nil // The port reports why it has closed.
		}
		handshakes.Go(func() {
			header, err := tunnel.ReadHeader(ctx, conn, n.config.NodeID)
			if err != nil {
				return // The forwarding node reports the failure to the client.
			}
			if !localauth.IsSameHost(conn) {
				// A client on the forwarding node's machine is not on this one, and must not
				// start local authentication, which reveals the path of DataDir.
				header.Entry = ""
			}
			n.tunnels.Deliver(ctx, conn, header)
		})
	}
}
