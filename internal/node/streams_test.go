package node

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/peer"
	"github.com/skshohagmiah/clusterkit/internal/streams"
	"github.com/skshohagmiah/clusterkit/topology"
)

// TestStreams: nodes speak HTTP to each other over the cluster port, and know who asks.
func TestStreams(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, l *lab) {
		nodes := l.cluster(t, 3)
		listener, err := nodes[1].ListenStream("api")
		if err != nil {
			t.Fatal(err)
		}
		type who struct{}
		server := &http.Server{
			ConnContext: func(ctx context.Context, c net.Conn) context.Context {
				return context.WithValue(ctx, who{}, c.(*streams.Stream).NodeID())
			},
			Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.WriteString(w, "hello "+r.Context().Value(who{}).(string))
			}),
		}
		served := make(chan error)
		go func() { served <- server.Serve(listener) }()
		transport := &http.Transport{DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			node, _, _ := net.SplitHostPort(addr)
			return nodes[2].DialStream(ctx, node, "api")
		}}
		resp, err := (&http.Client{Transport: transport}).Get("http://" + nodes[1].ID() + "/")
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		if want := "hello " + nodes[2].ID(); string(body) != want || err != nil {
			t.Errorf("%q, %v, want %q", body, err, want)
		}
		_ = resp.Body.Close()
		transport.CloseIdleConnections()

		if _, err := nodes[1].ListenStream("api"); !errors.Is(err, topology.ErrConflict) {
			t.Errorf("a second listener: %v, want ErrConflict", err)
		}
		if _, err := nodes[0].DialStream(t.Context(), "nobody", "api"); !errors.Is(err, topology.ErrInvalid) {
			t.Errorf("a node that is none: %v, want ErrInvalid", err)
		}
		if _, err := nodes[0].DialStream(t.Context(), nodes[2].ID(), "api"); err == nil ||
			!strings.Contains(err.Error(), "does not listen") {
			t.Errorf("a node that does not listen: %v", err)
		}
		if err := nodes[1].Stop(); err != nil {
			t.Error(err)
		}
		if err := <-served; !errors.Is(err, net.ErrClosed) {
			t.Errorf("the node has stopped, and its server says %v, want net.ErrClosed", err)
		}
		_ = server.Close()
	})
}

// TestStreamsProveWhoSpeaks: a certificate for one NodeID opens no stream in the
// name of another.
func TestStreamsProveWhoSpeaks(t *testing.T) { virtual(t, proveWhoSpeaks) }

func proveWhoSpeaks(t *testing.T, l *lab) {
	_, nodes := l.secured(t, 2, config.HTTPSMutual)
	listener, err := nodes[1].ListenStream("x")
	if err != nil {
		t.Fatal(err)
	}
	accepted := make(chan string, 1)
	go func() {
		if conn, err := listener.Accept(); err == nil {
			accepted <- conn.(*streams.Stream).NodeID()
			_ = conn.Close()
		}
	}()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	conn, err := nodes[0].member.Load().port.Dial(ctx, peer.App, nodes[1].member.Load().record.RaftAddr)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := streams.Greet(ctx, conn, "x", "node-2", "node-2"); !errors.Is(err, streams.ErrNotTaken) {
		t.Errorf("node-1 says that it is node-2: %v, want ErrNotTaken", err)
	}
	s, err := nodes[0].DialStream(ctx, "node-2", "x")
	if err != nil {
		t.Fatal(err)
	}
	_ = s.Close()
	if from := <-accepted; from != "node-1" {
		t.Errorf("the stream comes from %q, want node-1", from)
	}
}
