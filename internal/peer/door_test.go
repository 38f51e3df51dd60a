package peer_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/local"
	"github.com/skshohagmiah/clusterkit/internal/peer"
)

// TestWithoutCertificatesDataDirDecides: a stream is one of a node when who opens it may
// read the DataDir of the node that is called, whatever address he has.
func TestWithoutCertificatesDataDirDecides(t *testing.T) {
	t.Parallel()
	open := func(asks bool) *peer.Port {
		c := peer.Config{
			Network: loopback{}, Addr: "127.0.0.1:0", ClusterID: "c1", Logger: slog.New(slog.DiscardHandler),
		}
		if asks {
			door, err := local.Open(t.TempDir())
			if err != nil {
				t.Fatal(err)
			}
			c.Door = door
		}
		p, err := peer.Listen(c)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	node, other, stranger := open(true), open(true), open(false)
	var running sync.WaitGroup
	for _, p := range []*peer.Port{node, other, stranger} {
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
		{"another node of this account", other, node, true},
		{"itself", node, node, true},
		{"somebody on this machine", stranger, node, false},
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
			_, _ = in.Write([]byte("y")) // or the other end does not hear it
			_ = in.Close()
		}
		if _, err := conn.Read(make([]byte, 1)); (err == nil) != tc.accepted {
			t.Errorf("%s: %v, accepted should be %v", tc.name, err, tc.accepted)
		}
		_ = conn.Close()
	}
	if _, err := node.Dial(ctx, peer.Lease, stranger.Addr().String()); err == nil ||
		errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "proof") {
		t.Errorf("somebody who has taken a node's port: %v", err)
	}
}
