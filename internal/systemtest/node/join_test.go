package node_test

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/node/membership"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

// headlessNetwork resolves every name to all nodes, like a Kubernetes headless service.
type headlessNetwork struct {
	clusterkit.Network
	ips []netip.Addr
}

func (n headlessNetwork) LookupHost(context.Context, string) ([]netip.Addr, error) { return n.ips, nil }

// TestJoin_AcceptsSharedNameAndAddressList checks that JoinAddr may resolve to, or list, several
// addresses, including the joining node's own and unreachable ones.
func TestJoin_AcceptsSharedNameAndAddressList(t *testing.T) {
	runWithFixedAddresses(t, testJoinAcceptsSharedNameAndAddressList)
}

func testJoinAcceptsSharedNameAndAddressList(t *testing.T, c *cluster) {
	c.add()
	node := c.add(withJoinAddr("members.example:8080"), func(o *clusterkit.Options) {
		o.Network = headlessNetwork{o.Network, []netip.Addr{
			netip.MustParseAddr("10.0.0.2"), netip.MustParseAddr("10.0.0.9"), netip.MustParseAddr("10.0.0.1"),
		}}
	})
	awaitTopology(t, node, "two nodes", func(topo *topology.Topology) bool {
		return len(topo.Nodes) == 2 && healthy(topo, 2)
	})
	node = c.add(withJoinAddr("10.0.0.9:8080,10.0.0.3:8080,10.0.0.2:8080"))
	awaitTopology(t, node, "three nodes", func(topo *topology.Topology) bool {
		return len(topo.Nodes) == 3 && healthy(topo, 3)
	})
}

func TestJoin_RetriesUnreachableSeedForever(t *testing.T) {
	runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
		// JoinAddr is the address of the next simulated host, which starts later.
		node := c.add(withID("node-2"), withJoinAddr("10.0.0.2:8080"))
		if _, err := node.Ownership.GetPartition("k"); !errors.Is(err, clusterkit.ErrNotReady) {
			t.Errorf("GetPartition = %v, want ErrNotReady", err)
		}
		if member := node.Readiness.Ready()[0]; member.OK ||
			!strings.Contains(member.Detail, "not a member yet: JoinAddr 10.0.0.2:8080: ") {
			t.Errorf("readiness check = %+v, want a failure that names JoinAddr", member)
		}
		time.Sleep(time.Hour)
		if node.Topology().Bootstrapped() {
			t.Error("the node bootstrapped its own cluster")
		}
		c.add(withID("node-1"), withJoinAddr(""))
		awaitTopology(t, node, "membership", func(topo *topology.Topology) bool { return topo.Node("node-2") != nil })
	})
}

// avoidingNetwork opens no connection to one address.
type avoidingNetwork struct {
	clusterkit.Network
	avoided string
}

func (n avoidingNetwork) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	if addr == n.avoided {
		return nil, netutil.ErrRefused
	}
	return n.Network.DialContext(ctx, addr)
}

// In a large cluster, the leader is rarely among the few members with which a new node begins to gossip.
func TestJoin_LeaderDoesNotWaitForGossip(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.configure = func(o *clusterkit.Options) { o.Failover.Profile = clusterkit.ProfileLAN }
		leader := c.form(2)[0]
		for range 3 {
			time.Sleep(time.Second) // The leader limits the rate of its attempts.
			began := time.Now()
			node := c.add(func(o *clusterkit.Options) {
				o.Network = avoidingNetwork{o.Network, c.ip(leader) + ":10001"}
			})
			awaitTopology(t, leader, "the join", func(topo *topology.Topology) bool { return topo.Active(node.ID()) })
			if took := time.Since(began); took > 200*time.Millisecond { // A round of gossip takes a second.
				t.Errorf("%s registered after %v, want at most 200ms", node.ID(), took)
			}
		}
	})
}

func TestRestart_KeepsIdentity(t *testing.T) {
	runWithFixedAddresses(t, testRestartKeepsIdentity)
}

func testRestartKeepsIdentity(t *testing.T, c *cluster) {
	nodes := c.form(3)
	uuid := nodes[2].Topology().Node("node-3").UUID
	if err := nodes[2].Stop(); err != nil {
		t.Fatal(err)
	}
	// The node needs no JoinAddr, because its Raft log lists the members.
	restarted := c.start(2, withJoinAddr(""))
	for _, node := range []*Node{nodes[0], nodes[1], restarted} {
		awaitTopology(t, node, "the node to be back", func(topo *topology.Topology) bool {
			n := topo.Node("node-3")
			return n != nil && n.UUID == uuid && n.Incarnation == restarted.Incarnation() &&
				n.State == topology.NodeActive && healthy(topo, 3)
		})
	}
}

// TestRestart_IgnoresJoinAddrOfAnotherCluster checks that a member returns to its own cluster when its
// JoinAddr now belongs to a new cluster.
func TestRestart_IgnoresJoinAddrOfAnotherCluster(t *testing.T) {
	runWithFixedAddresses(t, testRestartIgnoresJoinAddrOfAnotherCluster)
}

func testRestartIgnoresJoinAddrOfAnotherCluster(t *testing.T, c *cluster) {
	nodes := c.form(3)
	newCluster := c.add(withID("node-1"), withJoinAddr(""))
	if err := nodes[2].Stop(); err != nil {
		t.Fatal(err)
	}
	restarted := c.start(2, withJoinAddr(httpAddr(3)))
	record := *nodes[2].Topology().Node("node-3")
	record.Incarnation = restarted.Incarnation()
	awaitTopology(t, restarted, "its own cluster", func(topo *topology.Topology) bool {
		return healthy(topo, 3) && membership.IsRegistered(topo, &record)
	})
	if len(newCluster.Topology().Nodes) != 1 {
		t.Error("the node joined the new cluster")
	}
}

// lateAddressHost is a host whose network interface receives its address at a given time.
type lateAddressHost struct {
	clusterkit.Network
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
	runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
		awaitReady(t, c.add(func(o *clusterkit.Options) {
			o.Network = lateAddressHost{o.Network, time.Now().Add(20 * time.Second)}
		}))
	})
}

// TestStart_WaitsForStoppingPredecessor checks that a replacement with the same NodeID waits while the
// previous process has announced that it will stop.
func TestStart_WaitsForStoppingPredecessor(t *testing.T) {
	runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
		nodes := c.form(3)
		if err := nodes[2].Operator.AnnounceRestart(t.Context(), time.Minute); err != nil {
			t.Fatal(err)
		}
		replacement := c.add(withID("node-3"))
		time.Sleep(20 * time.Second)
		if err := nodes[2].Stop(); err != nil {
			t.Fatal(err)
		}
		awaitReady(t, replacement)
	})
}
