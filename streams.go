package clusterkit

import (
	"context"
	"net"
)

// Stream is a connection between two nodes, made over the cluster port.
type Stream interface {
	net.Conn
	// NodeID returns the ID of the remote node. The ID is authenticated only if that node's
	// certificate contains it. Otherwise it is the ID that the remote node claims.
	NodeID() string
}

// ListenStream returns a listener for the streams that nodes open with DialStream. A stream can carry
// any protocol, such as HTTP or gRPC. It needs no additional port or certificate, and has the same
// protection as the cluster port; see docs/security.md.
//
// Each accepted connection is a Stream. The caller must close it, because closing the listener does
// not. Accept returns net.ErrClosed after the node has stopped.
//
// ListenStream may be called at any time. Call it before Start, so that early dials succeed.
// The protocol name has 1 to 64 bytes. The error is ErrConflict if the name already has a listener.
func (c *ClusterKit) ListenStream(protocol string) (net.Listener, error) {
	return c.node.Connections.ListenStream(protocol)
}

// ListenClients is like ListenStream, but accepts streams from programs outside the cluster.
// They connect to Options.HTTPAddr with DialStream of package client. The NodeID of their streams
// is empty.
//
// A client must present Security.AuthToken or a client certificate, or prove that it can read this
// node's DataDir. With Security.Insecure and no AuthToken, any client may connect. A client with one
// of Security.Roles may connect only if ClientRole.Streams lists the protocol.
func (c *ClusterKit) ListenClients(protocol string) (net.Listener, error) {
	return c.node.Connections.ListenClients(protocol)
}

// DialStream opens a stream to a node that has called ListenStream with the same protocol. The target
// may be this node. DialStream returns when the target has accepted the stream, and times out after
// five seconds or when ctx is done. The caller must close the stream.
//
// The error is ErrNotReady before this node has a topology, and ErrInvalid if the target is not a
// member. All other errors are temporary.
func (c *ClusterKit) DialStream(ctx context.Context, nodeID, protocol string) (Stream, error) {
	stream, err := c.node.Connections.DialStream(ctx, nodeID, protocol)
	if err != nil {
		return nil, err
	}
	return stream, nil
}
