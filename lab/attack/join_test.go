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

	"github.com/skshohagmiah/clusterkit/internal/certs"
)

// TestAJoinerTellsItsTokenToNobody: somebody else answers at JoinAddr, in the clear
// and by TLS, and wants the token. A node that joins shows none, and where nodes have
// certificates it believes nothing he says; it joins when the member is there.
func TestAJoinerTellsItsTokenToNobody(t *testing.T) {
	for name, s := range map[string]*scene{
		"with certificates": prepare(t, 2, "AUTH_READS=true"),
		"without":           bare(t, 2, "INSECURE=true", "AUTH_READS=true", "AUTH_TOKEN="+token),
	} {
		his := s.impostor()
		first, joiner := s.Nodes[0], s.Nodes[1]
		joiner.Setenv("JOIN_ADDR", his.addr)
		must(t, joiner.Start())
		for range 3 { // it does not give up
			select {
			case <-his.dialled:
			case <-s.ctx.Done():
				t.Fatalf("%s: nobody asks him", name)
			}
		}
		must(t, joiner.Kill())
		if heard := his.told(); strings.Contains(heard, token) || strings.Contains(heard, "Authorization") {
			t.Errorf("%s: he was told %q", name, heard)
		}
		if b, err := os.ReadFile(filepath.Join(joiner.Dir, "data", "identity.json")); err != nil ||
			strings.Contains(string(b), "cluster_id") {
			t.Errorf("%s: the node's identity is %s, %v", name, b, err)
		}
		joiner.Setenv("JOIN_ADDR", first.HTTP)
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

// impostor answers at an HTTP address, in the clear and by TLS, as a node by an
// authority of his own.
type impostor struct {
	addr    string
	dialled chan struct{} // one element per connection, as far as there is room

	mu    sync.Mutex
	heard strings.Builder
}

// impostor is one on a host of his own, for as long as the test runs.
func (s *scene) impostor() *impostor {
	s.t.Helper()
	h := s.stranger()
	l, err := h.Listen(s.ctx, "tcp", fmt.Sprint(h.Addr(), ":8080"))
	must(s.t, err)
	his := authority(s.t)
	ca, cert, key := his.issue(certs.Node, "node-1")
	store, err := certs.Open(certs.Config{
		CA: ca, Cert: cert, Key: key, Domain: certs.DefaultDomain, NodeID: "node-1",
		Logger: slog.New(slog.DiscardHandler),
	})
	must(s.t, err)
	i := &impostor{addr: l.Addr().String(), dialled: make(chan struct{}, 100)}
	server := &http.Server{Handler: i, ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug),
		ConnState: func(_ net.Conn, state http.ConnState) {
			if state != http.StateClosed {
				return
			}
			select {
			case i.dialled <- struct{}{}:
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
	_ = r.Header.Write(&i.heard)
	w.WriteHeader(http.StatusUnauthorized)
}

func (i *impostor) told() string {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.heard.String()
}
