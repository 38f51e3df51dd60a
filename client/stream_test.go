package client_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/certstest"
)

// TestWhoMayStream: a node's program speaks with who has its token, a client's
// certificate or its account, and with nobody else.
func TestWhoMayStream(t *testing.T) {
	t.Parallel()
	files := certstest.New(t, "node-1")
	ca, cert, key := files.Of("ops")
	const token = "0123456789abcdef"
	tls := files.TLS("node-1", clusterkit.HTTPS)
	anybody := client.WithCertificates(ca, "", "", "")
	for name, tc := range map[string]struct {
		node    clusterkit.Options
		closed  bool // DataDir, to this account
		options []client.Option
		want    error
	}{
		"the account":         {},
		"the account, by TLS": {node: clusterkit.Options{TLS: tls}, options: []client.Option{anybody}},
		"nobody":              {closed: true, want: client.ErrDenied},
		"anybody, insecure":   {node: clusterkit.Options{Insecure: true}, closed: true},
		"the token": {
			node: clusterkit.Options{AuthToken: token}, closed: true,
			options: []client.Option{client.WithAuthToken(token)},
		},
		"another token": {
			node: clusterkit.Options{AuthToken: token}, closed: true,
			options: []client.Option{client.WithAuthToken("x" + token)}, want: client.ErrDenied,
		},
		"a client's certificate": {
			node: clusterkit.Options{TLS: tls, AuthToken: token}, closed: true,
			options: []client.Option{client.WithCertificates(ca, cert, key, "")},
		},
		"the authority, and no paper": {
			node: clusterkit.Options{TLS: tls}, closed: true, options: []client.Option{anybody},
			want: client.ErrDenied,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := tc.node
			o.NodeID, o.HTTPAddr, o.RaftAddr, o.GossipAddr = "node-1", "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
			o.DataDir, o.Logger = t.TempDir(), slog.New(slog.DiscardHandler)
			addr := echoes(t, o)
			if tc.closed { // as it is to other accounts
				if err := os.Rename(filepath.Join(o.DataDir, "operator-token"),
					filepath.Join(o.DataDir, "moved")); err != nil {
					t.Fatal(err)
				}
			}
			c, err := client.New([]string{addr}, tc.options...)
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			defer cancel()
			conn, err := c.DialStream(ctx, "node-1", "echo")
			if !errors.Is(err, tc.want) || tc.want == nil && err != nil {
				t.Fatalf("%v, want %v", err, tc.want)
			}
			if err != nil {
				return
			}
			defer func() { _ = conn.Close() }()
			cancel() // the stream is the caller's from now on
			got := make([]byte, 5)
			if _, err := conn.Write([]byte("hello")); err != nil {
				t.Error(err)
			}
			if _, err := io.ReadFull(conn, got); string(got) != "hello" || err != nil {
				t.Errorf("it answers %q, %v", got, err)
			}
			if _, err := c.DialStream(t.Context(), "node-1", "other"); err == nil ||
				!strings.Contains(err.Error(), "does not listen") {
				t.Errorf("a protocol that nobody listens for: %v", err)
			}
		})
	}
}

// echoes starts a node whose program sends back what clients say, and returns its address.
func echoes(t *testing.T, o clusterkit.Options) string {
	t.Helper()
	node, err := clusterkit.NewClusterKit(o)
	if err != nil {
		t.Fatal(err)
	}
	l, err := node.ListenClients("echo")
	if err != nil {
		t.Fatal(err)
	}
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	serving.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				if !errors.Is(err, net.ErrClosed) {
					t.Error(err)
				}
				return
			}
			serving.Go(func() {
				_, _ = io.Copy(conn, conn)
				_ = conn.Close()
			})
		}
	})
	t.Cleanup(func() {
		if err := node.Stop(); err != nil {
			t.Error(err)
		}
		serving.Wait()
	})
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	if err := node.WaitVersion(ctx, 1); err != nil {
		t.Fatal(err)
	}
	return node.Snapshot().Nodes[0].IP
}
