// Package tunnel carries a client's connection through one node to another, for a client that can reach
// only the first.
//
//	client ── POST /forward?node=B ──▶ node A ── cluster port: Header ──▶ node B
//	       ◀────────── TLS, the token and HTTP requests, end to end ──────────▶
//
// Suppose that a client reaches node A through a published port, and needs a key on node B. It asks A for a tunnel, and
// then starts TLS and sends its token through it, as on a new connection to B. Node A only copies bytes. Node B serves
// them like a new, unauthenticated connection to its HTTP API, so the client has exactly the rights that it would have
// if it connected directly, and none of A's.
//
// On the cluster port, A sends the Header as JSON after a two-byte length, and B responds with one byte.
package tunnel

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
	// Path is the HTTP endpoint at which a client requests a tunnel.
	Path = "/forward"
	// Upgrade is the value of the Upgrade header in that request.
	Upgrade = "clusterkit-tunnel"
	// IdentityPath is the HTTP endpoint at which a client checks whether it has reached a given node.
	IdentityPath = "/identity"
	// SupportHeader is set in the response to GET /cluster by a node that serves both endpoints.
	SupportHeader = "Clusterkit-Forwarding"
	// HandshakeTimeout limits the opening of a tunnel between two nodes.
	HandshakeTimeout = 3 * time.Second

	// maxHeaderBytes limits the encoded Header.
	maxHeaderBytes = 1 << 10
)

// The responses to a Header. The values are part of the wire format.
const (
	statusAccepted  byte = 1
	statusWrongNode byte = 2
)

var errWrongNode = errors.New("another node now has its address")

// Header describes a tunnel to the node at its end.
type Header struct {
	// Target is the NodeID of that node.
	Target string `json:"target"`
	// Client and Entry are the remote and the local address of the client's connection to the forwarding node.
	Client string `json:"client"`
	Entry  string `json:"entry"`
}

// Open runs the forwarding node's side of the handshake on conn. It closes conn if it fails, or if ctx is
// done first.
func Open(ctx context.Context, conn net.Conn, header Header) error {
	return handshake(ctx, conn, func() error {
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
		if status[0] != statusAccepted {
			return errWrongNode
		}
		return nil
	})
}

// ReadHeader runs the target's side of the handshake on conn. self is the target's NodeID. It closes conn if it
// fails, or if ctx is done first.
func ReadHeader(ctx context.Context, conn net.Conn, self string) (header Header, _ error) {
	err := handshake(ctx, conn, func() error {
		var length uint16
		if err := binary.Read(conn, binary.BigEndian, &length); err != nil {
			return err
		}
		if length > maxHeaderBytes {
			return fmt.Errorf("tunnel: the header has %d bytes, and the limit is %d", length, maxHeaderBytes)
		}
		encoded := make([]byte, length)
		if _, err := io.ReadFull(conn, encoded); err != nil {
			return err
		}
		if err := json.Unmarshal(encoded, &header); err != nil {
			return fmt.Errorf("tunnel: header: %w", err)
		}
		if header.Target != self {
			_, err := conn.Write([]byte{statusWrongNode})
			return errors.Join(errWrongNode, err)
		}
		_, err := conn.Write([]byte{statusAccepted})
		return err
	})
	return header, err
}

// handshake calls exchange within HandshakeTimeout, and closes conn unless it succeeds.
func handshake(ctx context.Context, conn net.Conn, exchange func() error) error {
	ctx, cancel := context.WithTimeout(ctx, HandshakeTimeout)
	defer cancel()
	return netutil.Handshake(ctx, conn, exchange)
}

// Relay copies data between two connections until either ends or ctx is done. It then closes both.
func Relay(ctx context.Context, a, b net.Conn) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var copies sync.WaitGroup
	defer copies.Wait()
	for _, ends := range [][2]net.Conn{{a, b}, {b, a}} {
		copies.Go(func() {
			defer cancel()
			_, _ = io.Copy(ends[0], ends[1]) // The other side sees the failure as a closed connection.
		})
	}
	<-ctx.Done()
	_ = a.Close()
	_ = b.Close()
}

// clientConn is the target's end of a tunnel. It has the addresses of the client's connection.
//
// It must not have a NetConn method. The connection below it is authenticated as the forwarding node,
// and the HTTP API would find those credentials.
type clientConn struct {
	net.Conn
	client, entry netutil.TCPAddr
}

func (c *clientConn) RemoteAddr() net.Addr { return c.client }
func (c *clientConn) LocalAddr() net.Addr  { return c.entry }

// Listener passes the tunnels that end at this node to its HTTP server. It is safe for concurrent use.
type Listener struct {
	conns  chan net.Conn
	closed chan struct{}
	close  func()
}

// NewListener returns an open Listener.
func NewListener() *Listener {
	l := &Listener{conns: make(chan net.Conn), closed: make(chan struct{})}
	l.close = sync.OnceFunc(func() { close(l.closed) })
	return l
}

// Deliver takes ownership of a tunnel after ReadHeader, and blocks until Accept has returned it. It closes the
// tunnel instead if ctx is done or the listener is closed.
func (l *Listener) Deliver(ctx context.Context, conn net.Conn, header Header) {
	select {
	case l.conns <- &clientConn{conn, netutil.TCPAddr(header.Client), netutil.TCPAddr(header.Entry)}:
		return
	case <-l.closed:
	case <-ctx.Done():
	}
	_ = conn.Close()
}

// Accept implements net.Listener.
func (l *Listener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener. Accepted tunnels stay open.
func (l *Listener) Close() error {
	l.close()
	return nil
}

// Addr returns an empty address, because the listener has no socket.
func (l *Listener) Addr() net.Addr { return netutil.TCPAddr("") }
