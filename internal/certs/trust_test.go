package certs

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"net"
	"testing"
	"time"
)

// TestConnectionsEndWithTheirAuthority: what comes on a connection that stands is not
// heard when nobody vouches any more for who has opened it, and nothing is said there.
func TestConnectionsEndWithTheirAuthority(t *testing.T) {
	t.Parallel()
	dir, old, next := t.TempDir(), authority(t), authority(t)
	store := open(t, put(t, dir, old.Cert, issue(t, old, Request{Role: Node})))
	raw, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := store.Listener(raw, false, true)
	defer func() { _ = l.Close() }()
	pair := issue(t, old, Request{Role: Client})
	own, err := tls.X509KeyPair(pair.Cert, pair.Key)
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(old.Cert)
	accepted := make(chan net.Conn, 1)
	heard := make(chan error)
	go func() {
		c, err := l.Accept()
		accepted <- c
		for err == nil {
			_, err = c.Read(make([]byte, 1))
			heard <- err
		}
	}()
	c, err := tls.Dial("tcp", raw.Addr().String(),
		&tls.Config{RootCAs: roots, ServerName: Node.Name(DefaultDomain), Certificates: []tls.Certificate{own}})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	say := func() error {
		t.Helper()
		if _, err := c.Write([]byte{1}); err != nil {
			t.Fatal(err)
		}
		return <-heard
	}
	if err := say(); err != nil {
		t.Fatal(err)
	}
	put(t, dir, append(append([]byte(nil), old.Cert...), next.Cert...), issue(t, next, Request{Role: Node}))
	store.look()
	for began := time.Now(); time.Since(began) < trustEvery+time.Second; time.Sleep(trustEvery / 10) {
		if err := say(); err != nil {
			t.Fatalf("while both are believed: %v", err)
		}
	}
	put(t, dir, next.Cert, issue(t, next, Request{Role: Node}))
	if err := <-heard; err == nil { // be he silent
		t.Error("who is out is heard")
	}
	in := <-accepted
	defer func() { _ = in.Close() }()
	if _, err := in.Write([]byte{1}); err == nil {
		t.Error("something is said to who is out")
	}
}

// TestUntilWhen: a certificate counts until it or its authority ends.
func TestUntilWhen(t *testing.T) {
	t.Parallel()
	now := time.Now().Truncate(time.Second)
	for _, tc := range []struct {
		name           string
		authority, own time.Duration // from an hour ago
		want           time.Duration // 0: not now
	}{
		{"it ends first", 3 * time.Hour, 2 * time.Hour, 2 * time.Hour},
		{"it is over", 3 * time.Hour, time.Minute, 0},
		{"its authority is over", time.Minute, time.Minute, 0},
	} {
		ca, err := NewCA("test", now.Add(-time.Hour), tc.authority)
		if err != nil {
			t.Fatal(err)
		}
		pair, err := ca.Issue(Request{Role: Node, Domain: DefaultDomain, From: now.Add(-time.Hour), For: tc.own})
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
		until, err := vouched([]*x509.Certificate{cert}, roots)
		if (err == nil) != (tc.want > 0) || err == nil && !until.Equal(now.Add(tc.want-time.Hour)) {
			t.Errorf("%s: until %v, %v", tc.name, until, err)
		}
	}
}
