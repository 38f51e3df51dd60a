// Package netutil has the operations on a network connection that our protocols share. It wraps and unwraps a
// connection, sets its socket options, limits the time of a handshake or a transfer, and exchanges JSON messages.
//
// A wrapper exposes the connection that it wraps through a NetConn method, as tls.Conn does.
package netutil

import (
	"context"
	"io"
	"iter"
	"net"
	"net/netip"
	"sync"
	"time"
)

// Layers yields conn and then each connection that it wraps, from the outermost to the innermost.
func Layers(conn net.Conn) iter.Seq[net.Conn] {
	return func(yield func(net.Conn) bool) {
		for yield(conn) {
			wrapper, ok := conn.(interface{ NetConn() net.Conn })
			if !ok {
				return
			}
			conn = wrapper.NetConn()
		}
	}
}

// Find returns the outermost connection of type C among conn and the connections that it wraps.
func Find[C net.Conn](conn net.Conn) (found C, ok bool) {
	for c := range Layers(conn) {
		if match, ok := c.(C); ok {
			return match, true
		}
	}
	return found, false
}

// WrapListener returns a listener that applies wrap to each connection that l accepts.
func WrapListener(l net.Listener, wrap func(net.Conn) net.Conn) net.Listener {
	return &listener{l, wrap}
}

type listener struct {
	net.Listener
	wrap func(net.Conn) net.Conn
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return l.wrap(conn), nil
}

// AddrPort converts a to a netip.AddrPort, and unmaps an IPv4-mapped IPv6 address. The result is
// invalid if a has no IP address, as with a Unix socket.
func AddrPort(a net.Addr) netip.AddrPort {
	if a == nil {
		return netip.AddrPort{}
	}
	parsed, _ := netip.ParseAddrPort(a.String())
	return netip.AddrPortFrom(parsed.Addr().Unmap(), parsed.Port())
}

// TCPAddr is a net.Addr for a host:port that need not be resolved.
type TCPAddr string

// Network returns "tcp".
func (TCPAddr) Network() string { return "tcp" }

// String returns the host:port.
func (a TCPAddr) String() string { return string(a) }

// TLSHandshakeByte is the first byte that a TLS client sends: the record type "handshake" (RFC 8446, section 5.1).
const TLSHandshakeByte = 0x16

// WithPrefix returns a connection whose reads return prefix first and then continue with conn. Use it to
// put back bytes that were read to detect the protocol. The connection takes ownership of prefix.
func WithPrefix(conn net.Conn, prefix []byte) net.Conn {
	return &prefixConn{Conn: conn, prefix: prefix}
}

type prefixConn struct {
	net.Conn
	prefix []byte
}

// NetConn returns the wrapped connection.
func (c *prefixConn) NetConn() net.Conn { return c.Conn }

// Read implements net.Conn.
func (c *prefixConn) Read(b []byte) (int, error) {
	if len(c.prefix) == 0 {
		return c.Conn.Read(b)
	}
	n := copy(b, c.prefix)
	c.prefix = c.prefix[n:]
	if len(c.prefix) == 0 {
		c.prefix = nil // release the buffer
	}
	return n, nil
}

// Resettable is a connection that can be closed with a TCP reset.
type Resettable interface {
	net.Conn
	SetLinger(sec int) error
}

// Reset aborts conn with a TCP reset on the underlying socket. An orderly close is not always safe:
// on a crash-detection connection, the peer takes EOF or a TLS close_notify to mean that this process exited.
func Reset(conn net.Conn) {
	if socket, ok := Find[Resettable](conn); ok {
		_ = socket.SetLinger(0)
		_ = socket.Close()
	}
	_ = conn.Close()
}

// Handshake calls exchange, and interrupts its I/O on conn when ctx is done. It returns the error of exchange or
// the cause of ctx, and closes conn unless the result is nil.
func Handshake(ctx context.Context, conn net.Conn, exchange func() error) error {
	// A deadline in the past interrupts blocked I/O.
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	err := exchange()
	if !stop() {
		err = context.Cause(ctx) // conn is unusable even if exchange succeeded: its deadline is being set
	}
	if err != nil {
		_ = conn.Close()
	}
	return err
}

// ReadShortString reads a string that follows its length of one byte. The errors are those of io.ReadFull.
func ReadShortString(r io.Reader) (string, error) {
	var n [1]byte
	if _, err := io.ReadFull(r, n[:]); err != nil {
		return "", err
	}
	b := make([]byte, n[0])
	_, err := io.ReadFull(r, b)
	return string(b), err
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
