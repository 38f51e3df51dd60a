package certs

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"net"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/authority"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// An established connection fails in both directions once the CA of its peer is removed.
func TestListener_ClosesConnectionWhenCAIsRemoved(t *testing.T) {
	t.Parallel()
	dir, old, next := t.TempDir(), newTestCA(t), newTestCA(t)
	store := openStore(t, writeNodeFiles(t, dir, old.Cert, issue(t, old, request{Role: nodeRole})))
	raw, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := store.Listener(raw, false, true)
	defer func() { _ = l.Close() }()
	pair := issue(t, old, request{Role: credential.RoleClient})
	clientCert, err := tls.X509KeyPair(pair.Cert, pair.Key)
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(old.Cert)
	accepted := make(chan net.Conn, 1)
	serverReads := make(chan error)
	go func() {
		c, err := l.Accept()
		accepted <- c
		for err == nil {
			_, err = c.Read(make([]byte, 1))
			serverReads <- err
		}
	}()
	c, err := tls.Dial("tcp", raw.Addr().String(),
		&tls.Config{RootCAs: roots, ServerName: nodeName, Certificates: []tls.Certificate{clientCert}})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	sendByte := func() error {
		t.Helper()
		if _, err := c.Write([]byte{1}); err != nil {
			t.Fatal(err)
		}
		return <-serverReads
	}
	if err := sendByte(); err != nil {
		t.Fatal(err)
	}
	writeNodeFiles(t, dir, append(append([]byte(nil), old.Cert...), next.Cert...),
		issue(t, next, request{Role: nodeRole}))
	store.reloadIfOutdated()
	for start := time.Now(); time.Since(start) < trustCheckInterval+time.Second; time.Sleep(trustCheckInterval / 10) {
		if err := sendByte(); err != nil {
			t.Fatalf("while both CAs are trusted: %v", err)
		}
	}
	writeNodeFiles(t, dir, next.Cert, issue(t, next, request{Role: nodeRole}))
	if err := <-serverReads; err == nil { // the client is idle
		t.Error("a read from the untrusted client succeeded")
	}
	serverSide := <-accepted
	defer func() { _ = serverSide.Close() }()
	if _, err := serverSide.Write([]byte{1}); err == nil {
		t.Error("a write to the untrusted client succeeded")
	}
}

func TestTrustedUntil_ReturnsEarliestExpiry(t *testing.T) {
	t.Parallel()
	now := time.Now().Truncate(time.Second)
	for _, tc := range []struct {
		name                     string
		caLifetime, certLifetime time.Duration // both start an hour ago
		want                     time.Duration // from the same start; 0 means an error
	}{
		{"certificate expires first", 3 * time.Hour, 2 * time.Hour, 2 * time.Hour},
		{"certificate has expired", 3 * time.Hour, time.Minute, 0},
		{"CA has expired", time.Minute, time.Minute, 0},
	} {
		start := now.Add(-time.Hour)
		ca, err := authority.NewCA("test", start, tc.caLifetime)
		if err != nil {
			t.Fatal(err)
		}
		pair, err := ca.Issue(request{
			Role: nodeRole, Domain: credential.DefaultDomain, ValidFrom: start, ValidFor: tc.certLifetime,
		})
		if err != nil {
			t.Fatal(err)
		}
		block, _ := pem.Decode(pair.Cert)
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			t.Fatal(err)
		}
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(ca.Cert)
		until, err := trustedUntil([]*x509.Certificate{cert}, roots)
		if (err == nil) != (tc.want > 0) || (err == nil && !until.Equal(start.Add(tc.want))) {
			t.Errorf("%s: got %v, %v; want %v after %v", tc.name, until, err, tc.want, start)
		}
	}
}

// pipeListener accepts the same connection each time.
type pipeListener struct {
	net.Listener
	conn net.Conn
}

func (l pipeListener) Accept() (net.Conn, error) { return l.conn, nil }

func TestListener_GrantsNoAccessAfterExpiry(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ca := newTestCA(t)
		store := openStore(t, writeNodeFiles(t, t.TempDir(), ca.Cert, issue(t, ca, request{Role: nodeRole})))
		const lifetime = 61 * time.Second
		expiry := time.Now().Add(lifetime)
		pair := issue(t, ca, request{Role: credential.RoleClient, ValidFrom: time.Now(), ValidFor: lifetime})
		cert, err := tls.X509KeyPair(pair.Cert, pair.Key)
		if err != nil {
			t.Fatal(err)
		}
		config := ClientConfig(credential.DefaultDomain, store.current().roots, cert)
		config.ClientSessionCache = tls.NewLRUClientSessionCache(1)
		serverEnd, clientEnd := net.Pipe()
		conn, err := store.Listener(pipeListener{conn: serverEnd}, false, true).Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = conn.Close() }()
		go func() { _, _ = conn.Read(make([]byte, 1)) }()

		_ = clientEnd.SetDeadline(expiry.Add(time.Minute))
		_, err = tls.Client(clientEnd, config).Read(make([]byte, 1))
		if late := time.Since(expiry); late < 0 || late > 4*time.Second {
			t.Errorf("the idle connection ended %v after the expiry with %v, want 0 to 4 s", late, err)
		}
		if _, resumable := config.ClientSessionCache.Get(config.ServerName); resumable {
			t.Error("the node has issued a session ticket")
		}
	})
}
