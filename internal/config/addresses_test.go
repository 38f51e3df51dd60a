package config

import (
	"bytes"
	"net/netip"
	"strings"
	"testing"
)

func TestAdvertisedAddress_Validation(t *testing.T) {
	t.Parallel()
	addr := netip.MustParseAddr
	isOwn := func(ip netip.Addr) bool { return ip == addr("10.0.0.1") || ip == addr("10.0.0.2") }
	private := []string{"10.0.0.0/8"}
	for _, tc := range []struct {
		name                      string
		cidrs                     []string
		advertised, source, local string
		ok                        bool
	}{
		{"source address", nil, "10.0.0.5", "10.0.0.5", "10.0.0.1", true},
		{"IPv6 source address", nil, "2001:db8::5", "2001:db8::5", "2001:db8::1", true},
		{"IPv4-mapped source address", nil, "::ffff:10.0.0.5", "10.0.0.5", "10.0.0.1", true},
		{"different address", nil, "10.0.0.6", "10.0.0.5", "10.0.0.1", false},
		{"the receiver's loopback", nil, "127.0.0.1", "10.0.0.5", "10.0.0.1", false},
		{"the receiver's address", nil, "10.0.0.1", "10.0.0.5", "10.0.0.1", false},
		{"peer on the same machine", nil, "10.0.0.2", "10.0.0.1", "10.0.0.1", true},
		{"peer over loopback", nil, "127.0.0.9", "127.0.0.1", "127.0.0.1", true},
		{"local peer advertises a remote address", nil, "10.0.0.7", "127.0.0.1", "127.0.0.1", false},
		{"cloud metadata service", nil, "169.254.169.254", "169.254.169.254", "10.0.0.1", false},
		{"cloud metadata, IPv4-mapped", nil, "::ffff:169.254.169.254", "169.254.169.254", "10.0.0.1", false},
		{"multicast", nil, "224.0.0.1", "224.0.0.1", "10.0.0.1", false},
		{"IPv6 link-local", nil, "fe80::1%eth0", "fe80::1", "fe80::2", false},
		{"unspecified", nil, "0.0.0.0", "10.0.0.5", "10.0.0.1", false},
		{"broadcast", nil, "255.255.255.255", "255.255.255.255", "10.0.0.1", false},
		{"behind NAT, allowed", private, "10.0.0.6", "192.0.2.1", "10.0.0.1", true},
		{"outside AllowedCIDRs", private, "192.0.2.1", "192.0.2.1", "10.0.0.1", false},
		{"link-local, allowed", []string{"169.254.0.0/16"}, "169.254.1.1", "10.0.0.5", "10.0.0.1", true},
		{"network without IP addresses", nil, "10.0.0.6", "", "", true},
	} {
		var c Config
		c.AllowedCIDRs = tc.cidrs
		c.setAllowed(func(format string, args ...any) { t.Errorf(format, args...) })
		var source, local netip.Addr
		if tc.source != "" {
			source, local = addr(tc.source), addr(tc.local)
		}
		if err := c.Allowed.CheckAdvertised(addr(tc.advertised), source, local, false, isOwn); (err == nil) != tc.ok {
			t.Errorf("%s: got error %v, want accepted = %v", tc.name, err, tc.ok)
		}
	}
}

func TestAllowed_CertificateLiftsOnlyTheCheckOfTheSource(t *testing.T) {
	t.Parallel()
	addr := netip.MustParseAddr
	private := Allowed{netip.MustParsePrefix("10.0.0.0/8")}
	for _, tc := range []struct {
		name               string
		allowed            Allowed
		advertised, source string
		want               string // a part of the error, or "" for none
	}{
		{"sidecar", nil, "10.0.0.5", "127.0.0.6", ""},
		{"masquerading", nil, "10.0.0.5", "192.0.2.1", ""},
		{"within AllowedCIDRs", private, "10.0.0.5", "192.0.2.1", ""},
		{"outside AllowedCIDRs", private, "192.0.2.1", "10.0.0.5", "outside AllowedCIDRs"},
		{"loopback on another machine", nil, "127.0.0.1", "10.0.0.5", "cannot reach a loopback address"},
		{"cloud metadata service", nil, "169.254.169.254", "10.0.0.5", "not a valid node address"},
	} {
		err := tc.allowed.CheckAdvertised(addr(tc.advertised), addr(tc.source), addr("10.0.0.1"), true,
			func(netip.Addr) bool { return false })
		if (err == nil) != (tc.want == "") || (err != nil && !strings.Contains(err.Error(), tc.want)) {
			t.Errorf("%s: got %v, want %q", tc.name, err, tc.want)
		}
	}
}

func TestGossipAddress_Validation(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		cidrs        []string
		gossip, raft string
		ok           bool
	}{
		{nil, "10.0.0.5", "10.0.0.5:9001", true},
		{nil, "10.0.0.5", "db-1:9001", true},
		{nil, "127.0.0.1", "127.0.0.2:9001", true},
		{nil, "10.0.0.5", "10.0.0.6:9001", false},
		{nil, "10.0.0.5", "127.0.0.1:6379", false},
		{nil, "10.0.0.5", "169.254.169.254:80", false},
		{nil, "169.254.169.254", "169.254.169.254:80", false},
		{nil, "10.0.0.5", "nonsense", false},
		{[]string{"10.0.0.0/8"}, "10.0.0.5", "10.1.0.6:9001", true},
		{[]string{"10.0.0.0/8"}, "10.0.0.5", "192.0.2.1:9001", false},
		{[]string{"10.0.0.0/8"}, "192.0.2.1", "10.0.0.5:9001", false},
	} {
		var c Config
		for _, cidr := range tc.cidrs {
			c.Allowed = append(c.Allowed, netip.MustParsePrefix(cidr))
		}
		if err := c.CheckGossipRecord(netip.MustParseAddr(tc.gossip), tc.raft); (err == nil) != tc.ok {
			t.Errorf("%+v: got error %v, want accepted = %v", tc, err, tc.ok)
		}
	}
}

// Joining a cluster on another machine fails if either side advertises a loopback address.
func TestJoin_RejectsLoopbackAcrossMachines(t *testing.T) {
	t.Parallel()
	const loopback, public, remote = "127.0.0.1:9001", "192.0.2.7:9001", "192.0.2.8:9001"
	for _, tc := range []struct {
		raftAddr, joinAddr, seed string
		ok                       bool
	}{
		{loopback, "127.0.0.1:8080", loopback, true},
		{loopback, ":8080", loopback, true},
		{public, "192.0.2.8:8080", remote, true},
		{loopback, "member.example:8080", remote, true}, // the name may resolve to this machine
		{loopback, "192.0.2.8:8080", remote, false},
		{public, "192.0.2.8:8080", loopback, false},
	} {
		c := Config{Options: Options{RaftAddr: tc.raftAddr}}
		err := c.CheckMutuallyReachable(tc.joinAddr, []string{tc.seed})
		if (err == nil) != tc.ok || (err != nil && !strings.Contains(err.Error(), "set RaftAddr")) {
			t.Errorf("%+v: got error %v, want accepted = %v or advice to set RaftAddr", tc, err, tc.ok)
		}
	}
}

func TestNew_ExposedAddressesRequireSecurity(t *testing.T) {
	t.Parallel()
	key := bytes.Repeat([]byte{7}, 32)
	files := &TLS{CA: "ca", Cert: "cert", Key: "key"}
	for _, tc := range []struct {
		name    string
		options Options
		want    []string // substrings of the error, or nil if the options are valid
	}{
		{"loopback by default", Options{HTTPAddr: ":8080"}, nil},
		{"another loopback address", Options{RaftAddr: "127.0.0.9:9001"}, nil},
		{"IPv6 loopback", Options{RaftAddr: "[::1]:9001"}, nil},
		{"localhost", Options{RaftAddr: "localhost:9001"}, nil},
		{
			"no TLS and no keys", Options{RaftAddr: "10.0.0.5:9001"}, []string{
				"Secret is required: RaftAddr 10.0.0.5:9001", "clusterkit keys generate", "Security.Insecure",
			},
		},
		{"host name", Options{RaftAddr: "db-1:9001"}, []string{"RaftAddr db-1:9001"}},
		{
			"keys alone", Options{RaftAddr: "10.0.0.5:9001", GossipKeys: [][]byte{key}},
			[]string{"RaftAddr 10.0.0.5:9001"},
		},
		{
			"gossip alone is exposed", Options{RaftAddr: "127.0.0.1:9001", GossipAddr: "10.0.0.5:10001"},
			[]string{"GossipKeys are required"},
		},
		{
			"gossip alone is exposed, with keys", Options{
				RaftAddr: "127.0.0.1:9001", GossipAddr: "10.0.0.5:10001", GossipKeys: [][]byte{key},
				AllowedCIDRs: []string{"127.0.0.0/8", "10.0.0.0/8"},
			}, nil,
		},
		{
			"gossip on another address",
			Options{RaftAddr: "10.0.0.6:9001", GossipAddr: "10.0.0.5:10001", Insecure: true},
			[]string{"GossipAddr 10.0.0.5:10001", "AllowedCIDRs"},
		},
		{
			"outside the networks", Options{RaftAddr: "10.0.0.5:9001", Insecure: true,
				AllowedCIDRs: []string{"192.168.0.0/16"}}, []string{"outside AllowedCIDRs"},
		},
		{"malformed origin", Options{TrustedOrigins: []string{"app.example"}}, []string{"TrustedOrigins[0]"}},
		{"malformed CIDR", Options{AllowedCIDRs: []string{"10.0.0.0"}}, []string{"AllowedCIDRs[0]"}},
		{"link-local", Options{RaftAddr: "169.254.1.1:9001", Insecure: true}, []string{"link-local"}},
		{"TLS alone", Options{RaftAddr: "10.0.0.5:9001", TLS: files}, []string{"GossipKeys are required"}},
		{"TLS and keys", Options{RaftAddr: "10.0.0.5:9001", TLS: files, GossipKeys: [][]byte{key}}, nil},
		{"missing key path", Options{TLS: &TLS{CA: "ca", Cert: "cert"}}, []string{"TLS.Key is required"}},
		{
			"invalid domain", Options{TLS: &TLS{CA: "ca", Cert: "cert", Key: "key", Domain: "A b"}},
			[]string{"TLS.Domain"},
		},
		{
			"an unknown mode", Options{TLS: &TLS{CA: "ca", Cert: "cert", Key: "key", HTTP: "some"}},
			[]string{"TLS.HTTP"},
		},
		{"insecure", Options{RaftAddr: "10.0.0.5:9001", Insecure: true}, nil},
		{"a short key", Options{GossipKeys: [][]byte{key, key[:31]}}, []string{"GossipKeys[1] has 31 bytes"}},
	} {
		tc.options.NodeID = "node-1"
		if tc.options.HTTPAddr == "" {
			tc.options.HTTPAddr = "127.0.0.1:8080"
		}
		_, err := New(tc.options)
		if (err == nil) != (len(tc.want) == 0) {
			t.Errorf("%s: got error %v, want %q", tc.name, err, tc.want)
		}
		for _, want := range tc.want {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: got error %v, want it to contain %q", tc.name, err, want)
			}
		}
	}
}
