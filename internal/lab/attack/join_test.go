//go:build linux

package attack

import (
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/auth/certrole"
	"github.com/skshohagmiah/clusterkit/internal/auth/certs"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// An impostor listens at JoinAddr, over both plain HTTP and TLS, and demands authentication. The
// joining node must not send its token, and must not store a cluster ID. It must join normally once
// JoinAddr points to a real member.
func TestJoin_DoesNotSendTokenToImpostor(t *testing.T) {
	for name, s := range map[string]*testCluster{
		"with certificates":    newSecureCluster(t, 2, "AUTH_READS=true"),
		"without certificates": newCluster(t, 2, "INSECURE=true", "AUTH_READS=true", "AUTH_TOKEN="+adminToken),
	} {
		fake := s.startImpostor()
		first, joiner := s.Nodes()[0], s.Nodes()[1]
		joiner.Setenv("JOIN_ADDR", fake.addr)
		must(t, joiner.Start())
		for range 3 { // the node keeps retrying
			select {
			case <-fake.connClosed:
			case <-s.ctx.Done():
				t.Fatalf("%s: timed out waiting for the node to dial the impostor", name)
			}
		}
		must(t, joiner.Kill())
		headers := fake.receivedHeaders()
		if strings.Contains(headers, adminToken) || strings.Contains(headers, "Authorization") {
			t.Errorf("%s: the impostor received credentials: %q", name, headers)
		}
		if b, err := os.ReadFile(filepath.Join(joiner.Dir, "data", "identity.json")); err != nil ||
			strings.Contains(string(b), "cluster_id") {
			t.Errorf("%s: identity.json = %s, %v; want no cluster ID", name, b, err)
		}
		joiner.Setenv("JOIN_ADDR", first.Addr(cluster.HTTP))
		must(t, s.Form(s.ctx))
		s.Close()
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// impostor is an HTTP server that poses as a node. It accepts plain HTTP and TLS, with a certificate
// from its own CA. It records the request headers and responds with 401.
type impostor struct {
	addr       string
	connClosed chan struct{} // receives one value per closed connection, unless it is full

	mu      sync.Mutex
	headers strings.Builder
}

// startImpostor runs an impostor on a new host until the test finishes.
func (s *testCluster) startImpostor() *impostor {
	s.t.Helper()
	h := s.attackerHost()
	l, err := h.Listen(s.ctx, "tcp", fmt.Sprint(h.Addr(), ":8080"))
	must(s.t, err)
	attackerCA := newTestCA(s.t)
	ca, cert, key := attackerCA.issue(certrole.Node, "node-1")
	store, err := certs.Open(certs.Config{
		CA: ca, Cert: cert, Key: key, Domain: certrole.DefaultDomain, NodeID: "node-1",
		Logger: slog.New(slog.DiscardHandler),
	})
	must(s.t, err)
	i := &impostor{addr: l.Addr().String(), connClosed: make(chan struct{}, 100)}
	server := &http.Server{Handler: i, ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug),
		ConnState: func(_ net.Conn, state http.ConnState) {
			if state != http.StateClosed {
				return
			}
			select {
			case i.connClosed <- struct{}{}:
			default:
			}
		}}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(store.Listener(l, true, false)) })
	s.t.Cleanup(func() { _ = server.Close(); serving.Wait() })
	return i
}

func (i *impostor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	i.mu.Lock()
	defer i.mu.Unlock()
	_ = r.Header.Write(&i.headers)
	w.WriteHeader(http.StatusUnauthorized)
}

func (i *impostor) receivedHeaders() string {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.headers.String()
}
