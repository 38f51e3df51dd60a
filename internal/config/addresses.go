package config

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
)

// Allowed holds the parsed AllowedCIDRs and decides which node addresses are acceptable.
//
// Nodes dial the addresses that their peers advertise. Without a check, a peer could make them
// connect to an arbitrary host (server-side request forgery). An advertised address must therefore
// be in AllowedCIDRs. If that is empty, a peer without a node certificate may advertise only the source
// address of its connection. A peer with one is trusted, so it may connect through a proxy or NAT.
// The dialer checks a host name after it has resolved it.
type Allowed []netip.Prefix

func (a Allowed) contains(ip netip.Addr) bool {
	return slices.ContainsFunc(a, func(p netip.Prefix) bool { return p.Contains(ip) })
}

// CheckDialable returns an error if a node must not dial ip.
func (a Allowed) CheckDialable(ip netip.Addr) error {
	ip = ip.Unmap().WithZone("")
	switch {
	case a.contains(ip):
		return nil
	case len(a) > 0:
		return fmt.Errorf("%s lies outside AllowedCIDRs", ip)
	case !ip.IsValid(), ip.IsUnspecified(), ip.IsMulticast(), ip.IsLinkLocalUnicast(), ip == broadcast:
		return fmt.Errorf("%s is not a valid node address: unspecified, link-local, multicast and broadcast "+
			"addresses need AllowedCIDRs", ip)
	}
	return nil
}

var broadcast = netip.AddrFrom4([4]byte{255, 255, 255, 255})

// CheckAdvertised returns an error if a peer must not advertise ip. source and local are the two
// ends of the peer's connection. An invalid source means that the network has no IP addresses.
// secured is true if the peer has presented a node certificate. isOwn reports whether an address
// belongs to this machine. A peer on this machine may advertise any address of this machine.
func (a Allowed) CheckAdvertised(ip, source, local netip.Addr, secured bool, isOwn func(netip.Addr) bool) error {
	if err := a.CheckDialable(ip); err != nil {
		return err
	}
	ip = ip.Unmap()
	switch {
	case len(a) > 0, !source.IsValid(), ip == source:
		return nil
	case (source == local || source.IsLoopback()) && (ip.IsLoopback() || isOwn(ip)):
		return nil
	case ip.IsLoopback():
		return fmt.Errorf("other machines cannot reach a loopback address: set RaftAddr (and GossipAddr) to "+
			"an address that other nodes can dial, such as %s", source)
	case secured:
		return nil
	}
	return fmt.Errorf("the node connects from %s, and has no certificate: behind a proxy or NAT, or with several "+
		"addresses, set Security.Secret or Security.AllowedCIDRs on every node", source)
}

// IsOwnAddress reports whether a network interface of this machine has the address.
func IsOwnAddress(ip netip.Addr) bool {
	addrs, err := net.InterfaceAddrs()
	return err == nil && slices.ContainsFunc(addrs, func(a net.Addr) bool {
		p, err := netip.ParsePrefix(a.String())
		return err == nil && p.Addr().Unmap() == ip
	})
}

// CheckMutuallyReachable returns an error if this node and a cluster can never reach each other.
// That is the case when they are on different machines and one side advertises only loopback addresses.
// httpAddr is the HTTP address of a member, and seeds are the gossip addresses of the members.
func (c *Config) CheckMutuallyReachable(httpAddr string, seeds []string) error {
	remote, err := netip.ParseAddrPort(httpAddr)
	if err != nil || remote.Addr().IsLoopback() || remote.Addr().IsUnspecified() ||
		IsOwnAddress(remote.Addr().Unmap()) {
		return nil
	}
	const advice = "set RaftAddr to an address of that machine which others can reach, and give all nodes " +
		"the same Security.Secret"
	if !IsExposed(c.RaftAddr) {
		return fmt.Errorf("RaftAddr %s is a loopback address, and the cluster at %s is on another machine: %s",
			c.RaftAddr, httpAddr, advice)
	}
	if !slices.ContainsFunc(seeds, IsExposed) {
		return fmt.Errorf("the members at %s have loopback addresses (%s): on their machine, %s", httpAddr, seeds[0],
			advice)
	}
	return nil
}

// CheckGossipRecord returns an error if the addresses in a peer's gossip record are not acceptable.
// Without AllowedCIDRs, the cluster port must have the same IP address as gossip. This check must
// not block on DNS, so it accepts a host name, which the dialer checks later.
func (c *Config) CheckGossipRecord(gossip netip.Addr, raftAddr string) error {
	if err := c.Allowed.CheckDialable(gossip); err != nil {
		return err
	}
	host, _, err := net.SplitHostPort(raftAddr)
	if err != nil {
		return err
	}
	ip, err := netip.ParseAddr(host)
	if err != nil {
		return nil
	}
	sameHost := ip.Unmap() == gossip.Unmap() || (ip.IsLoopback() && gossip.IsLoopback())
	if len(c.Allowed) == 0 && !sameHost {
		return fmt.Errorf("RaftAddr %s differs from the gossip address %s: for nodes with several addresses, "+
			"set Security.AllowedCIDRs on every node", raftAddr, gossip)
	}
	return c.Allowed.CheckDialable(ip)
}

// setAllowed parses AllowedCIDRs, and checks that other nodes would accept this node's addresses.
func (c *Config) setAllowed(reject rejectFunc) {
	for i, text := range c.AllowedCIDRs {
		p, err := netip.ParsePrefix(text)
		if err != nil {
			reject("Security.AllowedCIDRs[%d] %q: use a network such as 10.0.0.0/8", i, text)
			continue
		}
		c.Allowed = append(c.Allowed, p.Masked())
	}
	gossipHost, _, err := net.SplitHostPort(c.GossipAddr)
	if err != nil || len(c.Allowed) < len(c.AllowedCIDRs) {
		return // The invalid GossipAddr or CIDR has already been reported.
	}
	if ip, err := netip.ParseAddr(gossipHost); err == nil {
		if err := c.CheckGossipRecord(ip, c.RaftAddr); err != nil {
			reject("GossipAddr %s: other nodes would reject it: %w", c.GossipAddr, err)
		}
	}
}

// setBindAddresses validates the bind addresses and fills in those that follow from other options.
// A bind address that stays empty means that the node listens on the advertised address.
// gossipIsDefault is true if GossipAddr was derived from RaftAddr.
func (c *Config) setBindAddresses(gossipIsDefault bool, reject rejectFunc) {
	if c.GossipBindAddr == "" {
		c.GossipBindAddr = c.defaultGossipBindAddr(gossipIsDefault)
	}
	for _, option := range []struct {
		name, advertised string
		bind             *string
	}{
		{"HTTP", c.HTTPAddr, &c.HTTPBindAddr},
		{"Raft", c.RaftAddr, &c.RaftBindAddr},
		{"Gossip", c.GossipAddr, &c.GossipBindAddr},
	} {
		advertisedPort, _ := parsePort(option.advertised) // setAddresses has reported an error.
		if *option.bind == "" {
			// AllowedCIDRs shows that the operator expects NAT. Without that signal, a mistyped address
			// would open the port on all interfaces.
			if c.Network == nil && len(c.AllowedCIDRs) > 0 && IsForeign(option.advertised) {
				*option.bind = ":" + strconv.Itoa(advertisedPort)
			}
			continue
		}
		bindPort, err := parsePort(*option.bind)
		switch {
		case err != nil:
			reject("Bind.%sAddr %q: %w", option.name, *option.bind, err)
		case bindPort == 0 && advertisedPort != 0:
			reject("Bind.%sAddr %q: no port mapping can lead to a random port: use the port to which %s is mapped",
				option.name, *option.bind, option.advertised)
		}
	}
}

// defaultGossipBindAddr derives Bind.GossipAddr from Bind.RaftAddr. It returns "" if that is unset or invalid.
func (c *Config) defaultGossipBindAddr(gossipIsDefault bool) string {
	raftPort, raftErr := parsePort(c.RaftBindAddr)
	port, gossipErr := parsePort(c.GossipAddr)
	if raftErr != nil || gossipErr != nil {
		return ""
	}
	if gossipIsDefault && port != 0 {
		port = derivePort(raftPort, gossipPortOffset)
	}
	host, _, _ := net.SplitHostPort(c.RaftBindAddr)
	return net.JoinHostPort(host, strconv.Itoa(port))
}

// IsForeign reports whether the host of addr is an IP address that this machine does not have.
func IsForeign(addr string) bool {
	parsed, err := netip.ParseAddrPort(addr)
	ip := parsed.Addr().Unmap().WithZone("")
	return err == nil && !ip.IsLoopback() && !ip.IsUnspecified() && !IsOwnAddress(ip)
}

// exposedOption returns the name and value of the option through which other machines may reach a port,
// or "" if there is none. prefix is "HTTP", "Raft" or "Gossip".
func exposedOption(prefix, advertised, bind string) string {
	switch {
	case IsExposed(advertised):
		return prefix + "Addr " + advertised
	case IsExposed(cmp.Or(bind, advertised)):
		return "Bind." + prefix + "Addr " + bind
	}
	return ""
}
