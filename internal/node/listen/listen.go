// Package listen opens and secures the three ports of a node: the HTTP API, the cluster port and gossip.
//
// The components that serve the ports know only advertised addresses. This package maps those to bind addresses,
// restricts connections to peers to AllowedCIDRs, and holds the certificates and the operator token.
package listen

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/auth/certs"
	"github.com/skshohagmiah/clusterkit/internal/auth/localauth"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/transport/dial"
)

// Ports holds the network and the credentials of one node. Call LoadCerts and LoadOperatorToken before opening a port.
// The caller closes the ports that it opens. The methods are safe for concurrent use.
type Ports struct {
	// Network is Options.Network, or else the operating system's network. AllowedCIDRs does not restrict it.
	Network config.Network
	// Names resolves and caches host names. The caller of New closes it.
	Names *dial.Resolver

	config *config.Config
	logger *slog.Logger
	policy *access.Policy

	// These fields are atomic because an application can mount the HTTP API before the node has loaded them.
	certs     atomic.Pointer[certs.Store]             // stays nil without TLS
	localAuth atomic.Pointer[localauth.Authenticator] // authenticates callers that can read DataDir
}

// New returns the Ports of a node. It uses neither the network nor the disk.
func New(c *config.Config, logger *slog.Logger) *Ports {
	p := &Ports{
		Network: c.Network,
		Names:   dial.NewResolver(dial.SystemLookup),
		config:  c,
		logger:  logger,
		policy:  access.NewPolicy(c.Roles, c.ClientLimits, c.TotalClientLimits),
	}
	if p.Network == nil {
		p.Network = hostNetwork{names: p.Names}
	}
	return p
}

// LookupHost returns all addresses of a host from Names. The result may come from the cache.
func (p *Ports) LookupHost(ctx context.Context, host string) ([]netip.Addr, error) {
	return hostNetwork{names: p.Names}.LookupHost(ctx, host)
}

// CheckOwnAddresses returns an error if RaftAddr or GossipAddr is not an address of this machine yet.
// An advertised address with a bind address may belong to any host.
func (p *Ports) CheckOwnAddresses() error {
	for _, option := range []struct{ name, addr string }{
		{"RaftAddr", cmp.Or(p.config.RaftBindAddr, p.config.RaftAddr)},
		{"GossipAddr", cmp.Or(p.config.GossipBindAddr, p.config.GossipAddr)},
	} {
		host, _, _ := net.SplitHostPort(option.addr)
		if host == "" {
			continue
		}
		l, err := p.Network.Listen(net.JoinHostPort(host, "0"))
		if err == nil {
			_ = l.Close()
		} else if IsAwaitingAddress(err) {
			return fmt.Errorf("%s %s: %w (waiting for it to become an address of this machine; "+
				"behind NAT, set Bind.RaftAddr and Bind.GossipAddr)",
				option.name, option.addr, err)
		}
	}
	if host, ok := p.Network.(hostNetwork); ok && p.config.GossipBindAddr != "" {
		if _, err := host.resolveListenAddr(p.config.GossipAddr); err != nil {
			return fmt.Errorf("GossipAddr %s: %w (waiting for it to resolve)", p.config.GossipAddr, err)
		}
	}
	return nil
}

// ResolveOwnNames returns an error if a host name by which the other nodes find this one does not resolve. Such a name
// is part of an advertised address, or of the node's own entry in InitialMembers.
// It waits as long as the resolver does, so that slow DNS is not taken for a missing name.
func (p *Ports) ResolveOwnNames(ctx context.Context) error {
	resolver, canResolve := p.Network.(Resolver)
	if !canResolve {
		return nil
	}
	addrs := []string{p.config.RaftAddr, p.config.GossipAddr, p.config.HTTPAddr}
	for _, member := range p.config.BootstrapMembers {
		if member.ID == p.config.NodeID {
			addrs = append(addrs, member.Addr)
		}
	}
	for _, addr := range addrs {
		if !dial.DependsOnDNS(addr) {
			continue
		}
		host, _, _ := net.SplitHostPort(addr)
		if _, err := resolver.LookupHost(ctx, host); err != nil {
			return fmt.Errorf("its own name %s does not resolve: %w (%s)", host, err, dial.UnresolvedAdvice)
		}
	}
	return nil
}

// AdvertisedHTTPAddr returns the address at which other hosts reach the HTTP API. It combines the
// bound port with the host of HTTPAddr, or with the host of RaftAddr if HTTPAddr is a wildcard.
func (p *Ports) AdvertisedHTTPAddr(boundAddr string) string {
	host, _, _ := net.SplitHostPort(p.config.HTTPAddr) // Package config has validated the address.
	if ip := net.ParseIP(host); host == "" || (ip != nil && ip.IsUnspecified()) {
		host, _, _ = net.SplitHostPort(p.config.RaftAddr)
	}
	_, port, _ := net.SplitHostPort(boundAddr)
	return net.JoinHostPort(host, port)
}

// LogHTTPExposure logs who can operate the cluster if HTTPAddr is reachable from other hosts.
// It logs nothing if the API is properly protected.
func (p *Ports) LogHTTPExposure() {
	if !p.config.IsHTTPExposed() {
		return
	}
	switch settings := p.HTTPAccess(); {
	case settings.OwnHostOnly:
		p.logger.Info("the node has no credentials, so it serves only its own host: "+
			"set Security.Secret to serve others", "http", p.config.HTTPAddr)
	case settings.Authorize != nil || p.policy.HasTokens(): // The API is protected.
	case settings.AllowAnyone:
		p.logger.Warn("any client that reaches HTTPAddr can operate the cluster: set Security.AuthToken",
			"http", p.config.HTTPAddr)
	default:
		p.logger.Info("operations over HTTP need read access to DataDir: set Security.AuthToken to allow others",
			"http", p.config.HTTPAddr)
	}
}
