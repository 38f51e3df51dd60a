package simnet

import (
	"net"
	"os"
	"sync"
	"time"
)

// packetQueueSize is the number of packets that a socket buffers. It drops further packets.
const packetQueueSize = 1024

// ListenPacket opens a packet socket.
func (h *Host) ListenPacket(addr string) (net.PacketConn, error) {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	port, err := h.bind(addr, func(p int) bool { return h.packetConns[p] != nil })
	if err != nil {
		return nil, err
	}
	p := &packetConn{host: h, port: port}
	p.wake.L = &p.mu
	h.packetConns[port] = p
	return p, nil
}

type packet struct {
	data []byte
	from net.Addr
}

// packetConn implements net.PacketConn.
type packetConn struct {
	host *Host
	port int

	mu           sync.Mutex
	wake         sync.Cond
	queue        []packet
	closed       bool
	readDeadline deadline
}

var _ net.PacketConn = (*packetConn)(nil)

func (p *packetConn) ReadFrom(b []byte) (int, net.Addr, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		switch {
		case p.closed:
			return 0, nil, &net.OpError{Op: "read", Net: "sim", Err: net.ErrClosed}
		case p.readDeadline.expired():
			return 0, nil, &net.OpError{Op: "read", Net: "sim", Err: os.ErrDeadlineExceeded}
		case len(p.queue) > 0:
			pkt := p.queue[0]
			p.queue = p.queue[1:]
			return copy(b, pkt.data), pkt.from, nil
		}
		p.wake.Wait()
	}
}

// WriteTo sends a packet. As with UDP, it reports no error if the packet is dropped.
func (p *packetConn) WriteTo(b []byte, to net.Addr) (int, error) {
	p.mu.Lock()
	closed := p.closed
	p.mu.Unlock()
	if closed {
		return 0, &net.OpError{Op: "write", Net: "sim", Err: net.ErrClosed}
	}
	udpAddr, ok := to.(*net.UDPAddr)
	if !ok {
		return 0, &net.OpError{
			Op: "write", Net: "sim", Err: &net.AddrError{Err: "not a UDP address", Addr: to.String()},
		}
	}
	n := p.host.network
	ip := udpAddr.IP.String()
	delay, open := n.samplePath(p.host.ip, ip)
	n.mu.Lock()
	lost := n.rng.Float64() < n.loss
	n.mu.Unlock()
	if !open || lost || !n.fitsMTU(p.host.ip, ip, len(b)) {
		return len(b), nil
	}
	pkt := packet{data: append([]byte(nil), b...), from: p.LocalAddr()}
	time.AfterFunc(delay, func() {
		n.mu.Lock()
		var target *packetConn
		if h := n.hosts[ip]; h != nil {
			target = h.packetConns[udpAddr.Port]
		}
		n.mu.Unlock()
		if target != nil {
			target.deliver(pkt)
		}
	})
	return len(b), nil
}

func (p *packetConn) deliver(pkt packet) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.closed && len(p.queue) < packetQueueSize {
		p.queue = append(p.queue, pkt)
		p.wake.Signal()
	}
}

func (p *packetConn) Close() error {
	p.host.network.mu.Lock()
	if p.host.packetConns[p.port] == p {
		delete(p.host.packetConns, p.port)
	}
	p.host.network.mu.Unlock()
	p.abort()
	return nil
}

func (p *packetConn) abort() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	if p.readDeadline.timer != nil {
		p.readDeadline.timer.Stop()
	}
	p.wake.Broadcast()
}

func (p *packetConn) LocalAddr() net.Addr {
	return &net.UDPAddr{IP: net.ParseIP(p.host.ip), Port: p.port}
}

func (p *packetConn) SetReadDeadline(t time.Time) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.readDeadline.timer != nil {
		p.readDeadline.timer.Stop()
		p.readDeadline.timer = nil
	}
	p.readDeadline.at = t
	if !t.IsZero() {
		p.readDeadline.timer = time.AfterFunc(time.Until(t), p.wake.Broadcast)
	}
	p.wake.Broadcast()
	return nil
}

func (p *packetConn) SetDeadline(t time.Time) error    { return p.SetReadDeadline(t) }
func (p *packetConn) SetWriteDeadline(time.Time) error { return nil }
