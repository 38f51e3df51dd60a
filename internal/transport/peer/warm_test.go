package peer

import (
	"context"
	"io"
	"log/slog"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
)

// dialCounter counts the connections that a port opens.
type dialCounter struct {
	Network
	dials int
}

func (n *dialCounter) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	n.dials++
	return n.Network.DialContext(ctx, addr)
}

// runPort runs a port until the test ends.
func runPort(t *testing.T, network Network, addr string) *Port {
	t.Helper()
	p, err := Listen(Config{Network: network, Addr: addr, ClusterID: "c1", Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() { _ = p.Run(context.Background()) })
	t.Cleanup(func() { p.Close(); running.Wait() })
	return p
}

// exchange opens a stream of the given kind, and checks that it arrives as that kind with its data intact.
func exchange(t *testing.T, from, to *Port, kind Kind) {
	t.Helper()
	out, err := from.Dial(t.Context(), kind, to.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = out.Close() }()
	if _, err := out.Write([]byte("hello")); err != nil {
		t.Fatal(err)
	}
	defer time.AfterFunc(time.Minute, to.Close).Stop()
	in, err := to.Streams(kind).Accept()
	if err != nil {
		t.Fatalf("no %v stream has arrived: %v", kind, err)
	}
	defer func() { _ = in.Close() }()
	got := make([]byte, len("hello"))
	if _, err := io.ReadFull(in, got); err != nil || string(got) != "hello" {
		t.Fatalf("the %v stream has %q, %v", kind, got, err)
	}
}

// openStreams returns the number of connections that a port has accepted and not closed.
func openStreams(p *Port) (count int) {
	time.Sleep(time.Second) // Packets in flight arrive.
	synctest.Wait()
	p.quota.mu.Lock()
	defer p.quota.mu.Unlock()
	for _, held := range p.quota.held {
		count += held
	}
	return count
}

func TestWarmConnections(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		network := simnet.New(1)
		voterNetwork := &dialCounter{Network: network.Host("10.0.0.1")}
		voter, node := runPort(t, voterNetwork, "10.0.0.1:9000"), runPort(t, network.Host("10.0.0.2"), "10.0.0.2:9000")
		keep := func(registration uint64) bool {
			return voter.KeepWarm(t.Context(), []WarmTarget{{"10.0.0.2:9000", registration}})
		}
		check := func(what string, wantDials, wantOpen int) {
			t.Helper()
			if open := openStreams(node); voterNetwork.dials != wantDials || open != wantOpen {
				t.Fatalf("%s: %d dials and %d open connections, want %d and %d",
					what, voterNetwork.dials, open, wantDials, wantOpen)
			}
			voterNetwork.dials = 0
		}

		if !keep(1) {
			t.Fatal("the warm connections were not opened")
		}
		time.Sleep(time.Hour)
		keep(1)
		check("idle warm connections stay open", 2, 2)

		exchange(t, voter, node, Raft)
		exchange(t, voter, node, Lease)
		check("the first streams use the warm connections", 0, 0)
		exchange(t, voter, node, Raft)
		check("a further stream is dialed", 1, 0)

		keep(1)
		exchange(t, voter, node, Link)
		check("a crash link uses no warm connection", 3, 2)
		keep(2)
		check("a new registration replaces the warm connections", 2, 2)
		voter.KeepWarm(t.Context(), nil)
		check("a node that is no target has no warm connections", 0, 0)

		keep(2)
		voter.Close()
		check("a closed port has no warm connections", 2, 0)
		node.Close()
		if keep(2) {
			t.Error("KeepWarm reports warm connections to a closed port")
		}
	})
}
