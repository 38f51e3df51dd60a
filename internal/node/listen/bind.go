package listen

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

// portNetwork is the network of one of the node's ports. It hides the bind address from the component that
// owns the port: the component listens on the advertised address, and its listener reports that address.
//
// Listen must return before ListenPacket or DialContext is called.
type portNetwork struct {
	config.Network
	// local dials the node's own listener. Unlike Network, it is not restricted to AllowedCIDRs.
	local config.Network
	// option is the name of the option for the bind address, and bind is its value. If that is empty, the
	// advertised address is also the bind address.
	option, bind string
	// needsIP makes the listener report an IP address, even if the advertised address has a host name.
	needsIP bool

	// advertised and bound are the two addresses of the listener. They are empty without a bind address.
	advertised, bound string
}

// HTTPNetwork returns a network for one listener of the HTTP API. Pass it the advertised address.
func (p *Ports) HTTPNetwork() config.Network {
	return &portNetwork{Network: p.Network, local: p.Network, option: "Bind.HTTPAddr", bind: p.config.HTTPBindAddr}
}

// clusterPortNetwork returns the network of the cluster port.
func (p *Ports) clusterPortNetwork() config.Network {
	return &portNetwork{
		Network: peerNetwork(p.Network, p.config), local: p.Network,
		option: "Bind.RaftAddr", bind: p.config.RaftBindAddr,
	}
}

// GossipNetwork is like HTTPNetwork for the gossip port. Its listener reports an IP address, as memberlist requires.
func (p *Ports) GossipNetwork() config.Network {
	return &portNetwork{
		Network: peerNetwork(p.Network, p.config), local: p.Network,
		option: "Bind.GossipAddr", bind: p.config.GossipBindAddr, needsIP: true,
	}
}

// Listen opens the listener for an advertised address. Port 0 advertises the port that was bound.
func (p *portNetwork) Listen(advertised string) (net.Listener, error) {
	host, isHost := p.local.(hostNetwork)
	if p.bind == "" {
		l, err := p.Network.Listen(advertised)
		if err != nil && isHost && config.IsForeign(advertised) {
			err = fmt.Errorf("%w: this machine does not have that address: behind NAT or a published port, set %s",
				err, p.option)
		}
		return l, err
	}
	if p.needsIP && isHost {
		var err error
		if advertised, err = host.resolveListenAddr(advertised); err != nil {
			return nil, err
		}
	}
	l, err := p.Network.Listen(p.bind)
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w", p.option, p.bind, err)
	}
	name, port, err := net.SplitHostPort(advertised)
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	if port == "0" {
		port = strconv.Itoa(int(netutil.AddrPort(l.Addr()).Port()))
	}
	p.advertised = net.JoinHostPort(name, port)
	p.bound = l.Addr().String()
	return advertisedListener{l, netutil.TCPAddr(p.advertised)}, nil
}

// ListenPacket opens the UDP socket that has the same port number as the listener.
func (p *portNetwork) ListenPacket(advertised string) (net.PacketConn, error) {
	if p.bind == "" {
		return p.Network.ListenPacket(advertised)
	}
	host, _, _ := net.SplitHostPort(p.bind)
	_, port, _ := net.SplitHostPort(p.bound)
	return p.Network.ListenPacket(net.JoinHostPort(host, port))
}

// DialContext opens a connection. It reaches the node's own advertised address without leaving the machine,
// because many NAT devices do not route a connection back to its origin (hairpinning).
func (p *portNetwork) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	if addr != p.advertised {
		return p.Network.DialContext(ctx, addr)
	}
	host, port, _ := net.SplitHostPort(p.bound)
	if net.ParseIP(host).IsUnspecified() {
		host = "127.0.0.1" // Go's wildcard listeners accept IPv4, even if they report an IPv6 address.
	}
	return p.local.DialContext(ctx, net.JoinHostPort(host, port))
}

// advertisedListener is a listener that reports the address at which other machines reach it.
type advertisedListener struct {
	net.Listener
	addr net.Addr
}

// Addr implements net.Listener.
func (l advertisedListener) Addr() net.Addr { return l.addr }

// LogBindAddresses logs the ports that listen on another address than the one that they advertise.
func (p *Ports) LogBindAddresses() {
	var attrs []any
	for _, port := range []struct{ name, bind string }{
		{"http", p.config.HTTPBindAddr}, {"raft", p.config.RaftBindAddr}, {"gossip", p.config.GossipBindAddr},
	} {
		if port.bind != "" {
			attrs = append(attrs, port.name, port.bind)
		}
	}
	if attrs != nil {
		p.logger.Info("listening on bind addresses that differ from the advertised ones", attrs...)
	}
}
