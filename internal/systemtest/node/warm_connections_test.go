package node_test

import (
	"context"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// forgetfulFirewall is a host behind a stateful firewall. When the firewall loses its state, it silently drops what is
// sent on the connections that were idle, and admits new ones.
type forgetfulFirewall struct {
	clusterkit.Network
	forgotAt *atomic.Pointer[time.Time]
}

func (h forgetfulFirewall) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := h.Network.DialContext(ctx, addr)
	if err != nil {
		return nil, err
	}
	tracked := &trackedConn{Conn: conn, forgotAt: h.forgotAt}
	tracked.lastWrite.Store(new(time.Now()))
	return tracked, nil
}

type trackedConn struct {
	net.Conn
	forgotAt  *atomic.Pointer[time.Time]
	lastWrite atomic.Pointer[time.Time]
}

func (c *trackedConn) Write(b []byte) (int, error) {
	const idle = 5 * time.Second
	if at := c.forgotAt.Load(); at != nil && at.Sub(*c.lastWrite.Load()) > idle {
		return len(b), nil
	}
	c.lastWrite.Store(new(time.Now()))
	return c.Conn.Write(b)
}

// A warm connection only saves time. If all of them have silently broken, a failover must not cost other nodes their
// leases.
func TestWarmConnections_BrokenOnesFailOverNoRunningNode(t *testing.T) {
	for _, minLease := range []time.Duration{0, 50 * time.Millisecond, 20 * time.Millisecond} {
		t.Run(minLease.String(), func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) { testBrokenWarmConnections(t, c, minLease) })
		})
	}
}

func testBrokenWarmConnections(t *testing.T, c *cluster, minLease time.Duration) {
	var forgotAt atomic.Pointer[time.Time]
	c.configure = func(o *clusterkit.Options) {
		o.Failover.MinLease = minLease
		o.Network = forgetfulFirewall{o.Network, &forgotAt}
	}
	nodes := c.form(4)
	time.Sleep(10 * time.Second)
	var leader, nonVoter *Node
	for _, node := range nodes {
		if isLeader(node) {
			leader = node
		} else if !slices.Contains(node.Consensus().Voters, node.Topology().Node(node.ID()).UUID) {
			nonVoter = node
		}
	}
	registration := nonVoter.Topology().Node(nonVoter.ID()).StateIndex

	forgotAt.Store(new(time.Now()))
	c.network.Isolate(c.ip(leader))
	awaitTopology(t, nonVoter, "the failover", func(topo *topology.Topology) bool { return !topo.Active(leader.ID()) })
	time.Sleep(3 * time.Second)
	if n := nonVoter.Topology().Node(nonVoter.ID()); n.StateIndex != registration {
		t.Errorf("the non-voter was failed over: it is %v since index %d", n.State, n.StateIndex)
	}
	c.network.Heal()
}
