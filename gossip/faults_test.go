package gossip

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

// newIdleNode creates a node without calling Run. The node is closed when the test ends.
func newIdleNode(t *testing.T, gossipAddr string) (*Gossip, error) {
	t.Helper()
	linkListener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = linkListener.Close() })
	g, err := New(Config{
		ClusterID: t.Name(), Network: loopback{}, Links: tcpLinks{linkListener}, Logger: slog.New(slog.DiscardHandler),
		Self: topology.Member{
			NodeID: "n", UUID: "u", Incarnation: 1,
			RaftAddr: linkListener.Addr().String(), HTTPAddr: "127.0.0.1:1", GossipAddr: gossipAddr,
		},
	})
	if err == nil {
		t.Cleanup(g.Close)
	}
	return g, err
}

// unreachableConn is a link whose reads fail because the peer's host is unreachable.
type unreachableConn struct{ net.Conn }

func (unreachableConn) Close() error { return nil }
func (unreachableConn) Read([]byte) (int, error) {
	return 0, &net.OpError{Op: "read", Err: os.NewSyscallError("read", syscall.EHOSTUNREACH)}
}

func TestLinks_UnreachableHostIsNotACrash(t *testing.T) {
	t.Parallel()
	g, err := newIdleNode(t, "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	requireNoCrashReport(t, g, unreachableConn{})
}

// requireNoCrashReport watches link until it ends, and fails the test if that produces a crash report.
func requireNoCrashReport(t *testing.T, g *Gossip, link net.Conn) {
	t.Helper()
	var reports atomic.Int32
	g.config.OnReport = func(context.Context, topology.CrashReport) { reports.Add(1) }
	g.links.watchLink(t.Context(), link, hello{UUID: "x", Incarnation: 1}, true)
	if n := reports.Load(); n != 0 {
		t.Errorf("got %d crash reports, want none", n)
	}
}

// On a lossy network, a dialer may time out after the other side has completed the handshake. The
// abandoned connection must not look like a crash to that side.
func TestLinks_AbandonedDialIsNotACrash(t *testing.T) {
	t.Parallel()
	port, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = port.Close() }()
	g, err := newIdleNode(t, "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var dialing sync.WaitGroup
	defer dialing.Wait()
	dialing.Go(func() {
		if conn, _, err := g.links.dial(t.Context(), port.Addr().String(), hello{Want: "x"}); err == nil {
			_ = conn.Close()
			t.Error("dial succeeded without a handshake response")
		}
	})
	conn, err := port.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	if _, err := readHello(conn); err != nil {
		t.Fatal(err)
	}
	var b [1]byte
	n, err := conn.Read(b[:]) // read as watchLink would, while the response is delayed
	if reason := classifyClose(t.Context(), b[:n], err); reason != closedInconclusive {
		t.Errorf("read %q, %v: close reason = %d, want %d", b[:n], err, reason, closedInconclusive)
	}
}

// Peers close their links after a node sends its leave message. The leaving node must not report them
// as crashed.
func TestLinks_LeavingNodeReportsNoCrash(t *testing.T) {
	t.Parallel()
	g, err := newIdleNode(t, "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	near, far := net.Pipe()
	g.links.add(near)
	var other sync.WaitGroup
	other.Go(func() {
		_, _ = far.Read(make([]byte, 1))
		_ = far.Close()
	})
	g.links.sendLeave()
	_ = far.Close() // On a busy machine, the leave message can time out before the peer reads it.
	requireNoCrashReport(t, g, near)
	other.Wait()
}

// runWithSeeds runs a node without crash links on the given network. It returns the node and a function
// that stops it.
func runWithSeeds(t *testing.T, n Network, seeds ...string) (g *Gossip, stop func()) {
	t.Helper()
	g, err := New(Config{
		ClusterID: "c1", Network: n, Seeds: seeds, Logger: slog.New(slog.DiscardHandler),
		Self: topology.Member{
			NodeID: "n", UUID: "u", Incarnation: 1,
			RaftAddr: "10.0.0.1:9001", HTTPAddr: "10.0.0.1:8080", GossipAddr: "10.0.0.1:10001",
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = g.Run(ctx) })
	return g, func() { cancel(); running.Wait() }
}

// blackhole is a Network whose dials block until they are canceled.
type blackhole struct {
	Network
	dialed chan struct{}
}

func (b blackhole) DialContext(ctx context.Context, _ string) (net.Conn, error) {
	b.dialed <- struct{}{}
	<-ctx.Done()
	return nil, ctx.Err()
}

// countingNetwork counts dials.
type countingNetwork struct {
	Network
	dials *atomic.Int64
}

func (c countingNetwork) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	c.dials.Add(1)
	return c.Network.DialContext(ctx, addr)
}

// A new node has every member as a seed. Its first joins reveal all members, so it skips the remaining
// seeds.
func TestJoin_SkipsSeedsAlreadyDiscovered(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := simnet.New(1)
		defer time.Sleep(time.Minute) // let memberlist's last probes finish
		var seeds []string
		for i := range 5 * maxConcurrentJoins {
			member := startSimNode(t, network, i+2, 1)
			defer member.stop()
			member.AddSeeds([]string{"10.0.0.2:10001"})
			seeds = append(seeds, member.Self().GossipAddr)
		}
		time.Sleep(time.Minute)
		dials := new(atomic.Int64)
		g, stop := runWithSeeds(t, countingNetwork{network.Host("10.0.0.1"), dials}, seeds...)
		defer stop()
		time.Sleep(time.Minute)
		if n := len(g.Members()); n != len(seeds)+1 {
			t.Errorf("got %d members, want %d", n, len(seeds)+1)
		}
		// Allow for memberlist's own state exchange, which dials every ten seconds: up to 7 times here.
		if n := dials.Load(); n > maxConcurrentJoins+7 {
			t.Errorf("dialed %d times for %d seeds, want one batch of joins", n, len(seeds))
		}
	})
}

// In a large cluster, one member list reveals the missing peers, so the node downloads no second one.
func TestJoin_LargeClusterDownloadsOneList(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := simnet.New(1)
		defer time.Sleep(time.Minute) // let memberlist's last probes finish
		var members []*simNode
		var peers []Peer
		for i := range largeCluster {
			member := startSimNode(t, network, i+2, 1)
			defer member.stop()
			members = append(members, member)
			peers = append(peers, Peer{UUID: member.Self().UUID, GossipAddr: member.Self().GossipAddr})
		}
		for range 2 { // The first member learns of all others, and then they learn of each other.
			for _, member := range members[1:] {
				join(t, member.Gossip, members[0].Gossip)
			}
		}
		dials := new(atomic.Int64)
		g, stop := runWithSeeds(t, countingNetwork{network.Host("10.0.0.1"), dials})
		defer stop()
		g.SetPeers(peers, "", nil)
		time.Sleep(minRejoinInterval + joinHeadStart)
		if n := len(g.Members()); n != len(peers)+1 || dials.Load() != 1 {
			t.Errorf("got %d members from %d dials, want %d from one", n, dials.Load(), len(peers)+1)
		}
	})
}

func TestJoin_SilentPeersOfLargeClusterAreDialedInParallel(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		defer time.Sleep(time.Minute) // let memberlist's last probes finish
		var peers []Peer
		for i := range largeCluster {
			peers = append(peers, Peer{UUID: fmt.Sprint(i), GossipAddr: fmt.Sprintf("10.9.9.%d:1", i+1)})
		}
		hole := blackhole{simnet.New(1).Host("10.0.0.1"), make(chan struct{}, len(peers))}
		g, stop := runWithSeeds(t, hole)
		defer stop()
		g.SetPeers(peers, "", nil)
		time.Sleep(time.Second) // a join times out after two seconds
		if n := len(hole.dialed); n != maxConcurrentJoins {
			t.Errorf("dialed %d peers, want %d", n, maxConcurrentJoins)
		}
	})
}

func TestRun_CancelAbortsJoins(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var seeds []string
		for i := range 3 * maxConcurrentJoins {
			seeds = append(seeds, fmt.Sprintf("10.9.9.%d:1", i+1))
		}
		hole := blackhole{simnet.New(1).Host("10.0.0.1"), make(chan struct{}, len(seeds))}
		_, stop := runWithSeeds(t, hole, seeds...)
		<-hole.dialed
		began := time.Now()
		stop()
		if took := time.Since(began); took > time.Second { // a join times out after two seconds
			t.Errorf("Run took %v to stop, want at most 1s", took)
		}
		if n := 1 + len(hole.dialed); n > maxConcurrentJoins {
			t.Errorf("dialed %d seeds, want no new dials after cancellation", n)
		}
		time.Sleep(time.Minute) // let memberlist's last probes finish
	})
}

// refusingNetwork records the time of each dial and refuses the connection.
type refusingNetwork struct {
	Network
	dialed chan time.Time
}

func (r refusingNetwork) DialContext(context.Context, string) (net.Conn, error) {
	r.dialed <- time.Now()
	return nil, netutil.ErrRefused
}

// A requested rejoin does not wait for rejoinInterval, but attempts stay minRejoinInterval apart.
func TestRejoin_IsPromptAndRateLimited(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := refusingNetwork{simnet.New(1).Host("10.0.0.1"), make(chan time.Time, 100)}
		g, stop := runWithSeeds(t, network, "10.9.9.1:1")
		last := <-network.dialed
		for range 4 {
			for len(network.dialed) == 0 {
				g.AddSeeds([]string{"10.9.9.1:1"})
				time.Sleep(10 * time.Millisecond)
			}
			at := <-network.dialed
			if pause := at.Sub(last); pause < minRejoinInterval || pause > minRejoinInterval+20*time.Millisecond {
				t.Errorf("next attempt after %v, want %v", pause, minRejoinInterval)
			}
			last = at
		}
		stop()
		time.Sleep(time.Minute) // let memberlist's last probes finish
	})
}

func TestNew_RejectsUnspecifiedAddress(t *testing.T) {
	t.Parallel()
	for _, addr := range []string{"0.0.0.0:0", "[::]:0", ":0"} {
		if _, err := newIdleNode(t, addr); err == nil {
			t.Errorf("GossipAddr %s was accepted", addr)
		}
	}
}

func TestLeave_ClosedNodeSendsNothing(t *testing.T) {
	t.Parallel()
	g, err := newIdleNode(t, "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g.Close()
	// The stand-in shares the node's state but has no memberlist, so any call into the library fails the test.
	standIn := &Gossip{closeMu: g.closeMu, delegate: g.delegate}
	if err := standIn.leaveUnlessClosed(); err != nil {
		t.Error(err)
	}
}

// lateContext never runs its AfterFunc callbacks. It prolongs the moment in which a real context is
// already done but has not run them yet.
type lateContext struct{ context.Context }

func (lateContext) AfterFunc(func()) func() bool { return func() bool { return true } }

// Value hides the embedded context, which package context would otherwise use directly.
func (lateContext) Value(any) any { return nil }

// linkManager.run closes its links even if it sees the cancellation before its AfterFunc callback runs.
func TestLinks_CloseOnCancel(t *testing.T) {
	t.Parallel()
	port, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g, err := New(Config{
		ClusterID: t.Name(), Network: loopback{}, Links: tcpLinks{port}, Logger: slog.New(slog.DiscardHandler),
		Self: topology.Member{
			NodeID: "n", UUID: "u", Incarnation: 1, RaftAddr: port.Addr().String(), HTTPAddr: "127.0.0.1:1",
			GossipAddr: "127.0.0.1:0",
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(g.Close)
	other, err := newIdleNode(t, "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { defer close(done); g.links.run(lateContext{ctx}) }()
	conn, _ := dialWithRetries(t, other, port.Addr().String(), "u")
	defer func() { _ = conn.Close() }()
	cancel()
	_ = port.Close()
	select {
	case <-done:
	case <-time.After(waitTimeout):
		t.Fatal("an accepted link stayed open after cancellation")
	}
}
