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

	"github.com/skshohagmiah/clusterkit/internal/bubble"
	"github.com/skshohagmiah/clusterkit/internal/simnet"
	"github.com/skshohagmiah/clusterkit/topology"
)

// lone starts a node that a test drives by hand; it is closed with the test.
func lone(t *testing.T, gossipAddr string) (*Gossip, error) {
	t.Helper()
	own, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = own.Close() })
	g, err := New(Config{
		ClusterID: "c1", Network: loopback{}, Links: tcpLinks{own}, Logger: slog.New(slog.DiscardHandler),
		Self: topology.Member{
			NodeID: "n", UUID: "u", Incarnation: 1,
			RaftAddr: own.Addr().String(), HTTPAddr: "127.0.0.1:1", GossipAddr: gossipAddr,
		},
	})
	if err == nil {
		t.Cleanup(g.Close)
	}
	return g, err
}

// cutOff is a link that the own kernel gave up.
type cutOff struct{ net.Conn }

func (cutOff) Close() error { return nil }
func (cutOff) Read([]byte) (int, error) {
	return 0, &net.OpError{Op: "read", Err: os.NewSyscallError("read", syscall.EHOSTUNREACH)}
}

func TestACutCableIsNoEvidence(t *testing.T) {
	t.Parallel()
	g, err := lone(t, "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	accusesNobody(t, g, cutOff{})
}

// accusesNobody watches a link that ends, to where nobody listens: only how it
// ended speaks for the process at its other end.
func accusesNobody(t *testing.T, g *Gossip, link net.Conn) {
	t.Helper()
	var reports atomic.Int32
	g.c.OnReport = func(context.Context, topology.Crash) { reports.Add(1) }
	g.links.watch(t.Context(), link, hello{UUID: "x", Incarnation: 1}, true)
	if n := reports.Load(); n != 0 {
		t.Errorf("%d reports, want none", n)
	}
}

// TestWhoGivesUpADialIsNotDead: the answer to a handshake may be late only, on a
// network that loses packets. Then the other side has a link already, and its
// end must not look like the end of the process.
func TestWhoGivesUpADialIsNotDead(t *testing.T) {
	t.Parallel()
	port, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = port.Close() }()
	g, err := lone(t, "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var dialling sync.WaitGroup
	defer dialling.Wait()
	dialling.Go(func() {
		if conn, _, err := g.links.dial(t.Context(), port.Addr().String(), hello{Want: "x"}); err == nil {
			_ = conn.Close()
			t.Error("a link without an answer")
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
	n, err := conn.Read(b[:]) // the answer is on its way, and the link is watched
	if how := ended(t.Context(), b[:n], err); how != endedAnyhow {
		t.Errorf("read %q, %v: ended %d, want %d", b[:n], err, how, endedAnyhow)
	}
}

// TestWhoLeavesAccusesNobody: everybody hangs up on a node that has said goodbye,
// and where packets are lost nobody answers its dials.
func TestWhoLeavesAccusesNobody(t *testing.T) {
	t.Parallel()
	g, err := lone(t, "127.0.0.1:0")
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
	g.links.goodbye()
	accusesNobody(t, g, near)
	other.Wait()
}

// seeking starts a node on a network of the test's, in a bubble: without crash links, it only
// looks for its seeds.
func seeking(t *testing.T, n Network, seeds ...string) (g *Gossip, end func()) {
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

// blackhole swallows every dial.
type blackhole struct {
	Network
	dialled chan struct{}
}

func (b blackhole) DialContext(ctx context.Context, _ string) (net.Conn, error) {
	b.dialled <- struct{}{}
	<-ctx.Done()
	return nil, ctx.Err()
}

// counted counts dials.
type counted struct {
	Network
	dials *atomic.Int64
}

func (c counted) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	c.dials.Add(1)
	return c.Network.DialContext(ctx, addr)
}

// TestANewNodeAsksSome: it has the addresses of a whole cluster, and those that it asks
// first tell of all others.
func TestANewNodeAsksSome(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := simnet.New(1)
		defer time.Sleep(time.Minute) // memberlist does not wait for its last probes
		var seeds []string
		for i := range 5 * joinsAtOnce {
			member := runOn(t, network, i+2, 1)
			defer member.end()
			member.AddSeeds([]string{"10.0.0.2:10001"})
			seeds = append(seeds, member.Self().GossipAddr)
		}
		time.Sleep(time.Minute)
		dials := new(atomic.Int64)
		g, end := seeking(t, counted{network.Host("10.0.0.1"), dials}, seeds...)
		defer end()
		time.Sleep(time.Minute)
		if n := len(g.Members()); n != len(seeds)+1 {
			t.Errorf("it knows %d nodes of %d", n, len(seeds)+1)
		}
		// Every ten seconds two nodes compare notes, by memberlist's own rule.
		if n := dials.Load(); n > joinsAtOnce+7 {
			t.Errorf("it has dialled %d times to find %d members", n, len(seeds))
		}
	})
}

func TestRunEndsInTheMiddleOfAJoin(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var seeds []string
		for i := range 3 * joinsAtOnce {
			seeds = append(seeds, fmt.Sprintf("10.9.9.%d:1", i+1))
		}
		hole := blackhole{simnet.New(1).Host("10.0.0.1"), make(chan struct{}, len(seeds))}
		_, end := seeking(t, hole, seeds...)
		<-hole.dialled
		began := time.Now()
		end()
		if took := time.Since(began); took > time.Second { // one join alone takes two
			t.Errorf("Run waits %v for a join that nobody answers", took)
		}
		if n := 1 + len(hole.dialled); n > joinsAtOnce {
			t.Errorf("%d seeds were tried: more than at once, after the end", n)
		}
		time.Sleep(time.Minute) // memberlist does not wait for its last probes
	})
}

// refusing notes when it is dialled, and refuses.
type refusing struct {
	Network
	dialled chan time.Time
}

func (r refusing) DialContext(context.Context, string) (net.Conn, error) {
	r.dialled <- time.Now()
	return nil, syscall.ECONNREFUSED
}

// TestLook: who is heard elsewhere is looked for at once, and not when the ten
// seconds are over; however often that is asked for, there is a pause between.
func TestLook(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := refusing{simnet.New(1).Host("10.0.0.1"), make(chan time.Time, 100)}
		g, end := seeking(t, network, "10.9.9.1:1")
		last := <-network.dialled
		for range 4 {
			for len(network.dialled) == 0 {
				g.Look()
				time.Sleep(10 * time.Millisecond)
			}
			at := <-network.dialled
			if pause := at.Sub(last); pause < lookAgain || pause > lookAgain+20*time.Millisecond {
				t.Errorf("looked again after %v, want %v", pause, lookAgain)
			}
			last = at
		}
		end()
		time.Sleep(time.Minute) // memberlist does not wait for its last probes
	})
}

func TestAnAddressThatNobodyReachesIsRefused(t *testing.T) {
	t.Parallel()
	for _, addr := range []string{"0.0.0.0:0", "[::]:0", ":0"} {
		if _, err := lone(t, addr); err == nil {
			t.Errorf("GossipAddr %s was accepted", addr)
		}
	}
}

func TestLeaveAfterCloseDoesNothing(t *testing.T) {
	t.Parallel()
	g, err := lone(t, "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g.Close()
	g.Leave()
}

// lateContext is done before it calls anybody, as every context is for a moment.
type lateContext struct{ context.Context }

func (lateContext) AfterFunc(func()) func() bool { return func() bool { return true } }

// Value hides the context below, which would be asked instead.
func (lateContext) Value(any) any { return nil }

// TestLinksEndWithTheirContext, even when the one who waits for it is faster
// than what the context calls.
func TestLinksEndWithTheirContext(t *testing.T) {
	t.Parallel()
	port, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g, err := New(Config{
		ClusterID: "c1", Network: loopback{}, Links: tcpLinks{port}, Logger: slog.New(slog.DiscardHandler),
		Self: topology.Member{
			NodeID: "n", UUID: "u", Incarnation: 1, RaftAddr: port.Addr().String(), HTTPAddr: "127.0.0.1:1",
			GossipAddr: "127.0.0.1:0",
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(g.Close)
	other, err := lone(t, "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() { defer close(ended); g.links.run(lateContext{ctx}) }()
	conn, _, err := other.links.dial(t.Context(), port.Addr().String(), hello{Want: "u"})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	cancel()
	_ = port.Close()
	select {
	case <-ended:
	case <-time.After(patience):
		t.Fatal("an accepted link outlives its context")
	}
}
