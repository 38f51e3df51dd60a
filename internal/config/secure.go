package config

import (
	"bytes"
	"cmp"
	"net"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/certs"
)

// Secure or loopback: what other machines can reach is protected, or the node
// does not start. The cluster port carries the Raft log and the calls between
// nodes, which TLS protects; gossip says who is there, which GossipKeys protect.

const (
	// minToken keeps out tokens that can be guessed, maxToken those that would
	// fill the headers.
	minToken = 16
	maxToken = 512
	// tokenCharacters are what a bearer token may consist of (RFC 6750, 2.1).
	tokenCharacters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-._~+/="
)

func (s *Config) setAccess(bad func(string, ...any)) {
	if s.AuthToken != "" {
		// The token itself must not get into a log.
		switch n := len(s.AuthToken); {
		case n < minToken || n > maxToken:
			bad("AuthToken has %d characters: use %d to %d, for example of: head -c 32 /dev/urandom | base64", n,
				minToken, maxToken)
		case strings.Trim(s.AuthToken, tokenCharacters) != "":
			bad("AuthToken has a character that does not fit into a header: use A-Z a-z 0-9 - . _ ~ + / =")
		}
	}
	if s.AuthReads && s.AuthToken == "" && s.Authorize == nil {
		bad("AuthReads needs AuthToken or Authorize: nobody else could read")
	}
}

// setSecurity copies and checks TLS and the keys, and refuses addresses that
// others can reach without what protects them.
func (s *Config) setSecurity(bad func(string, ...any)) {
	if s.TLS != nil {
		s.setTLS(*s.TLS, bad)
	}
	keys := make([][]byte, len(s.GossipKeys))
	for i, k := range s.GossipKeys {
		if n := len(k); n != 16 && n != 24 && n != 32 {
			bad("GossipKeys[%d] has %d bytes: use 16, 24 or 32 random ones", i, n)
		}
		keys[i] = bytes.Clone(k)
	}
	s.GossipKeys = keys
	if s.Insecure {
		return
	}
	if s.TLS == nil && Exposed(s.RaftAddr) {
		bad("TLS is required: RaftAddr %s is not a loopback address, and whoever reaches it could write to the Raft "+
			"log: make certificates with `clusterkit cert` and set TLS, or Insecure: true on a network that you trust",
			s.RaftAddr)
	}
	if len(s.GossipKeys) == 0 && Exposed(s.GossipAddr) {
		bad("GossipKeys are required: GossipAddr %s is not a loopback address, and whoever reaches it could declare "+
			"nodes dead: make a key with `clusterkit keys generate` and set GossipKeys, or Insecure: "+
			"true on a network that you trust",
			s.GossipAddr)
	}
}

func (s *Config) setTLS(t TLS, bad func(string, ...any)) {
	for _, f := range []struct{ name, file string }{{"CA", t.CA}, {"Cert", t.Cert}, {"Key", t.Key}} {
		if f.file == "" {
			bad("TLS.%s is required: the name of a PEM file, as `clusterkit cert` makes them", f.name)
		}
	}
	t.Domain = cmp.Or(t.Domain, certs.DefaultDomain)
	s.TLS = &t
	if err := certs.ValidDomain(t.Domain); err != nil {
		bad("TLS.Domain: %w", err)
	}
	switch t.HTTP {
	case HTTPPlain, HTTPS, HTTPSMutual:
	default:
		bad("TLS.HTTP %q: use https or mutual, or leave it empty", t.HTTP)
	}
}

// Exposed reports whether other machines can reach a host:port. A name counts
// as such, whatever it resolves to today.
func Exposed(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil || strings.EqualFold(host, "localhost") {
		return false // what is wrong was reported already
	}
	ip := net.ParseIP(host)
	return ip == nil || !ip.IsLoopback()
}

// Unprotected names what Insecure leaves open; nil when that is nothing.
func (s *Config) Unprotected() []string {
	if !s.Insecure {
		return nil
	}
	var open []string
	if s.TLS == nil {
		open = append(open, "the cluster port speaks without TLS")
	} else {
		open = append(open, "the cluster port takes nodes without TLS, too")
	}
	if len(s.GossipKeys) == 0 {
		open = append(open, "gossip hears who knows the ClusterID, since there are no GossipKeys")
	}
	return open
}
