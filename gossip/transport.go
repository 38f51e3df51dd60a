package gossip

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// Network opens the sockets of a node. Addresses have the form host:port. The methods may be
// called concurrently.
type Network interface {
	// Listen opens a TCP listener.
	Listen(addr string) (net.Listener, error)
	// ListenPacket opens a UDP socket.
	ListenPacket(addr string) (net.PacketConn, error)
	// DialContext opens a TCP connection. It must return when ctx is done.
	DialContext(ctx context.Context, addr string) (net.Conn, error)
}

const (
	// readBufferBytes exceeds maxPacket, so that an oversized packet is detected instead of truncated
	// to fit.
	readBufferBytes = 2 * maxPacket
	// packetQueueLen is how many packets may wait for memberlist. Further packets are dropped.
	packetQueueLen = 1024
	// socketBufferBytes is the requested size of the kernel's UDP receive buffer.
	socketBufferBytes = 2 << 20
)

// transport implements memberlist.Transport on a Network.
type transport struct {
	network    Network
	labelBytes int // the size of the label that starts each packet and each inbound stream
	packetConn net.PacketConn
	listener   net.Listener
	packetCh   chan *memberlist.Packet
	streamCh   chan net.Conn
	ctx        context.Context // canceled by halt, which aborts dials and stops accepting streams
	halt       context.CancelFunc
	wg         sync.WaitGroup
}

// bindAttempts is how many ports to try for port 0. The port must be free for both TCP and UDP.
const bindAttempts = 20

// newTransport listens on addr, for a memberlist with the given label.
func newTransport(n Network, addr, label string, logger *slog.Logger) (*transport, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, fmt.Errorf("gossip: GossipAddr %q: %w", addr, err)
	}
	for try := 1; ; try++ {
		t, err := bindTransport(n, host, port)
		if err == nil {
			t.labelBytes = 2 + len(label) // A type and a length precede it.
			t.listener = limitStreams(t.listener, t.labelBytes, logger)
			t.wg.Go(t.readPackets)
			t.wg.Go(t.acceptLoop)
			return t, nil
		}
		if port != "0" || try == bindAttempts {
			return nil, fmt.Errorf("gossip: listen on GossipAddr %s: "+
				"%w (is another process using it? choose another GossipAddr)", addr, err)
		}
	}
}

func bindTransport(n Network, host, port string) (*transport, error) {
	streams, err := n.Listen(net.JoinHostPort(host, port))
	if err != nil {
		return nil, err
	}
	_, boundPort, _ := net.SplitHostPort(streams.Addr().String())
	packets, err := n.ListenPacket(net.JoinHostPort(host, boundPort))
	if err != nil {
		return nil, errors.Join(err, streams.Close())
	}
	if u, ok := packets.(interface{ SetReadBuffer(int) error }); ok {
		_ = u.SetReadBuffer(socketBufferBytes) // the kernel may allow less
	}
	ctx, halt := context.WithCancel(context.Background())
	return &transport{
		ctx: ctx, halt: halt, network: n, packetConn: packets, listener: streams,
		packetCh: make(chan *memberlist.Packet, packetQueueLen), streamCh: make(chan net.Conn),
	}, nil
}

// addr is the host:port on which the transport listens.
func (t *transport) addr() string { return t.listener.Addr().String() }

func (t *transport) readPackets() {
	buf := make([]byte, readBufferBytes)
	for {
		n, from, err := t.packetConn.ReadFrom(buf)
		receivedAt := time.Now()
		if err != nil {
			if t.ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
				return
			}
			continue // for example, an ICMP error for an earlier packet
		}
		if n == 0 || n > maxPacket || isPadded(buf[:n], t.labelBytes) {
			continue // No node has sent it.
		}
		select {
		case t.packetCh <- &memberlist.Packet{Buf: append([]byte(nil), buf[:n]...), From: from, Timestamp: receivedAt}:
		default:
		}
	}
}

func (t *transport) acceptLoop() {
	for {
		c, err := t.listener.Accept()
		if err != nil {
			return // the listener is closed
		}
		select {
		case t.streamCh <- c:
		case <-t.ctx.Done():
			_ = c.Close()
			return
		}
	}
}

// FinalAdvertiseAddr returns the configured address unchanged.
func (t *transport) FinalAdvertiseAddr(ip string, port int) (net.IP, int, error) {
	parsed := net.ParseIP(ip)
	if parsed == nil {
		return nil, 0, fmt.Errorf("gossip: cannot advertise %q: it is not an IP address", ip)
	}
	if v4 := parsed.To4(); v4 != nil {
		parsed = v4
	}
	return parsed, port, nil
}

// WriteTo sends one packet.
func (t *transport) WriteTo(b []byte, addr string) (time.Time, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return time.Time{}, err
	}
	_, err = t.packetConn.WriteTo(b, net.UDPAddrFromAddrPort(to))
	return time.Now(), err
}

// PacketCh returns the channel of inbound packets.
func (t *transport) PacketCh() <-chan *memberlist.Packet { return t.packetCh }

// StreamCh returns the channel of inbound streams.
func (t *transport) StreamCh() <-chan net.Conn { return t.streamCh }

// DialTimeout opens a stream.
func (t *transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(t.ctx, timeout)
	defer cancel()
	conn, err := t.network.DialContext(ctx, addr)
	if err != nil {
		return nil, err
	}
	return &limitedConn{Conn: conn}, nil
}

// Shutdown closes the sockets and waits for the readers.
func (t *transport) Shutdown() error {
	t.halt()
	err := errors.Join(t.packetConn.Close(), t.listener.Close())
	t.wg.Wait()
	return err
}

// advertiseAddr returns the IP address and port to advertise. memberlist cannot advertise a host name,
// so if addr contains one, the result is the IP address in bound, the transport's listening address.
func advertiseAddr(addr, bound string) (string, int, error) {
	host, _, _ := net.SplitHostPort(addr) // already validated by newTransport
	ip := net.ParseIP(host)
	if host == "" || ip.IsUnspecified() {
		return "", 0, errors.New("the host is unspecified; use an address that other nodes can reach, such as 10.0.0.5")
	}
	boundAddr, err := netip.ParseAddrPort(bound)
	if ip == nil {
		host = boundAddr.Addr().String()
	}
	return host, int(boundAddr.Port()), err
}
