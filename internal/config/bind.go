package config

import (
	"cmp"
	"net"
	"net/netip"
	"strconv"
)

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
		advertisedPort, err := parsePort(option.advertised)
		if err != nil {
			continue // setAddresses has reported it.
		}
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
// or "" if there is none. prefix is "Raft" or "Gossip".
func exposedOption(prefix, advertised, bind string) string {
	switch {
	case IsExposed(advertised):
		return prefix + "Addr " + advertised
	case IsExposed(cmp.Or(bind, advertised)):
		return "Bind." + prefix + "Addr " + bind
	}
	return ""
}
