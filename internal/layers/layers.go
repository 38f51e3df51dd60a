// Package layers looks below connections that lie on others, as those of TLS do, and
// say so by a method NetConn.
package layers

import (
	"iter"
	"net"
	"net/netip"
)

// Of returns a connection, and then each that lies below the one before.
func Of(conn net.Conn) iter.Seq[net.Conn] {
	return func(yield func(net.Conn) bool) {
		for yield(conn) {
			over, ok := conn.(interface{ NetConn() net.Conn })
			if !ok {
				return
			}
			conn = over.NetConn()
		}
	}
}

// Find returns the highest connection of a type; false when there is none.
func Find[C net.Conn](conn net.Conn) (found C, ok bool) {
	for c := range Of(conn) {
		if found, ok = c.(C); ok {
			return found, true
		}
	}
	return found, false
}

// Listener returns a listener that lays what wrap makes over each connection of l.
func Listener(l net.Listener, wrap func(net.Conn) net.Conn) net.Listener { return &listener{l, wrap} }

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

// AddrPort returns one end of a connection, IPv4 as such. It is invalid for what has no
// IP address, as a Unix socket.
func AddrPort(a net.Addr) netip.AddrPort {
	if a == nil {
		return netip.AddrPort{}
	}
	at, _ := netip.ParseAddrPort(a.String())
	return netip.AddrPortFrom(at.Addr().Unmap(), at.Port())
}

// TLS is the first byte of a connection on which TLS begins: of a handshake record.
const TLS = 0x16

// Unread returns a connection whose reader gets first what was read of conn already.
// It keeps read.
func Unread(conn net.Conn, read []byte) net.Conn { return &unread{Conn: conn, read: read} }

type unread struct {
	net.Conn
	read []byte
}

// NetConn returns the connection below.
func (u *unread) NetConn() net.Conn { return u.Conn }

// Read returns what was read before, then what comes.
func (u *unread) Read(b []byte) (int, error) {
	if len(u.read) == 0 {
		return u.Conn.Read(b)
	}
	n := copy(b, u.read)
	if u.read = u.read[n:]; len(u.read) == 0 {
		u.read = nil
	}
	return n, nil
}

// Reset ends a connection by a reset of the lowest one. An end of stream would say of a
// crash link that the process is gone, and TLS's close_notify reads like one.
func Reset(conn net.Conn) {
	for c := range Of(conn) {
		if r, ok := c.(interface{ SetLinger(sec int) error }); ok {
			_ = r.SetLinger(0)
			_ = c.Close()
		}
	}
	_ = conn.Close()
}
