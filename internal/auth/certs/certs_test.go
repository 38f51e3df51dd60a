package certs

import (
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/authority"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
)

type request = authority.Request

const (
	nodeRole = credential.RoleNode
	nodeName = "node.clusterkit"
)

// newTestCA returns a CA that is valid for one day.
func newTestCA(t testing.TB) authority.Pair {
	t.Helper()
	ca, err := authority.NewCA("test", time.Now(), 24*time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	return ca
}

// issue returns a certificate from ca. By default it is for DefaultDomain and is valid for one hour.
func issue(t testing.TB, ca authority.Pair, r request) authority.Pair {
	t.Helper()
	if r.Domain == "" {
		r.Domain = credential.DefaultDomain
	}
	if r.ValidFor == 0 {
		r.ValidFrom = time.Now()
		r.ValidFor = time.Hour
	}
	p, err := ca.Issue(r)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// writeNodeFiles writes the CA, certificate and key files to dir, and returns a Config for them.
func writeNodeFiles(t testing.TB, dir string, ca []byte, p authority.Pair) Config {
	t.Helper()
	c := Config{
		CA: filepath.Join(dir, "ca.pem"), Cert: filepath.Join(dir, "cert.pem"), Key: filepath.Join(dir, "key.pem"),
		Domain: credential.DefaultDomain, NodeID: "node-1", Logger: slog.New(slog.DiscardHandler),
	}
	for name, b := range map[string][]byte{c.CA: ca, c.Cert: p.Cert, c.Key: p.Key} {
		if err := os.WriteFile(name, b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return c
}

func openStore(t testing.TB, c Config) *Store {
	t.Helper()
	s, err := Open(c)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// handshake runs a TLS handshake over loopback and returns the error of each side.
func handshake(t *testing.T, client, server *tls.Config) (clientErr, serverErr error) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	var wg sync.WaitGroup
	wg.Go(func() {
		raw, err := l.Accept()
		if err != nil {
			serverErr = err
			return
		}
		conn := tls.Server(raw, server)
		defer func() { _ = conn.Close() }()
		serverErr = conn.HandshakeContext(ctx)
		if serverErr == nil {
			_, serverErr = conn.Write([]byte("x"))
		}
	})
	raw, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	conn := tls.Client(raw, client)
	clientErr = conn.HandshakeContext(ctx)
	if clientErr == nil {
		// In TLS 1.3, the client sees a rejection only on its first read.
		_, clientErr = io.ReadFull(conn, make([]byte, 1))
	}
	_ = conn.Close()
	wg.Wait()
	return clientErr, serverErr
}

// newNodeStore returns a Store that trusts ca and holds a node certificate from it.
func newNodeStore(t *testing.T, ca authority.Pair, nodeIDs ...string) *Store {
	t.Helper()
	pair := issue(t, ca, request{Role: nodeRole, NodeIDs: nodeIDs})
	return openStore(t, writeNodeFiles(t, t.TempDir(), ca.Cert, pair))
}

func TestHandshake_EnforcesRoles(t *testing.T) {
	t.Parallel()
	ca, foreignCA := newTestCA(t), newTestCA(t)
	node := newNodeStore(t, ca, "node-1")
	peer := newNodeStore(t, ca)
	foreignNode := newNodeStore(t, foreignCA)
	// Open rejects a certificate without the node role, so these configurations are built by hand.
	presenting := func(p authority.Pair) *tls.Config {
		pair, err := tls.X509KeyPair(p.Cert, p.Key)
		if err != nil {
			t.Fatal(err)
		}
		c := peer.ClientConfig()
		c.Certificates = []tls.Certificate{pair}
		return c
	}
	client := presenting(issue(t, ca, request{Role: credential.RoleClient}))
	wildcard := presenting(issue(t, ca,
		request{Role: credential.RoleClient, Domain: "example.com", Hosts: []string{"*.clusterkit"}}))
	anonymous := peer.ClientConfig()
	anonymous.Certificates = nil
	tls12 := peer.ClientConfig()
	tls12.MinVersion, tls12.MaxVersion = tls.VersionTLS12, tls.VersionTLS12
	// This client skips its own checks, so only the server can fail the handshake.
	foreignUnverified := foreignNode.ClientConfig()
	foreignUnverified.RootCAs = nil
	foreignUnverified.InsecureSkipVerify = true
	foreignUnverified.VerifyConnection = nil
	for _, tc := range []struct {
		name           string
		client, server *tls.Config
		wantOK         bool
	}{
		{"cluster port: node", peer.ClientConfig(), node.ServerConfig(), true},
		{"cluster port: foreign CA", foreignNode.ClientConfig(), node.ServerConfig(), false},
		{"cluster port: foreign CA, client skips verification", foreignUnverified, node.ServerConfig(), false},
		{"cluster port: client certificate", client, node.ServerConfig(), false},
		{"cluster port: wildcard", wildcard, node.ServerConfig(), false},
		{"cluster port: no certificate", anonymous, node.ServerConfig(), false},
		{"cluster port: TLS 1.2", tls12, node.ServerConfig(), false},
		{"server presents a client certificate", peer.ClientConfig(), &tls.Config{
			Certificates: client.Certificates, ClientAuth: tls.RequestClientCert,
		}, false},
		{"mutual TLS: client certificate", client, node.HTTPServerConfig(true), true},
		{"mutual TLS: node", peer.ClientConfig(), node.HTTPServerConfig(true), true},
		{"mutual TLS: no certificate", anonymous, node.HTTPServerConfig(true), false},
		{"optional certificate: client", client, node.HTTPServerConfig(false), true},
		{"optional certificate: node", peer.ClientConfig(), node.HTTPServerConfig(false), true},
		{"optional certificate: none", anonymous, node.HTTPServerConfig(false), true},
		{"optional certificate: wildcard", wildcard, node.HTTPServerConfig(false), false},
		{"optional certificate: foreign CA", foreignUnverified, node.HTTPServerConfig(false), false},
	} {
		clientErr, serverErr := handshake(t, tc.client, tc.server)
		if ok := clientErr == nil && serverErr == nil; ok != tc.wantOK {
			t.Errorf("%s: client error %v, server error %v; want success = %v",
				tc.name, clientErr, serverErr, tc.wantOK)
		}
	}
}

func TestHandshake_RejectsOtherDomain(t *testing.T) {
	t.Parallel()
	ca := newTestCA(t)
	storeIn := func(domain string) *Store {
		c := writeNodeFiles(t, t.TempDir(), ca.Cert, issue(t, ca, request{Role: nodeRole, Domain: domain}))
		c.Domain = domain
		return openStore(t, c)
	}
	a, b := storeIn("a.clusterkit"), storeIn("b.clusterkit")
	if c, s := handshake(t, a.ClientConfig(), a.ServerConfig()); c != nil || s != nil {
		t.Errorf("same domain: client error %v, server error %v; want success", c, s)
	}
	if c, s := handshake(t, a.ClientConfig(), b.ServerConfig()); c == nil && s == nil {
		t.Error("the handshake between two domains succeeded")
	}
}

func TestOpen_ExplainsInvalidFiles(t *testing.T) {
	t.Parallel()
	ca, foreign := newTestCA(t), newTestCA(t)
	good := issue(t, ca, request{Role: nodeRole})
	for _, tc := range []struct {
		name string
		ca   []byte
		pair authority.Pair
		want string
	}{
		{"CA file is not PEM", []byte("x"), good, "ca.pem holds no certificate"},
		{
			"mismatched key", ca.Cert, authority.Pair{Cert: good.Cert, Key: issue(t, ca, request{Role: nodeRole}).Key},
			"key.pem",
		},
		{"foreign CA", foreign.Cert, good, "not valid for server and client authentication"},
		{
			"expired", ca.Cert,
			issue(t, ca, request{Role: nodeRole, ValidFrom: time.Now().Add(-2 * time.Hour), ValidFor: time.Hour}),
			"expired",
		},
		{
			"client certificate", ca.Cert, issue(t, ca, request{Role: credential.RoleClient}),
			"not valid for server and client",
		},
		{
			"another node", ca.Cert, issue(t, ca, request{Role: nodeRole, NodeIDs: []string{"node-2", "node-3"}}),
			"it is for NodeID node-2, node-3 and not for node-1",
		},
		{"another domain", ca.Cert, issue(t, ca, request{Role: nodeRole, Domain: "b"}), "not node.clusterkit"},
	} {
		_, err := Open(writeNodeFiles(t, t.TempDir(), tc.ca, tc.pair))
		if err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: got %v, want %q", tc.name, err, tc.want)
		}
	}
	c := writeNodeFiles(t, t.TempDir(), ca.Cert, good)
	c.Key = filepath.Join(t.TempDir(), "missing")
	if _, err := Open(c); err == nil || !strings.Contains(err.Error(), c.Key) {
		t.Errorf("missing key file: got %v, want an error that names it", err)
	}
}

// A machine can start before its clock is set.
func TestOpen_AcceptsCertificateThatIsNotValidYet(t *testing.T) {
	t.Parallel()
	ca := newTestCA(t)
	early := issue(t, ca, request{Role: nodeRole, ValidFrom: time.Now().Add(12 * time.Hour), ValidFor: time.Hour})
	var log bytes.Buffer
	c := writeNodeFiles(t, t.TempDir(), ca.Cert, early)
	c.Logger = slog.New(slog.NewTextHandler(&log, nil))
	s := openStore(t, c)
	if !strings.Contains(log.String(), "not valid yet") {
		t.Errorf("log = %q, want a warning", log.String())
	}
	if clientErr, _ := handshake(t, s.ClientConfig(), s.ServerConfig()); clientErr == nil {
		t.Error("a handshake succeeded before the certificate was valid")
	}
}

// The test rotates the CA as an operator would, and corrupts a file halfway through.
func TestStore_ReloadsChangedFiles(t *testing.T) {
	t.Parallel()
	old, next := newTestCA(t), newTestCA(t)
	dir := t.TempDir()
	var log bytes.Buffer
	c := writeNodeFiles(t, dir, old.Cert, issue(t, old, request{Role: nodeRole}))
	c.Logger = slog.New(slog.NewTextHandler(&log, nil))
	s := openStore(t, c)
	server := s.ServerConfig() // a listener keeps one configuration across reloads
	peer := openStore(t, writeNodeFiles(t, t.TempDir(), append(bytes.Clone(old.Cert), next.Cert...),
		issue(t, next, request{Role: nodeRole})))
	check := func(step string, wantOK bool) {
		t.Helper()
		setLastCheck(s, reloadCheckInterval)
		clientErr, serverErr := handshake(t, peer.ClientConfig(), server)
		if ok := clientErr == nil && serverErr == nil; ok != wantOK {
			t.Errorf("%s: client error %v, server error %v; want success = %v", step, clientErr, serverErr, wantOK)
		}
	}
	check("only the old CA is trusted", false)
	writeNodeFiles(t, dir, append(bytes.Clone(old.Cert), next.Cert...), issue(t, old, request{Role: nodeRole}))
	check("both CAs are trusted", true)
	before := s.expiries()[0].notAfter
	if err := os.WriteFile(c.Key, []byte("truncated key"), 0o600); err != nil {
		t.Fatal(err)
	}
	check("the key file is corrupt", true)
	check("the key file is still corrupt", true)
	if n := strings.Count(log.String(), "cannot be used"); n != 1 {
		t.Errorf("the corrupt file was logged %d times, want 1: %s", n, log.String())
	}
	writeNodeFiles(t, dir, next.Cert,
		issue(t, next, request{Role: nodeRole, ValidFrom: time.Now(), ValidFor: 2 * time.Hour}))
	check("only the new CA is trusted", true)
	if !s.expiries()[0].notAfter.After(before) {
		t.Error("the certificate was not replaced")
	}
}

// A flood of handshakes must not cause a flood of file reads.
func TestStore_RateLimitsReloads(t *testing.T) {
	t.Parallel()
	ca := newTestCA(t)
	dir := t.TempDir()
	s := openStore(t, writeNodeFiles(t, dir, ca.Cert, issue(t, ca, request{Role: nodeRole})))
	setLastCheck(s, -time.Hour) // in the future, so a slow test cannot trigger a reload
	first := s.current()
	writeNodeFiles(t, dir, ca.Cert,
		issue(t, ca, request{Role: nodeRole, ValidFrom: time.Now(), ValidFor: 3 * time.Hour}))
	// Both versions can have the same size, and some kernels give them the same time.
	if err := os.Chtimes(filepath.Join(dir, "cert.pem"), time.Time{}, time.Now().Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
	if s.current() != first {
		t.Error("the files were read before a second had passed")
	}
	setLastCheck(s, time.Second)
	if s.current() == first {
		t.Error("the files were not read after a second")
	}
}

func TestIssue_RejectsInvalidRequests(t *testing.T) {
	t.Parallel()
	ca := newTestCA(t)
	for name, r := range map[string]request{
		"host is a role name": {
			Role: credential.RoleClient, Domain: credential.DefaultDomain, Hosts: []string{"node.clusterkit"},
			ValidFrom: time.Now(), ValidFor: time.Hour,
		},
		"outlives the CA": {
			Role: nodeRole, Domain: credential.DefaultDomain, ValidFrom: time.Now(), ValidFor: 48 * time.Hour,
		},
	} {
		if _, err := ca.Issue(r); err == nil {
			t.Errorf("%s: got a certificate, want an error", name)
		}
	}
	if _, err := issue(t, ca, request{Role: nodeRole}).Issue(request{
		Role: nodeRole, Domain: credential.DefaultDomain, ValidFrom: time.Now(), ValidFor: time.Minute,
	}); err == nil {
		t.Error("Issue with a node certificate as the CA succeeded, want an error")
	}
}

func TestIssue_SupportsEveryValidNodeID(t *testing.T) {
	t.Parallel()
	ca := newTestCA(t)
	for _, id := range []string{
		"node-1", "a", "A_b.c-9", "-x-", "_", ".x", "x.", "a..b", "node", strings.Repeat("n", 64),
	} {
		c := writeNodeFiles(t, t.TempDir(), ca.Cert, issue(t, ca, request{Role: nodeRole, NodeIDs: []string{id}}))
		c.NodeID = id
		s := openStore(t, c)
		if ids := s.NodeIDs(s.current().cert.Leaf); len(ids) != 1 || ids[0] != id {
			t.Errorf("NodeIDs = %q, want only %q", ids, id)
		}
		clientErr, serverErr := handshake(t, s.ClientConfig(), s.ServerConfig())
		if clientErr != nil || serverErr != nil {
			t.Errorf("%q: client error %v, server error %v; want success", id, clientErr, serverErr)
		}
	}
}

func TestDomain_Validation(t *testing.T) {
	t.Parallel()
	for domain, ok := range map[string]bool{
		"clusterkit": true, "orders.clusterkit": true, "a-1.b": true, "": false, "A": false, ".a": false, "a.": false,
		"a..b": false,
		"-a":   false, "a_b": false, strings.Repeat("a", 64): false, strings.Repeat("a.", 60) + "a": false,
	} {
		if err := credential.ValidateDomain(domain); (err == nil) != ok {
			t.Errorf("%q: got %v, want valid = %v", domain, err, ok)
		}
	}
}

// setLastCheck pretends that s last checked its files the given time ago.
func setLastCheck(s *Store, ago time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastCheck = time.Now().Add(-ago)
}
