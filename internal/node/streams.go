package node

import (
	"context"
	"fmt"
	"net"

	"github.com/skshohagmiah/clusterkit/internal/peer"
	"github.com/skshohagmiah/clusterkit/internal/streams"
	"github.com/skshohagmiah/clusterkit/topology"
)

// ListenStream accepts the streams that nodes open by DialStream for a protocol.
func (n *Node) ListenStream(protocol string) (net.Listener, error) {
	return listen(&n.streams, protocol)
}

// ListenClients accepts those that programs outside the cluster open at HTTPAddr.
func (n *Node) ListenClients(protocol string) (net.Listener, error) {
	return listen(&n.clients, protocol)
}

// Take greets one of them: who speaks was asked by the HTTP API.
func (n *Node) Take(conn net.Conn) {
	n.clients.Take(n.ctx, conn, n.config.NodeID, func(net.Conn, string) error { return nil })
}

func listen(from *streams.Switch, protocol string) (net.Listener, error) {
	if err := checkProtocol(protocol); err != nil {
		return nil, err
	}
	l, ok := from.Listen(protocol)
	if !ok {
		return nil, fmt.Errorf("%w: this node listens for streams of %q already: Close that listener first",
			topology.ErrConflict, protocol)
	}
	return l, nil
}

// DialStream opens a stream to a node whose program listens for the protocol.
func (n *Node) DialStream(ctx context.Context, nodeID, protocol string) (*streams.Stream, error) {
	if err := checkProtocol(protocol); err != nil {
		return nil, err
	}
	v, m := n.view.Load(), n.member.Load()
	if v == nil || m == nil {
		return nil, ErrNotReady
	}
	to := v.topology.Node(nodeID)
	if to == nil {
		return nil, fmt.Errorf("%w: there is no node %q: see Snapshot for those there are", topology.ErrNotFound,
			nodeID)
	}
	addr, _ := m.resolve(to.UUID) // known: the node is registered
	ctx, cancel := context.WithTimeout(ctx, streams.Within)
	defer cancel()
	conn, err := m.port.Dial(ctx, peer.App, addr)
	if err != nil {
		return nil, fmt.Errorf("clusterkit: stream of %q to %s: %w", protocol, nodeID, err)
	}
	if err := m.port.Far(conn).SpeaksFor(nodeID); err != nil {
		_ = conn.Close()
		// Not wrapped: gossip has led astray, and another try may find the node.
		return nil, fmt.Errorf("clusterkit: stream of %q to %s: at %s %v", protocol, nodeID, addr, err)
	}
	s, err := streams.Greet(ctx, conn, protocol, m.record.ID, nodeID)
	if err != nil {
		return nil, fmt.Errorf("clusterkit: stream of %q to %s: %w", protocol, nodeID, err)
	}
	return s, nil
}

func checkProtocol(name string) error {
	if len(name) == 0 || len(name) > 64 {
		return fmt.Errorf("%w: the protocol %q has %d bytes: use 1 to 64", topology.ErrInvalid, name, len(name))
	}
	return nil
}
