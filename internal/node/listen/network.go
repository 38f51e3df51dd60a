package listen

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/transport/dial"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/internal/transport/rawconn"
)

// listenLookupTimeout limits the DNS lookup of a listen address.
const listenLookupTimeout = 2 * time.Second

// Resolver is implemented by a Network that can resolve host names.
type Resolver interface {
	// LookupHost returns all addresses of a host.
	LookupHost(ctx context.Context, host string) ([]netip.Addr, error)
}

// hostNetwork is the operating system's network. A node uses it unless Options.Network is set.
type hostNetwork struct {
	// names resolves host names, and serves cached results while DNS is unavailable. It is required.
	names *dial.Resolver
	// control can reject a resolved address before it is dialed. It is optional.
	control func(network, addr string, c syscall.RawConn) error
}

// Listen implements config.Network.
func (h hostNetwork) Listen(addr string) (net.Listener, error) {
	addr, err := h.resolveListenAddr(addr)
	if err != nil {
		return nil, err
	}
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, err
	}
	return rawconn.WrapListener(l), nil
}

// ListenPacket implements config.Network.
func (h hostNetwork) ListenPacket(addr string) (net.PacketConn, error) {
	addr, err := h.resolveListenAddr(addr)
	if err != nil {
		return nil, err
	}
	return net.ListenPacket("udp", addr)
}

// DialContext implements config.Network.
func (h hostNetwork) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	dialer := net.Dialer{Control: h.control}
	conn, err := h.names.Dial(ctx, dialer.DialContext, "tcp", addr)
	if err != nil {
		return nil, err
	}
	return rawconn.Wrap(conn), nil
}

// LookupHost returns all addresses of a host. The result may come from the cache.
func (h hostNetwork) LookupHost(ctx context.Context, host string) ([]netip.Addr, error) {
	ips, _, err := h.names.Resolve(ctx, host)
	return ips, err
}

// resolveListenAddr replaces the host name in addr with an IP address. Like net.Listen, it prefers IPv4.
func (h hostNetwork) resolveListenAddr(addr string) (string, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil || host == "" {
		return addr, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), listenLookupTimeout)
	defer cancel()
	ips, _, err := h.names.Resolve(ctx, host)
	if err != nil {
		reason := "DNS does not know the name"
		if netErr, ok := errors.AsType[net.Error](err); ok && netErr.Timeout() {
			reason = "DNS lookup timed out"
		}
		return "", &net.DNSError{UnwrapErr: err, Err: reason, Name: host, IsTemporary: true}
	}
	ip := ips[0]
	if i := slices.IndexFunc(ips, netip.Addr.Is4); i >= 0 {
		ip = ips[i]
	}
	return net.JoinHostPort(ip.String(), port), nil
}

// peerNetwork returns the network for dialing addresses that other nodes advertise. It checks each
// resolved IP address against the allowed ranges at dial time, which prevents DNS rebinding.
// A custom network is returned unchanged.
func peerNetwork(network config.Network, c *config.Config) config.Network {
	host, ok := network.(hostNetwork)
	if !ok {
		return network
	}
	host.control = func(_, addr string, _ syscall.RawConn) error {
		addrPort, err := netip.ParseAddrPort(addr)
		if err != nil {
			return err
		}
		return c.Allowed.CheckDialable(addrPort.Addr())
	}
	return host
}

// IsAwaitingAddress reports whether waiting could fix an error from opening a socket. The host name may
// be unknown or point to the node's previous host, or the network interface may not have its address yet.
func IsAwaitingAddress(err error) bool {
	return IsUnresolved(err) || errors.Is(err, netutil.ErrAddrUnavailable)
}

// IsUnresolved reports whether err comes from a failed lookup of a host name.
func IsUnresolved(err error) bool {
	_, unresolved := errors.AsType[*net.DNSError](err)
	return unresolved
}
