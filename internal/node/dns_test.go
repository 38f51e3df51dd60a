package node_test

import (
	"context"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/node"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/dial"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// resolvingHost is a simulated host that resolves names when it dials or listens.
type resolvingHost struct {
	clusterkit.Network
	names *dial.Resolver
}

func (n resolvingHost) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	dialIP := func(ctx context.Context, _, addr string) (net.Conn, error) { return n.Network.DialContext(ctx, addr) }
	return n.names.Dial(ctx, dialIP, "tcp", addr)
}

func (n resolvingHost) Listen(addr string) (net.Listener, error) {
	host, _, _ := net.SplitHostPort(addr)
	if _, _, err := n.names.Resolve(context.Background(), host); err != nil {
		return nil, err
	}
	return n.Network.Listen(addr)
}

// useDNS makes the nodes that start from now on resolve names with lookUp.
func (c *cluster) useDNS(lookUp func(context.Context, string) ([]netip.Addr, error)) {
	c.setUp = func(n *Node) {
		ports := n.Ports()
		ports.Names = dial.NewResolver(lookUp)
		ports.Network = resolvingHost{ports.Network, ports.Names}
	}
}

// TestDNS_ClusterSurvivesOutage checks that a starting node waits until its name resolves, and that
// the remaining nodes elect a leader while DNS is unresponsive.
func TestDNS_ClusterSurvivesOutage(t *testing.T) {
	run(t, testDNSClusterSurvivesOutage)
}

func testDNSClusterSurvivesOutage(t *testing.T, c *cluster) {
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
	c.useDNS(lookUp)
	c.configure = func(i int, o *clusterkit.Options) {
		o.RaftAddr, o.GossipAddr = o.NodeID+":9001", o.NodeID+":10001"
		if i > 0 {
			o.JoinAddr = "node-1:8080"
		}
	}
	time.AfterFunc(node.StartTimeout/2, func() { dns.Store(working) }) // the names resolve only after a delay
	nodes := []*Node{c.add(), c.add(), c.add()}
	for _, node := range nodes {
		awaitTopology(t, node, "three replicas of every partition", func(topo *topology.Topology) bool {
			return healthy(topo, 3)
		})
	}
	// A node caches an address when it dials it. Wait until all voters have dialed each other.
	time.Sleep(time.Minute)
	dns.Store(unresponsive)
	c.Kill(0)
	c.network.Isolate("10.0.0.1")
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
	run(t, testDNSMovedNodeWaitsForStaleRecord)
}

func testDNSMovedNodeWaitsForStaleRecord(t *testing.T, c *cluster) {
	var record atomic.Value // the address of node-3 in the DNS of its peers
	record.Store("10.0.0.3")
	c.useDNS(func(context.Context, string) ([]netip.Addr, error) {
		return []netip.Addr{netip.MustParseAddr(record.Load().(string))}, nil
	})
	c.add()
	c.add()
	c.configure = func(_ int, o *clusterkit.Options) { o.NodeID, o.RaftAddr = "node-3", "node-3:9001" }
	third := c.add()
	awaitReady(t, third)
	if err := third.Stop(); err != nil {
		t.Fatal(err)
	}

	if err := os.Rename(c.DataDir(2), c.DataDir(3)); err != nil {
		t.Fatal(err)
	}
	c.useDNS(func(context.Context, string) ([]netip.Addr, error) {
		return []netip.Addr{netip.MustParseAddr("10.0.0.4")}, nil
	})
	moved := c.add()
	time.Sleep(30 * time.Second)
	reason := node.DescribeFailures(moved.Readiness.Ready())
	if moved.Err() != nil || !strings.Contains(reason, "stale") {
		t.Fatalf("Err = %v, readiness: %s; want the node to wait for DNS", moved.Err(), reason)
	}
	record.Store("10.0.0.4")
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	if err := moved.Readiness.WaitReady(ctx); err != nil {
		t.Error(err)
	}
}

// A pod may find its own name in its hosts file. It must then learn from the leader that the others do not find it.
func TestDNS_LeaderExplainsUnpublishedName(t *testing.T) {
	resolveTo := func(ip string) dial.Lookup {
		return func(context.Context, string) ([]netip.Addr, error) {
			return []netip.Addr{netip.MustParseAddr(ip)}, nil
		}
	}
	for name, leadersDNS := range map[string]dial.Lookup{
		"the name is unknown": func(_ context.Context, host string) ([]netip.Addr, error) {
			return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
		},
		"the leader has a former address": resolveTo("10.0.0.9"),
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				c.configure = func(_ int, o *clusterkit.Options) { o.Security.AllowedCIDRs = []string{"10.0.0.0/24"} }
				c.useDNS(leadersDNS)
				c.add()
				c.useDNS(resolveTo("10.0.0.2"))
				c.configure = func(_ int, o *clusterkit.Options) { o.RaftAddr = "node-2:9001" }
				second := c.add()
				time.Sleep(30 * time.Second)
				reason := node.DescribeFailures(second.Readiness.Ready())
				if !strings.Contains(reason, "publishNotReadyAddresses") {
					t.Errorf("got the readiness %q, want advice on the headless Service", reason)
				}
			})
		})
	}
}
