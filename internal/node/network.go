package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/dial"
	"github.com/skshohagmiah/clusterkit/internal/quick"
)

// listenWithin bounds the look-up of a name that this node listens at.
const listenWithin = 2 * time.Second

// machine is the network of the machine.
type machine struct {
	// names look names up, and know them when DNS is gone. Required.
	names *dial.Names
	// control may refuse an address when a name has become one; nil refuses none.
	control func(network, addr string, c syscall.RawConn) error
}

var _ config.Network = machine{}

func (m machine) Listen(addr string) (net.Listener, error) {
	addr, err := m.here(addr)
	if err != nil {
		return nil, err
	}
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, err
	}
	return quick.Listener(l), nil
}

func (m machine) ListenPacket(addr string) (net.PacketConn, error) {
	addr, err := m.here(addr)
	if err != nil {
		return nil, err
	}
	c, err := net.ListenPacket("udp", addr)
	if err != nil {
		return nil, err
	}
	return quick.PacketConn(c), nil
}

// here makes a name that is listened at an address: that of IPv4, as Go does, if
// there is one.
func (m machine) here(addr string) (string, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil || host == "" {
		return addr, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), listenWithin)
	defer cancel()
	ips, _, err := m.names.Resolve(ctx, host)
	if err != nil {
		why := "DNS does not know the name"
		if timeout, ok := errors.AsType[net.Error](err); ok && timeout.Timeout() {
			why = "DNS does not answer"
		}
		return "", &net.DNSError{UnwrapErr: err, Err: why, Name: host, IsTemporary: true}
	}
	at := ips[max(0, slices.IndexFunc(ips, netip.Addr.Is4))]
	return net.JoinHostPort(at.String(), port), nil
}

// mayAppear reports whether an address at which this node could not listen is a
// name that DNS does not know now, or puts where the node was before: waiting
// mends that.
func mayAppear(addr string, err error) bool {
	host, _, _ := net.SplitHostPort(addr)
	_, unknown := errors.AsType[*net.DNSError](err)
	return host != "" && net.ParseIP(host) == nil && (unknown || errors.Is(err, syscall.EADDRNOTAVAIL))
}

// checkOwnNames says which name of this node's own is not at this machine yet, or nil.
func (b *base) checkOwnNames() error {
	c := b.config
	for _, a := range []struct{ field, addr string }{{"RaftAddr", c.RaftAddr}, {"GossipAddr", c.GossipAddr}} {
		host, _, _ := net.SplitHostPort(a.addr)
		if net.ParseIP(host) != nil {
			continue
		}
		l, err := b.network.Listen(net.JoinHostPort(host, "0"))
		if err == nil {
			_ = l.Close()
		} else if mayAppear(a.addr, err) {
			return fmt.Errorf("%s %s: %w (waiting for it to name an address of this machine)", a.field, a.addr, err)
		}
	}
	return nil
}

func (m machine) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	d := net.Dialer{Control: m.control}
	c, err := m.names.Dial(ctx, d.DialContext, "tcp", addr)
	if err != nil {
		return nil, err
	}
	return quick.Conn(c), nil
}

// resolver is implemented by a Network that knows the addresses of names.
type resolver interface {
	// LookupHost returns all addresses of a name.
	LookupHost(ctx context.Context, host string) ([]netip.Addr, error)
}

// LookupHost returns what DNS says, or said last.
func (m machine) LookupHost(ctx context.Context, host string) ([]netip.Addr, error) {
	ips, _, err := m.names.Resolve(ctx, host)
	return ips, err
}

// behind returns the addresses behind host:port, if a name has several, and
// otherwise host:port itself: to dial a single one is the network's business.
func (b *base) behind(ctx context.Context, addr string) []string {
	host, port, err := net.SplitHostPort(addr)
	names, ok := b.network.(resolver)
	if err != nil || !ok || host == "" || net.ParseIP(host) != nil {
		return []string{addr}
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	ips, err := names.LookupHost(ctx, host)
	if err != nil || len(ips) < 2 {
		return []string{addr}
	}
	out := make([]string, len(ips))
	for i, ip := range ips {
		out[i] = net.JoinHostPort(ip.String(), port)
	}
	return out
}

// atOnce calls f for all items at the same time, and returns the results in their order.
func atOnce[T, R any](items []T, f func(T) R) []R {
	results := make([]R, len(items))
	var calls sync.WaitGroup
	for i, item := range items {
		calls.Go(func() { results[i] = f(item) })
	}
	calls.Wait()
	return results
}
