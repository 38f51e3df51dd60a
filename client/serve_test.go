package client_test

import (
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/testutil/certstest"
)

// Serve offers HTTP/2, which cannot upgrade a connection to a tunnel.
func TestForwarding_WorksThroughASeedThatOffersHTTP2(t *testing.T) {
	t.Parallel()
	files := certstest.New(t, "node-1")
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", RaftAddr: "127.0.0.1:0", GossipAddr: "127.0.0.1:0",
		DataDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler),
		Security: clusterkit.Security{TLS: files.TLS("node-1", clusterkit.HTTPS)},
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Stop() })
	if err := node.WaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: node.Handler()}
	go func() { _ = node.Serve(server, listener) }()
	t.Cleanup(func() { _ = server.Close() })

	ca, cert, key := files.Paths("ops")
	c, err := client.New([]string{listener.Addr().String()},
		client.WithCertificates(ca, cert, key, ""), client.WithForwarding(client.ForwardAlways))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.DialStream(t.Context(), "node-1", "other"); err == nil ||
		!strings.Contains(err.Error(), "does not listen") {
		t.Errorf("got %v, want the node's response that it has no such listener", err)
	}
}
