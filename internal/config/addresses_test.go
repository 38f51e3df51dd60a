package config

import (
	"bytes"
	"net/netip"
	"strings"
	"testing"
)

func TestAddressesThatAreToldAreChecked(t *testing.T) {
	t.Parallel()
	addr := netip.MustParseAddr
	own := func(ip netip.Addr) bool { return ip == addr("10.0.0.1") || ip == addr("10.0.0.2") }
	private := []string{"10.0.0.0/8"}
	for _, tc := range []struct {
		name                string
		cidrs               []string
		told, source, local string
		ok                  bool
	}{
		{"its own", nil, "10.0.0.5", "10.0.0.5", "10.0.0.1", true},
		{"its own of IPv6", nil, "2001:db8::5", "2001:db8::5", "2001:db8::1", true},
		{"its own, mapped", nil, "::ffff:10.0.0.5", "10.0.0.5", "10.0.0.1", true},
		{"another one", nil, "10.0.0.6", "10.0.0.5", "10.0.0.1", false},
		{"the receiver's loopback", nil, "127.0.0.1", "10.0.0.5", "10.0.0.1", false},
		{"the receiver's address", nil, "10.0.0.1", "10.0.0.5", "10.0.0.1", false},
		{"a neighbour on one machine", nil, "10.0.0.2", "10.0.0.1", "10.0.0.1", true},
		{"a neighbour over loopback", nil, "127.0.0.9", "127.0.0.1", "127.0.0.1", true},
		{"a neighbour that tells another machine's", nil, "10.0.0.7", "127.0.0.1", "127.0.0.1", false},
		{"metadata of a cloud", nil, "169.254.169.254", "169.254.169.254", "10.0.0.1", false},
		{"metadata of a cloud, mapped", nil, "::ffff:169.254.169.254", "169.254.169.254", "10.0.0.1", false},
		{"multicast", nil, "224.0.0.1", "224.0.0.1", "10.0.0.1", false},
		{"link-local of IPv6", nil, "fe80::1%eth0", "fe80::1", "fe80::2", false},
		{"unspecified", nil, "0.0.0.0", "10.0.0.5", "10.0.0.1", false},
		{"broadcast", nil, "255.255.255.255", "255.255.255.255", "10.0.0.1", false},
		{"behind NAT, allowed", private, "10.0.0.6", "192.0.2.1", "10.0.0.1", true},
		{"outside what is allowed", private, "192.0.2.1", "192.0.2.1", "10.0.0.1", false},
		{"link-local, allowed", []string{"169.254.0.0/16"}, "169.254.1.1", "10.0.0.5", "10.0.0.1", true},
		{"a network without addresses", nil, "10.0.0.6", "", "", true},
	} {
		var s Config
		s.AllowedCIDRs = tc.cidrs
		s.setAllowed(func(format string, args ...any) { t.Errorf(format, args...) })
		var source, local netip.Addr
		if tc.source != "" {
			source, local = addr(tc.source), addr(tc.local)
		}
		if err := s.Allowed.Told(addr(tc.told), source, local, own); (err == nil) != tc.ok {
			t.Errorf("%s: %v", tc.name, err)
		}
	}
}

func TestAddressesThatAreGossipedAreChecked(t *testing.T) {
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
		var s Config
		for _, c := range tc.cidrs {
			s.Allowed = append(s.Allowed, netip.MustParsePrefix(c))
		}
		if err := s.Gossiped(netip.MustParseAddr(tc.gossip), tc.raft); (err == nil) != tc.ok {
			t.Errorf("%v %s %s: %v", tc.cidrs, tc.gossip, tc.raft, err)
		}
	}
}

// TestMachinesThatCannotMeet: who joins a member on another machine is told
// which side has to say where it can be reached.
func TestMachinesThatCannotMeet(t *testing.T) {
	t.Parallel()
	const here, there, elsewhere = "127.0.0.1:9001", "192.0.2.7:9001", "192.0.2.8:9001"
	for _, c := range []struct {
		raftAddr, joinAddr, seed string
		ok                       bool
	}{
		{here, "127.0.0.1:8080", here, true},
		{here, ":8080", here, true},
		{there, "192.0.2.8:8080", elsewhere, true},
		{here, "member.example:8080", elsewhere, true}, // a name may be of this machine
		{here, "192.0.2.8:8080", elsewhere, false},
		{there, "192.0.2.8:8080", here, false},
	} {
		s := Config{Options: Options{RaftAddr: c.raftAddr}}
		err := s.Apart(c.joinAddr, []string{c.seed})
		if (err == nil) != c.ok || err != nil && !strings.Contains(err.Error(), "set RaftAddr") {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestSecureOrLoopback(t *testing.T) {
	t.Parallel()
	key, files := bytes.Repeat([]byte{7}, 32), &TLS{CA: "ca", Cert: "cert", Key: "key"}
	for _, tc := range []struct {
		name string
		o    Options
		want []string // in the error; none: it is accepted
	}{
		{"loopback by default", Options{HTTPAddr: ":8080"}, nil},
		{"another loopback address", Options{RaftAddr: "127.0.0.9:9001"}, nil},
		{"loopback of IPv6", Options{RaftAddr: "[::1]:9001"}, nil},
		{"localhost", Options{RaftAddr: "localhost:9001"}, nil},
		{
			"nothing", Options{RaftAddr: "10.0.0.5:9001"}, []string{
				"TLS is required: RaftAddr 10.0.0.5:9001", "clusterkit cert",
				"GossipKeys are required: GossipAddr 10.0.0.5:10001", "Insecure: true",
			},
		},
		{"a name", Options{RaftAddr: "db-1:9001"}, []string{"RaftAddr db-1:9001"}},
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
			"gossip elsewhere", Options{RaftAddr: "10.0.0.6:9001", GossipAddr: "10.0.0.5:10001", Insecure: true},
			[]string{"GossipAddr 10.0.0.5:10001", "AllowedCIDRs"},
		},
		{
			"outside the networks", Options{RaftAddr: "10.0.0.5:9001", Insecure: true,
				AllowedCIDRs: []string{"192.168.0.0/16"}}, []string{"outside AllowedCIDRs"},
		},
		{"a network that is none", Options{AllowedCIDRs: []string{"10.0.0.0"}}, []string{"AllowedCIDRs[0]"}},
		{"link-local", Options{RaftAddr: "169.254.1.1:9001", Insecure: true}, []string{"link-local"}},
		{"TLS alone", Options{RaftAddr: "10.0.0.5:9001", TLS: files}, []string{"GossipKeys are required"}},
		{"both", Options{RaftAddr: "10.0.0.5:9001", TLS: files, GossipKeys: [][]byte{key}}, nil},
		{"a file that is not named", Options{TLS: &TLS{CA: "ca", Cert: "cert"}}, []string{"TLS.Key is required"}},
		{
			"a domain that is none", Options{TLS: &TLS{CA: "ca", Cert: "cert", Key: "key", Domain: "A b"}},
			[]string{"TLS.Domain"},
		},
		{
			"an unknown mode", Options{TLS: &TLS{CA: "ca", Cert: "cert", Key: "key", HTTP: "some"}},
			[]string{"TLS.HTTP"},
		},
		{"insecure", Options{RaftAddr: "10.0.0.5:9001", Insecure: true}, nil},
		{"a short key", Options{GossipKeys: [][]byte{key, key[:31]}}, []string{"GossipKeys[1] has 31 bytes"}},
	} {
		tc.o.NodeID = "node-1"
		if tc.o.HTTPAddr == "" {
			tc.o.HTTPAddr = "127.0.0.1:8080"
		}
		_, err := New(tc.o)
		if (err == nil) != (len(tc.want) == 0) {
			t.Errorf("%s: %v", tc.name, err)
		}
		for _, want := range tc.want {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v does not say %q", tc.name, err, want)
			}
		}
	}
}
