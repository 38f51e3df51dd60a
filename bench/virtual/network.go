package main

import (
	"context"
	"net"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit"
)

// countingNetwork counts the bytes that a node sends, without the headers of TCP, UDP and IP.
type countingNetwork struct {
	clusterkit.Network
	sent *atomic.Int64
}

func (n countingNetwork) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := n.Network.DialContext(ctx, addr)
	if err != nil {
		return nil, err
	}
	return countingConn{conn, n.sent}, nil
}

func (n countingNetwork) Listen(addr string) (net.Listener, error) {
	listener, err := n.Network.Listen(addr)
	if err != nil {
		return nil, err
	}
	return countingListener{listener, n.sent}, nil
}

func (n countingNetwork) ListenPacket(addr string) (net.PacketConn, error) {
	conn, err := n.Network.ListenPacket(addr)
	if err != nil {
		return nil, err
	}
	return countingPacketConn{conn, n.sent}, nil
}

type countingListener struct {
	net.Listener
	sent *atomic.Int64
}

func (l countingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return countingConn{conn, l.sent}, nil
}

type countingConn struct {
	net.Conn
	sent *atomic.Int64
}

func (c countingConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	c.sent.Add(int64(n))
	return n, err
}

// NetConn lets the node reset the connection. A normal close of a crash link would be evidence of a crash.
func (c countingConn) NetConn() net.Conn { return c.Conn }

type countingPacketConn struct {
	net.PacketConn
	sent *atomic.Int64
}

func (c countingPacketConn) WriteTo(b []byte, to net.Addr) (int, error) {
	n, err := c.PacketConn.WriteTo(b, to)
	c.sent.Add(int64(n))
	return n, err
}
