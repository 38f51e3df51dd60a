package config

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/auth/authority"
)

func TestNew_SecretMovesTheClusterPortToTheHostOfHTTPAddr(t *testing.T) {
	t.Parallel()
	secret := authority.NewSecret()
	for _, test := range []struct{ secret, http, raft, wantRaft, wantGossip string }{
		{secret, "10.0.0.1:8080", "", "10.0.0.1:9001", "10.0.0.1:10001"},
		{secret, "db-1:8080", "", "db-1:9001", "db-1:10001"},
		{secret, "[fd00::1]:8080", "", "[fd00::1]:9001", "[fd00::1]:10001"},
		{secret, "10.0.0.1:8080", "10.1.0.1:7000", "10.1.0.1:7000", "10.1.0.1:8000"},
		{secret, ":8080", "", "127.0.0.1:9001", "127.0.0.1:10001"},
		{secret, "0.0.0.0:8080", "", "127.0.0.1:9001", "127.0.0.1:10001"},
		{"", "10.0.0.1:8080", "", "127.0.0.1:9001", "127.0.0.1:10001"},
	} {
		c, err := New(Options{NodeID: "node-1", Secret: test.secret, HTTPAddr: test.http, RaftAddr: test.raft})
		if err != nil || c.RaftAddr != test.wantRaft || c.GossipAddr != test.wantGossip {
			t.Errorf("%+v: got %s, %s and error %v", test, c.RaftAddr, c.GossipAddr, err)
		}
	}
}

func TestNew_SecretExcludesOtherCredentials(t *testing.T) {
	t.Parallel()
	secret := authority.NewSecret()
	for name, test := range map[string]struct {
		options Options
		want    string
	}{
		"HTTPS":        {Options{TLS: &TLS{HTTP: HTTPSMutual}}, ""},
		"a token":      {Options{AuthToken: "0123456789abcdef"}, ""},
		"as a token":   {Options{AuthToken: secret}, "reveals"},
		"AuthReads":    {Options{AuthReads: true}, ""},
		"a CA":         {Options{TLS: &TLS{CA: "ca.pem"}}, "remove either"},
		"all files":    {Options{TLS: &TLS{CA: "ca", Cert: "cert", Key: "key"}}, "remove either"},
		"a domain":     {Options{TLS: &TLS{Domain: "orders"}}, "remove either"},
		"a gossip key": {Options{GossipKeys: [][]byte{make([]byte, 32)}}, "remove either"},
		"a bad mode":   {Options{TLS: &TLS{HTTP: "yes"}}, "TLS.HTTP"},
		"a password":   {Options{Secret: secret + ",hunter2"}, "Security.Secret: item 2"},
	} {
		o := test.options
		o.NodeID, o.HTTPAddr, o.Secret = "node-1", "10.0.0.1:8080", cmp.Or(o.Secret, secret)
		c, err := New(o)
		if (err == nil) != (test.want == "") || !strings.Contains(fmt.Sprint(err), test.want) {
			t.Errorf("%s: got %v, want %q", name, err, test.want)
		}
		shown := fmt.Sprint(err, c.Describe())
		if strings.Contains(shown, secret) || strings.Contains(shown, "hunter2") {
			t.Errorf("%s: the secret is in %s", name, shown)
		}
	}
}

func TestCertificateHosts_NameOnlyThisNode(t *testing.T) {
	t.Parallel()
	c, err := New(Options{
		NodeID: "a", Secret: authority.NewSecret(), HTTPAddr: "0.0.0.0:8080", RaftAddr: "10.0.0.1:9001",
		InitialMembers: []string{"a=db-a:8080", "b=db-b:8080"}, HTTPNames: []string{"shop.example.com:443"},
		Services: map[string]string{"db": "user:password@db"},
	})
	if err != nil {
		t.Fatal(err)
	}
	hosts := c.CertificateHosts()
	if c.HTTPAddr = "192.168.0.1:8080"; slices.Contains(c.CertificateHosts(), "10.0.0.1") {
		t.Error("a certificate names the host of RaftAddr, although clients use that of HTTPAddr")
	}
	for host, want := range map[string]bool{
		"localhost": true, "127.0.0.1": true, "10.0.0.1": true, "db-a": true, "shop.example.com": true,
		"db-b": false, "0.0.0.0": false, "": false, "user": false,
	} {
		if slices.Contains(hosts, host) != want {
			t.Errorf("%q is in %q: got %t, want %t", host, hosts, !want, want)
		}
	}
}
