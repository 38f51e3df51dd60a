package peer_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/localauth"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
)

// Without TLS, a port accepts a stream only from a process that can read the listening node's DataDir,
// regardless of the source address.
func TestPort_LocalAuthWithoutTLS(t *testing.T) {
	t.Parallel()
	open := func(authenticate bool) *peer.Port {
		c := peer.Config{
			Network: loopback{}, Addr: "127.0.0.1:0", ClusterID: "c1", Logger: slog.New(slog.DiscardHandler),
		}
		if authenticate {
			auth, err := localauth.Open(t.TempDir())
			if err != nil {
				t.Fatal(err)
			}
			c.LocalAuth = auth
		}
		p, err := peer.Listen(c)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	node, other, outsider := open(true), open(true), open(false)
	var running sync.WaitGroup
	for _, p := range []*peer.Port{node, other, outsider} {
		running.Go(func() { _ = p.Run(t.Context()) })
	}
	t.Cleanup(running.Wait)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	for _, tc := range []struct {
		name     string
		from, to *peer.Port
		accepted bool
	}{
		{"another node of the same OS user", other, node, true},
		{"itself", node, node, true},
		{"unauthenticated local client", outsider, node, false},
	} {
		conn, err := tc.from.Dial(ctx, peer.Lease, tc.to.Addr().String())
		if err != nil {
			t.Fatalf("%s: %v", tc.name, err)
		}
		_ = conn.SetDeadline(time.Now().Add(10 * time.Second))
		if _, err := conn.Write([]byte("x")); err != nil {
			t.Fatalf("%s: %v", tc.name, err)
		}
		if tc.accepted {
			in, err := tc.to.Streams(peer.Lease).Accept()
			if err != nil {
				t.Fatal(err)
			}
			_, _ = in.Write([]byte("y")) // gives the dialer a byte to read
			_ = in.Close()
		}
		if _, err := conn.Read(make([]byte, 1)); (err == nil) != tc.accepted {
			t.Errorf("%s: read error = %v, want accepted = %v", tc.name, err, tc.accepted)
		}
		_ = conn.Close()
	}
	// Authentication is mutual: the dialer rejects a port that sends no proof of access to its DataDir.
	if _, err := node.Dial(ctx, peer.Lease, outsider.Addr().String()); err == nil ||
		errors.Is(err, context.DeadlineExceeded) ||
		!strings.Contains(err.Error(), "not support local authentication") {
		t.Errorf("dial to a port without local authentication: got %v, want an error that says so", err)
	}
}
