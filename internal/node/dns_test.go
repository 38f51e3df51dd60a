package node

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/internal/transport/dial"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

// resolvingHost is a simulated host that resolves names when it dials or listens.
type resolvingHost struct {
	*simnet.Host
	names *dial.Resolver
}

func (n resolvingHost) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	dialIP := func(ctx context.Context, _, addr string) (net.Conn, error) { return n.Host.DialContext(ctx, addr) }
	return n.names.Dial(ctx, dialIP, "tcp", addr)
}

func (n resolvingHost) Listen(addr string) (net.Listener, error) {
	host, _, _ := net.SplitHostPort(addr)
	if _, _, err := n.names.Resolve(context.Background(), host); err != nil {
		return nil, err
	}
	return n.Host.Listen(addr)
}

// TestDNS_ClusterSurvivesOutage checks that a starting node waits until its name resolves, and that
// the remaining nodes elect a leader while DNS is unresponsive.
func TestDNS_ClusterSurvivesOutage(t *testing.T) {
	simulate(t, testDNSClusterSurvivesOutage)
}

func testDNSClusterSurvivesOutage(t *testing.T, sim *simulation) {
	const (
		unknown int32 = iota
		working
		unresponsive
	)
	var dns atomic.Int32
	lookUp := func(ctx context.Context, host string) ([]netip.Addr, error) {
		switch dns.Load() {
		case unknown:
			return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
		case unresponsive:
			<-ctx.Done()
			return nil, ctx.Err()
		}
		return []netip.Addr{netip.MustParseAddr("10.0.0." + host[len(host)-1:])}, nil
	}
	nodes := make([]*Node, 3)
	for i, id := range []string{"node-1", "node-2", "node-3"} {
		o := sim.place(config.Options{NodeID: id})
		o.RaftAddr, o.GossipAddr = id+":9001", id+":10001"
		if i > 0 {
			o.JoinAddr = "node-1:8080"
		}
		node := create(t, o)
		node.ports.Names = dial.NewResolver(lookUp)
		node.ports.Network = resolvingHost{o.Network.(*simnet.Host), node.ports.Names}
		time.AfterFunc(startTimeout/2, func() { dns.Store(working) }) // the names resolve only after a delay
		if err := node.Start(); err != nil {
			t.Fatalf("%s: %v", id, err)
		}
		nodes[i] = node
	}
	for _, node := range nodes {
		awaitTopology(t, node, "three replicas of every partition", func(topo *topology.Topology) bool {
			return healthy(topo, 3)
		})
	}
	// A node caches an address when it dials it. Wait until all voters have dialed each other.
	time.Sleep(time.Minute)
	dns.Store(unresponsive)
	sim.network.Host("10.0.0.1").Crash()
	sim.network.Isolate("10.0.0.1")
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	for _, node := range nodes[1:] {
		if err := node.Operator.Operate(ctx, fsm.PutData{Key: "k", Value: []byte(node.ID())}); err != nil {
			t.Errorf("a write through %s: %v", node.ID(), err)
		}
	}
}

// TestDNS_MovedNodeWaitsForStaleRecord checks that a node that returns at a new IP address keeps running
// while its peers resolve its name to the old one, says why it waits, and rejoins when DNS is updated.
func TestDNS_MovedNodeWaitsForStaleRecord(t *testing.T) {
	simulate(t, testDNSMovedNodeWaitsForStaleRecord)
}

func testDNSMovedNodeWaitsForStaleRecord(t *testing.T, sim *simulation) {
	var record atomic.Value // the address of node-3 in the DNS of its peers
	record.Store("10.0.0.3")
	startWithDNS := func(o config.Options, lookUp func() string) *Node {
		node := create(t, o)
		node.ports.Names = dial.NewResolver(func(context.Context, string) ([]netip.Addr, error) {
			return []netip.Addr{netip.MustParseAddr(lookUp())}, nil
		})
		node.ports.Network = resolvingHost{o.Network.(*simnet.Host), node.ports.Names}
		if err := node.Start(); err != nil {
			t.Fatalf("%s: %v", o.NodeID, err)
		}
		return node
	}
	peersDNS := func() string { return record.Load().(string) }
	first := startWithDNS(sim.place(config.Options{NodeID: "node-1"}), peersDNS)
	startWithDNS(sim.place(config.Options{NodeID: "node-2", JoinAddr: first.httpAddr}), peersDNS)
	o := sim.place(config.Options{NodeID: "node-3", JoinAddr: first.httpAddr, DataDir: t.TempDir()})
	o.RaftAddr = "node-3:9001"
	third := startWithDNS(o, peersDNS)
	awaitReady(t, third)
	if err := third.Stop(); err != nil {
		t.Fatal(err)
	}

	o = sim.place(o)
	o.RaftAddr = "node-3:9001"
	moved := startWithDNS(o, func() string { return "10.0.0.4" })
	time.Sleep(30 * time.Second)
	if reason := describeFailures(moved.Readiness.Ready()); moved.Err() != nil || !strings.Contains(reason, "stale") {
		t.Fatalf("Err = %v, readiness: %s; want the node to wait for DNS", moved.Err(), reason)
	}
	record.Store("10.0.0.4")
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	if err := moved.Readiness.WaitReady(ctx); err != nil {
		t.Error(err)
	}
}

// lateAddressHost is a host whose network interface receives its address at a given time.
type lateAddressHost struct {
	config.Network
	assignedAt time.Time
}

func (h lateAddressHost) Listen(addr string) (net.Listener, error) {
	if time.Now().Before(h.assignedAt) {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Err: netutil.ErrAddrUnavailable}
	}
	return h.Network.Listen(addr)
}

// TestStart_WaitsForOwnAddress checks that a node can start before the machine has its IP address.
func TestStart_WaitsForOwnAddress(t *testing.T) {
	simulate(t, func(t *testing.T, sim *simulation) {
		o := sim.place(config.Options{NodeID: "node-1"})
		o.Network = lateAddressHost{o.Network, time.Now().Add(20 * time.Second)}
		awaitReady(t, start(t, o))
	})
}

// TestStart_WaitsForStoppingPredecessor checks that a replacement with the same NodeID waits while the
// previous process has announced that it will stop.
func TestStart_WaitsForStoppingPredecessor(t *testing.T) {
	simulate(t, func(t *testing.T, sim *simulation) {
		nodes := sim.cluster(t, 3)
		if err := nodes[2].Operator.AnnounceRestart(t.Context(), time.Minute); err != nil {
			t.Fatal(err)
		}
		replacement := sim.start(t, config.Options{NodeID: "node-3", JoinAddr: nodes[0].httpAddr})
		time.Sleep(20 * time.Second)
		if err := nodes[2].Stop(); err != nil {
			t.Fatal(err)
		}
		awaitReady(t, replacement)
	})
}
