package certs

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/transport/connlimit"
)

func TestListener_ExemptsOnlyNodesFromConnectionLimit(t *testing.T) {
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ca := newTestCA(t)
	store := openStore(t, writeNodeFiles(t, t.TempDir(), ca.Cert, issue(t, ca, request{Role: nodeRole})))
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca.Cert)
	raw, err := net.Listen("tcp", "127.0.0.1:0")
	must(err)
	l := store.Listener(connlimit.NewListener(raw, "test", 8, slog.New(slog.DiscardHandler)), false, true)
	defer func() { _ = l.Close() }()
	var writers sync.WaitGroup
	defer writers.Wait()

	for role, wantLimited := range map[credential.Role]bool{credential.RoleClient: true, credential.RoleNode: false} {
		pair := issue(t, ca, request{Role: role})
		cert, err := tls.X509KeyPair(pair.Cert, pair.Key)
		must(err)
		out, err := net.Dial("tcp", raw.Addr().String())
		must(err)
		defer func() { _ = out.Close() }()
		config := &tls.Config{
			RootCAs: roots, ServerName: nodeName, Certificates: []tls.Certificate{cert},
		}
		writers.Go(func() { _, _ = tls.Client(out, config).Write([]byte("G")) })
		in, err := l.Accept()
		must(err)
		defer func() { _ = in.Close() }()
		must(in.SetReadDeadline(time.Now().Add(time.Minute)))
		_, err = in.Read(make([]byte, 1))
		must(err)
		if got := connlimit.Of(in).Limited(); got != wantLimited {
			t.Errorf("role %v: got Limited() = %t, want %t", role, got, wantLimited)
		}
	}
}

// The listener has space for one connection without a charge, so any charge ends the handshake.
func TestListener_DoesNotChargeAnOrdinaryChain(t *testing.T) {
	t.Parallel()
	key, err := rsa.GenerateKey(rand.Reader, 4096) // All certificates share it, because it takes a second.
	if err != nil {
		t.Fatal(err)
	}
	for certificates, wantFits := range map[int]bool{3: true, 6: false} {
		root, chain := issueRSAChain(t, key, certificates)
		ca := newTestCA(t)
		trusted := slices.Concat(ca.Cert, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root}))
		store := openStore(t, writeNodeFiles(t, t.TempDir(), trusted, issue(t, ca, request{Role: nodeRole})))
		clientEnd, serverEnd := net.Pipe()
		limited := connlimit.NewListener(pipeListener{conn: smallReads{serverEnd}}, "test", 1, store.config.Logger)
		accepted, err := store.Listener(limited, false, true).Accept()
		if err != nil {
			t.Fatal(err)
		}
		config := ClientConfig(credential.DefaultDomain, store.current().roots,
			tls.Certificate{Certificate: chain, PrivateKey: key})
		config.CurvePreferences = []tls.CurveID{tls.X25519MLKEM768, tls.X25519}
		var client sync.WaitGroup
		client.Go(func() { _, _ = tls.Client(clientEnd, config).Write([]byte("G")) })
		if _, err := accepted.Read(make([]byte, 1)); (err == nil) != wantFits {
			t.Errorf("%d certificates: error %v, want the chain to fit: %t", certificates, err, wantFits)
		}
		_ = clientEnd.Close()
		_ = accepted.Close()
		client.Wait()
	}
}

// smallReads makes the server ask for more often, so that it is charged for nearly all that it reads.
type smallReads struct{ net.Conn }

func (c smallReads) Read(b []byte) (int, error) { return c.Conn.Read(b[:min(len(b), 16)]) }

// issueRSAChain returns a root, and a chain of the given length that leads from a client's certificate to it.
func issueRSAChain(t *testing.T, key *rsa.PrivateKey, length int) (root []byte, chain [][]byte) {
	t.Helper()
	var parent *x509.Certificate
	for depth := range length + 1 {
		template := &x509.Certificate{
			Subject: pkix.Name{
				Country: []string{"US"}, Organization: []string{"Example Corporation"},
				CommonName: fmt.Sprint("Example Corporation, level ", depth),
			},
			NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
			IsCA: depth < length, BasicConstraintsValid: true,
			CRLDistributionPoints: []string{"http://pki.example.com/revoked.crl"},
		}
		if !template.IsCA {
			template.DNSNames = []string{credential.RoleClient.Name(credential.DefaultDomain)}
		}
		if parent == nil {
			parent = template
		}
		der, err := x509.CreateCertificate(rand.Reader, template, parent, key.Public(), key)
		if err != nil {
			t.Fatal(err)
		}
		parent, chain = template, slices.Insert(chain, 0, der)
	}
	return chain[length], chain[:length]
}
