package node_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
)

func TestStreams_CarryHTTPAndIdentifyCaller(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		nodes := c.form(3)
		listener, err := nodes[1].Connections.ListenStream("api")
		if err != nil {
			t.Fatal(err)
		}
		type callerKey struct{}
		server := &http.Server{
			ConnContext: func(ctx context.Context, c net.Conn) context.Context {
				return context.WithValue(ctx, callerKey{}, c.(*streams.Stream).NodeID())
			},
			Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.WriteString(w, "hello "+r.Context().Value(callerKey{}).(string))
			}),
		}
		served := make(chan error)
		go func() { served <- server.Serve(listener) }()
		transport := &http.Transport{DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			node, _, _ := net.SplitHostPort(addr)
			return nodes[2].Connections.DialStream(ctx, node, "api")
		}}
		resp, err := (&http.Client{Transport: transport}).Get("http://" + nodes[1].ID() + "/")
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		if want := "hello " + nodes[2].ID(); string(body) != want || err != nil {
			t.Errorf("response body = %q, %v; want %q", body, err, want)
		}
		_ = resp.Body.Close()
		transport.CloseIdleConnections()

		if _, err := nodes[1].Connections.ListenStream("api"); !errors.Is(err, topology.ErrConflict) {
			t.Errorf("a second listener: %v, want ErrConflict", err)
		}
		_, err = nodes[0].Connections.DialStream(t.Context(), "unknown", "api")
		if !errors.Is(err, topology.ErrInvalid) {
			t.Errorf("DialStream to an unknown node = %v, want ErrInvalid", err)
		}
		if _, err := nodes[0].Connections.DialStream(t.Context(), nodes[2].ID(), "api"); err == nil ||
			!strings.Contains(err.Error(), "does not listen") {
			t.Errorf("DialStream to a node with no listener = %v, want a refusal", err)
		}
		if err := nodes[1].Stop(); err != nil {
			t.Error(err)
		}
		if err := <-served; !errors.Is(err, net.ErrClosed) {
			t.Errorf("Serve after Stop = %v, want net.ErrClosed", err)
		}
		_ = server.Close()
	})
}
