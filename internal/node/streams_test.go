package node_test

import (
	"context"
	"errors"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
)

// TestStreams_RejectImpersonation checks that a node cannot open a stream under another NodeID than
// the one in its certificate.
func TestStreams_RejectImpersonation(t *testing.T) {
	run(t, testStreamsRejectImpersonation)
}

func testStreamsRejectImpersonation(t *testing.T, c *cluster) {
	_, nodes := c.formWithTLS(2, config.HTTPSMutual)
	listener, err := nodes[1].Connections.ListenStream("x")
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
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	conn, err := nodes[0].PeerPort().Dial(ctx, peer.App, nodes[1].Record().RaftAddr)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := streams.Open(ctx, conn, "x", "node-2", "node-2"); !errors.Is(err, streams.ErrRejected) {
		t.Errorf("node-1 claiming to be node-2: %v, want ErrRejected", err)
	}
	s, err := nodes[0].Connections.DialStream(ctx, "node-2", "x")
	if err != nil {
		t.Fatal(err)
	}
	_ = s.Close()
	if from := <-accepted; from != "node-1" {
		t.Errorf("the stream comes from %q, want node-1", from)
	}
}
