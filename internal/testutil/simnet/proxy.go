package simnet

import (
	"context"
	"net"
	"net/netip"
	"strconv"
	"sync"

	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

// Proxy publishes a port of its host, as a load balancer or Docker's userland proxy does. It terminates
// streams, and relays each to the next backend in turn. It does not check the health of the backends: if the
// dial fails, it closes the stream. Packets go to the first backend, which must not reply to their source.
type Proxy struct {
	host     *Host
	backends []string
	cancel   context.CancelFunc
	tasks    sync.WaitGroup

	mu sync.Mutex
	// streams ends when DropStreams or Close is called.
	streams     context.Context
	dropStreams context.CancelFunc
}

// NewProxy starts a proxy on a port of the host. Each backend is an ip:port. The caller must close the proxy.
func (h *Host) NewProxy(port int, backends ...string) (*Proxy, error) {
	first, err := netip.ParseAddrPort(backends[0])
	if err != nil {
		return nil, err
	}
	addr := net.JoinHostPort(h.ip, strconv.Itoa(port))
	listener, err := h.Listen(addr)
	if err != nil {
		return nil, err
	}
	packets, err := h.ListenPacket(addr)
	if err != nil {
		_ = listener.Close()
		return nil, err
	}
	p := &Proxy{host: h, backends: backends}
	p.streams, p.dropStreams = context.WithCancel(context.Background())
	p.cancel = func() {
		_ = listener.Close()
		_ = packets.Close()
	}
	p.tasks.Go(func() { p.acceptStreams(listener) })
	p.tasks.Go(func() { relayPackets(packets, net.UDPAddrFromAddrPort(first)) })
	return p, nil
}

// DropStreams closes both sides of all streams in an orderly way, as a proxy does when it restarts.
func (p *Proxy) DropStreams() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dropStreams()
	p.streams, p.dropStreams = context.WithCancel(context.Background())
}

// Close closes the port and all streams, and waits for the proxy's goroutines.
func (p *Proxy) Close() {
	p.cancel()
	p.mu.Lock()
	p.dropStreams()
	p.mu.Unlock()
	p.tasks.Wait()
}

func (p *Proxy) acceptStreams(listener net.Listener) {
	for i := 0; ; i++ {
		front, err := listener.Accept()
		if err != nil {
			return
		}
		p.mu.Lock()
		ctx := p.streams
		p.mu.Unlock()
		p.tasks.Go(func() { p.relayStream(ctx, front, p.backends[i%len(p.backends)]) })
	}
}

func (p *Proxy) relayStream(ctx context.Context, front net.Conn, backend string) {
	back, err := p.host.DialContext(ctx, backend)
	if err != nil {
		_ = front.Close()
		return
	}
	netutil.Relay(ctx, front, back)
}

func relayPackets(packets net.PacketConn, backend net.Addr) {
	buffer := make([]byte, 64<<10)
	for {
		n, _, err := packets.ReadFrom(buffer)
		if err != nil {
			return
		}
		_, _ = packets.WriteTo(buffer[:n], backend)
	}
}
