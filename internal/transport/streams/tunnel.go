package streams

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

const (
	// TunnelPath is the HTTP endpoint at which a client requests a tunnel.
	TunnelPath = "/forward"
	// TunnelUpgrade is the value of the Upgrade header in that request.
	TunnelUpgrade = "clusterkit-tunnel"
	// IdentityPath is the HTTP endpoint at which a client checks whether it has reached a given node.
	IdentityPath = "/identity"
	// TunnelSupportHeader is set in the response to GET /cluster by a node that serves both endpoints.
	TunnelSupportHeader = "Clusterkit-Forwarding"
	// TunnelHandshakeTimeout limits the opening of a tunnel between two nodes.
	TunnelHandshakeTimeout = 3 * time.Second

	// maxTunnelHeaderBytes limits the encoded TunnelHeader.
	maxTunnelHeaderBytes = 1 << 10
)

// The responses to a TunnelHeader. The values are part of the wire format.
const (
	tunnelStatusAccepted  byte = 1
	tunnelStatusWrongNode byte = 2
)

var errTunnelWrongNode = errors.New("another node now has its address")

// TunnelHeader describes a tunnel to the node at its end.
type TunnelHeader struct {
	// Target is the NodeID of that node.
	Target string `json:"target"`
	// Client and Entry are the remote and the local address of the client's connection to the forwarding node.
	Client string `json:"client"`
	Entry  string `json:"entry"`
}

// OpenTunnel runs the forwarding node's side of the handshake on conn. It closes conn if it fails, or if ctx is
// done first.
func OpenTunnel(ctx context.Context, conn net.Conn, header TunnelHeader) error {
	return tunnelHandshake(ctx, conn, func() error {
		encoded, _ := json.Marshal(header) // The type always has a JSON form.
		//#nosec G115 -- a NodeID and two addresses are short
		message := append(binary.BigEndian.AppendUint16(nil, uint16(len(encoded))), encoded...)
		if _, err := conn.Write(message); err != nil {
			return err
		}
		var status [1]byte
		if _, err := io.ReadFull(conn, status[:]); err != nil {
			return err
		}
		if status[0] != tunnelStatusAccepted {
			return errTunnelWrongNode
		}
		return nil
	})
}

// ReadTunnelHeader runs the target's side of the handshake on conn. self is the target's NodeID. It closes conn
// if it fails, or if ctx is done first.
func ReadTunnelHeader(ctx context.Context, conn net.Conn, self string) (header TunnelHeader, _ error) {
	err := tunnelHandshake(ctx, conn, func() error {
		var length uint16
		if err := binary.Read(conn, binary.BigEndian, &length); err != nil {
			return err
		}
		if length > maxTunnelHeaderBytes {
			return fmt.Errorf("tunnel: the header has %d bytes, and the limit is %d", length, maxTunnelHeaderBytes)
		}
		encoded := make([]byte, length)
		if _, err := io.ReadFull(conn, encoded); err != nil {
			return err
		}
		if err := json.Unmarshal(encoded, &header); err != nil {
			return fmt.Errorf("tunnel: header: %w", err)
		}
		if header.Target != self {
			_, err := conn.Write([]byte{tunnelStatusWrongNode})
			return errors.Join(errTunnelWrongNode, err)
		}
		_, err := conn.Write([]byte{tunnelStatusAccepted})
		return err
	})
	return header, err
}

// tunnelHandshake calls exchange within TunnelHandshakeTimeout, and closes conn unless it succeeds.
func tunnelHandshake(ctx context.Context, conn net.Conn, exchange func() error) error {
	ctx, cancel := context.WithTimeout(ctx, TunnelHandshakeTimeout)
	defer cancel()
	return netutil.Handshake(ctx, conn, exchange)
}

// tunnelConn is the target's end of a tunnel. It has the addresses of the client's connection.
//
// It must not have a NetConn method. The connection below it is authenticated as the forwarding node,
// and the HTTP API would find those credentials.
type tunnelConn struct {
	net.Conn
	client, entry netutil.TCPAddr
}

func (c *tunnelConn) RemoteAddr() net.Addr { return c.client }
func (c *tunnelConn) LocalAddr() net.Addr  { return c.entry }

// TunnelListener passes the tunnels that end at this node to its HTTP server. It is safe for concurrent use.
type TunnelListener struct {
	conns  chan net.Conn
	closed chan struct{}
	close  func()
}

// NewTunnelListener returns an open TunnelListener.
func NewTunnelListener() *TunnelListener {
	l := &TunnelListener{conns: make(chan net.Conn), closed: make(chan struct{})}
	l.close = sync.OnceFunc(func() { close(l.closed) })
	return l
}

// Deliver takes ownership of a tunnel after ReadTunnelHeader, and blocks until Accept has returned it. It closes
// the tunnel instead if ctx is done or the listener is closed.
func (l *TunnelListener) Deliver(ctx context.Context, conn net.Conn, header TunnelHeader) {
	select {
	case l.conns <- &tunnelConn{conn, netutil.TCPAddr(header.Client), netutil.TCPAddr(header.Entry)}:
		return
	case <-l.closed:
	case <-ctx.Done():
	}
	_ = conn.Close()
}

// Accept implements net.Listener.
func (l *TunnelListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener. Accepted tunnels stay open.
func (l *TunnelListener) Close() error {
	l.close()
	return nil
}

// Addr returns an empty address, because the listener has no socket.
func (l *TunnelListener) Addr() net.Addr { return netutil.TCPAddr("") }
