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
	"github.com/skshohagmiah/clusterkit/internal/testutil/certstest"
)

// A node accepts a stream only from a client with its token, a client certificate, or its OS user.
func TestDialStream_Authentication(t *testing.T) {
	t.Parallel()
	files := certstest.New(t, "node-1")
	ca, cert, key := files.Paths("ops")
	const token = "0123456789abcdef"
	tls := files.TLS("node-1", clusterkit.HTTPS)
	caOnly := client.WithCertificates(ca, "", "", "")
	always := client.WithForwarding(client.ForwardAlways)
	wrongToken := client.WithAuthToken("x" + token)
	withoutStreams := []clusterkit.ClientRole{{Name: "tenant", Tokens: []string{token}}}
	allStreams := clusterkit.ClientRole{Name: "client", Streams: []string{"*"}}
	for name, tc := range map[string]struct {
		node      clusterkit.Security
		otherUser bool // the client cannot read the node's DataDir
		options   []client.Option
		want      error
	}{
		"same OS user":              {},
		"same OS user, TLS":         {node: clusterkit.Security{TLS: tls}, options: []client.Option{caOnly}},
		"same OS user, forwarded":   {options: []client.Option{always}},
		"no credentials, forwarded": {otherUser: true, options: []client.Option{always}, want: client.ErrDenied},
		"no credentials":            {otherUser: true, want: client.ErrDenied},
		"insecure node":             {node: clusterkit.Security{Insecure: true}, otherUser: true},
		"correct token": {
			node: clusterkit.Security{AuthToken: token}, otherUser: true,
			options: []client.Option{client.WithAuthToken(token)},
		},
		"wrong token": {
			node: clusterkit.Security{AuthToken: token}, otherUser: true,
			options: []client.Option{wrongToken}, want: client.ErrDenied,
		},
		"wrong token, same OS user": {
			node: clusterkit.Security{AuthToken: token}, options: []client.Option{wrongToken}, want: client.ErrDenied,
		},
		"token for a node without tokens, same OS user": {options: []client.Option{wrongToken}, want: client.ErrDenied},
		"wrong token and client certificate": {
			node:    clusterkit.Security{TLS: tls, AuthToken: token},
			options: []client.Option{client.WithCertificates(ca, cert, key, ""), wrongToken}, want: client.ErrDenied,
		},
		"rejected certificate, same OS user": {
			node:    clusterkit.Security{TLS: tls, Roles: withoutStreams},
			options: []client.Option{client.WithCertificates(ca, cert, key, "")}, want: client.ErrDenied,
		},
		"token with fewer rights than the certificate": {
			node:    clusterkit.Security{TLS: tls, Roles: append(withoutStreams, allStreams)},
			options: []client.Option{client.WithCertificates(ca, cert, key, ""), client.WithAuthToken(token)},
			want:    client.ErrDenied,
		},
		"token, insecure node": {node: clusterkit.Security{Insecure: true}, options: []client.Option{wrongToken}},
		"client certificate": {
			node: clusterkit.Security{TLS: tls, AuthToken: token}, otherUser: true,
			options: []client.Option{client.WithCertificates(ca, cert, key, "")},
		},
		"TLS without a client certificate": {
			node: clusterkit.Security{TLS: tls}, otherUser: true, options: []client.Option{caOnly},
			want: client.ErrDenied,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := clusterkit.Options{Security: tc.node}
			o.NodeID = "node-1"
			o.HTTPAddr, o.RaftAddr, o.GossipAddr = "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
			o.DataDir = t.TempDir()
			o.Logger = slog.New(slog.DiscardHandler)
			addr := startEchoNode(t, o)
			if tc.otherUser { // Hide the token file, which another OS user could not read.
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
			if !errors.Is(err, tc.want) || (tc.want == nil && err != nil) {
				t.Errorf("got %v, want %v", err, tc.want)
			}
			if err != nil {
				return
			}
			defer func() { _ = conn.Close() }()
			cancel() // The stream must outlive the context of the dial.
			got := make([]byte, 5)
			if _, err := conn.Write([]byte("hello")); err != nil {
				t.Error(err)
			}
			if _, err := io.ReadFull(conn, got); string(got) != "hello" || err != nil {
				t.Errorf("got %q, %v, want hello", got, err)
			}
			if _, err := c.DialStream(t.Context(), "node-1", "other"); err == nil ||
				!strings.Contains(err.Error(), "does not listen") {
				t.Errorf("unknown protocol: got %v, want an error about the missing listener", err)
			}
		})
	}
}

// startEchoNode starts a node that echoes the data of each client stream, and returns its HTTP address.
func startEchoNode(t *testing.T, o clusterkit.Options) string {
	t.Helper()
	node, err := clusterkit.NewClusterKit(o)
	if err != nil {
		t.Fatal(err)
	}
	l, err := node.Streams().ListenClients("echo")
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
