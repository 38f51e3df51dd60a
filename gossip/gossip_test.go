package gossip

import (
	"context"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// loopback is a Network that uses real sockets.
type loopback struct{}

func (loopback) Listen(addr string) (net.Listener, error) { return net.Listen("tcp", addr) }
func (loopback) ListenPacket(addr string) (net.PacketConn, error) {
	return net.ListenPacket("udp", addr)
}
func (loopback) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	var d net.Dialer
	return d.DialContext(ctx, "tcp", addr)
}

// tcpLinks implements Links on a dedicated TCP port.
type tcpLinks struct{ net.Listener }

func (tcpLinks) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return loopback{}.DialContext(ctx, addr)
}

// process is one gossip node that a test can kill.
type process struct {
	*Gossip
	port   net.Listener
	cancel context.CancelFunc
	done   chan struct{}
	kill   func()
}

// testCluster starts processes and forwards crash reports between them, as package leadership does in
// production.
type testCluster struct {
	t         *testing.T
	mu        sync.Mutex
	processes []*process
}

func (cluster *testCluster) start(uuid string, incarnation uint64, seeds ...string) *process {
	cluster.t.Helper()
	port, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		cluster.t.Fatal(err)
	}
	p := &process{port: port, done: make(chan struct{})}
	p.Gossip, err = New(Config{
		ClusterID: cluster.t.Name(), Profile: Local, Network: loopback{}, Links: tcpLinks{port}, Seeds: seeds,
		Logger: slog.New(slog.DiscardHandler),
		Self: topology.Member{
			NodeID: "node-" + uuid, UUID: uuid, Incarnation: incarnation,
			RaftAddr: port.Addr().String(), HTTPAddr: "127.0.0.1:1", GossipAddr: "127.0.0.1:0",
		},
		OnReport: func(_ context.Context, r topology.CrashReport) {
			cluster.mu.Lock()
			defer cluster.mu.Unlock()
			for _, other := range cluster.processes {
				other.Report(r)
			}
		},
	})
	if err != nil {
		cluster.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	p.cancel = cancel
	go func() {
		defer close(p.done)
		if err := p.Run(ctx); err != nil {
			cluster.t.Errorf("Run: %v", err)
		}
	}()
	// Simulate a crash by closing every socket without a leave message.
	p.kill = sync.OnceFunc(func() {
		_ = port.Close()
		cancel()
		<-p.done
	})
	cluster.t.Cleanup(p.kill)
	cluster.mu.Lock()
	cluster.processes = append(cluster.processes, p)
	cluster.mu.Unlock()
	return p
}

// commit passes the latest incarnation of every started node to all processes, as the committed
// topology.
func (cluster *testCluster) commit() {
	cluster.mu.Lock()
	defer cluster.mu.Unlock()
	newest := make(map[string]Peer)
	for _, p := range cluster.processes {
		s := p.Self()
		newest[s.UUID] = Peer{
			UUID: s.UUID, Incarnation: s.Incarnation, RaftAddr: s.RaftAddr, GossipAddr: s.GossipAddr, Active: true,
		}
	}
	var peers []Peer
	for _, p := range newest {
		peers = append(peers, p)
	}
	for _, p := range cluster.processes {
		p.SetPeers(peers, "", nil)
	}
}

// waitTimeout limits polling loops. It is long because it only matters when a test fails.
const waitTimeout = time.Minute

// join joins g to seed. It retries, because memberlist may time out on a busy machine.
func join(t *testing.T, g, seed *Gossip) {
	t.Helper()
	for began := time.Now(); ; {
		_, err := g.list.Join([]string{seed.Self().GossipAddr})
		if err == nil {
			return
		}
		if time.Since(began) > waitTimeout {
			t.Fatal(err)
		}
	}
}

// await waits until the process's view of a member satisfies ok.
func (p *process) await(t *testing.T, uuid string, ok func(topology.Member) bool) topology.Member {
	t.Helper()
	deadline := time.After(waitTimeout)
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	var last topology.Member
	for {
		for _, m := range p.Members() {
			if m.UUID != uuid {
				continue
			}
			if ok(m) {
				return m
			}
			last = m
		}
		select {
		case <-tick.C:
		case <-deadline:
			t.Fatalf("timed out: %s still sees %s as %+v", p.self.UUID, uuid, last)
		}
	}
}

// alive returns a condition for await: the member is alive at the given incarnation.
func alive(incarnation uint64) func(topology.Member) bool {
	return func(m topology.Member) bool { return m.State == topology.MemberAlive && m.Incarnation == incarnation }
}

// awaitLinks waits until every pair of processes is linked.
func awaitLinks(t *testing.T, nodes ...*process) {
	t.Helper()
	deadline := time.Now().Add(waitTimeout)
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for _, p := range nodes {
		for {
			p.links.mu.Lock()
			open := len(p.links.open)
			p.links.mu.Unlock()
			// Each pair has two links, one dialed by each side.
			if open == 2*(len(nodes)-1) {
				break
			}
			if time.Now().After(deadline) {
				t.Fatalf("timed out: %s has only %d links", p.self.UUID, open)
			}
			<-tick.C
		}
	}
}

func startThreeNodes(t *testing.T) (*testCluster, []*process) {
	t.Helper()
	cluster := &testCluster{t: t}
	a := cluster.start("a", 1)
	b := cluster.start("b", 1, a.Self().GossipAddr)
	c := cluster.start("c", 1, a.Self().GossipAddr)
	for _, p := range []*process{a, b, c} {
		for _, uuid := range []string{"a", "b", "c"} {
			p.await(t, uuid, alive(1))
		}
	}
	cluster.commit()
	awaitLinks(t, a, b, c)
	return cluster, []*process{a, b, c}
}

func TestLinks_DetectCrash(t *testing.T) {
	t.Parallel()
	cluster, nodes := startThreeNodes(t)
	nodes[2].kill()
	for _, p := range nodes[:2] {
		p.await(t, "c", func(m topology.Member) bool { return m.Evidence == topology.EvidenceCrash })
	}
	// The node restarts with the next incarnation.
	cluster.start("c", 2, nodes[0].Self().GossipAddr)
	for _, p := range nodes[:2] {
		p.await(t, "c", alive(2))
	}
}

// A running node that two witnesses reported as crashed becomes alive again when it responds to a
// probe.
func TestLinks_ProbeRefutesFalseCrash(t *testing.T) {
	t.Parallel()
	_, nodes := startThreeNodes(t)
	for range 2 { // probing must restart after the first refutation
		// A probe can refute the reports before this goroutine sees their effect, so repeat them until it does.
		nodes[0].await(t, "c", func(m topology.Member) bool {
			if m.Evidence == topology.EvidenceCrash {
				return true
			}
			for _, witness := range []string{"a", "b"} {
				nodes[0].Report(topology.CrashReport{UUID: "c", Incarnation: 1, Witness: witness})
			}
			return false
		})
		nodes[0].await(t, "c", alive(1))
	}
}

func TestLeave_IsNotACrash(t *testing.T) {
	t.Parallel()
	_, nodes := startThreeNodes(t)
	nodes[2].Leave()
	for _, p := range nodes[:2] {
		p.await(t, "c", func(m topology.Member) bool { return m.State == topology.MemberLeft })
	}
	nodes[2].kill()
	for _, p := range nodes[:2] {
		p.await(t, "c", func(m topology.Member) bool { return m.State == topology.MemberLeft })
	}
}

func TestNew_FailsWhenPortIsInUse(t *testing.T) {
	t.Parallel()
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = taken.Close() }()
	_, err = New(Config{
		ClusterID: "c", Network: loopback{}, Logger: slog.New(slog.DiscardHandler),
		Self: topology.Member{
			NodeID: "n", UUID: "u", Incarnation: 1, RaftAddr: "127.0.0.1:1", HTTPAddr: "127.0.0.1:1",
			GossipAddr: taken.Addr().String(),
		},
	})
	if err == nil || !strings.Contains(err.Error(), "GossipAddr "+taken.Addr().String()) {
		t.Fatalf("got %v, want an error that names GossipAddr", err)
	}
}

// memberlist allocates a 72 KB compressor for every compressed packet, even on an idle node.
func TestConfig_DisablesCompression(t *testing.T) {
	t.Parallel()
	cluster := &testCluster{t: t}
	mc, err := cluster.start("a", 1).memberlistConfig()
	if err != nil || mc.EnableCompression {
		t.Errorf("EnableCompression = %v, error = %v; want false, nil", mc.EnableCompression, err)
	}
}
