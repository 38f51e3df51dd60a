package client_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/testutil/certstest"
)

// Serve can offer HTTP/2, which cannot upgrade a connection to a tunnel.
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
	server := &http.Server{Handler: node.Handler(), Protocols: new(http.Protocols)}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetHTTP2(true)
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

func TestTransport_FindsTheServerOfRun(t *testing.T) {
	t.Parallel()
	files := certstest.New(t, "node-1")
	ca, cert, key := files.Paths("ops")
	for name, test := range map[string]struct {
		addr     string
		security clusterkit.Security
		option   client.Option
	}{
		"wildcard": {":0", clusterkit.Security{AuthToken: siteToken}, client.WithAuthToken(siteToken)},
		"TLS": {
			"localhost:0",
			clusterkit.Security{TLS: files.TLS("node-1", clusterkit.HTTPS), ForwardServices: []string{"http"}},
			client.WithCertificates(ca, cert, key, ""),
		},
	} {
		self := runServer(t, test.addr, clusterkit.Options{Security: test.security})
		for _, forwarding := range []client.Forwarding{client.ForwardNever, client.ForwardAlways} {
			c, err := client.New([]string{self.IP}, test.option, client.WithForwarding(forwarding))
			if err != nil {
				t.Fatal(err)
			}
			want := fmt.Sprintf("401 %s, TLS %t, credentials []", self.Service("http"), name == "TLS")
			if got, err := send(t.Context(), c, "GET", "/?key=k", nil); got != want {
				t.Errorf("%s, forwarding %d: got %q, %v; want %q", name, forwarding, got, err, want)
			}
			_ = c.Close()
		}
		if addr := self.Service("http"); name == "wildcard" && !strings.HasPrefix(addr, "127.0.0.1:") {
			t.Errorf("Run has published %s, want the advertised host", addr)
		}
	}
	explicit := clusterkit.Options{Services: map[string]string{"http": "proxy:80"}}
	if got := runServer(t, "127.0.0.1:0", explicit).Service("http"); got != "proxy:80" {
		t.Errorf("Run has replaced the application's entry with %s", got)
	}
}

// runServer runs a node with a server that asks for a token and describes the request. It returns the node's record.
func runServer(t *testing.T, addr string, o clusterkit.Options) *clusterkit.Node {
	o.NodeID, o.DataDir, o.Logger = "node-1", t.TempDir(), slog.New(slog.DiscardHandler)
	o.HTTPAddr, o.RaftAddr, o.GossipAddr = "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
	node, err := clusterkit.NewClusterKit(o)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Addr: addr, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("WWW-Authenticate", "Bearer")
		w.WriteHeader(http.StatusUnauthorized)
		fmt.Fprintf(w, "%s, TLS %t, credentials %v", r.Host, r.TLS != nil, r.Header["Authorization"])
	})}
	running, stopped := context.WithCancelCause(context.Background())
	go func() { stopped(node.Run(t.Context(), server)) }()
	t.Cleanup(func() { <-running.Done() })
	if err := node.WaitReady(running); err != nil {
		t.Fatal(err, context.Cause(running))
	}
	return node.Snapshot().Node("node-1")
}
