package certs

import (
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/certrole"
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

	for role, wantLimited := range map[certrole.Role]bool{certrole.Client: true, certrole.Node: false} {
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
