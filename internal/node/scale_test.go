package node_test

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/node"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

func TestRegistration_RepeatedOneGetsNoEntry(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		nodes := c.form(3)
		awaitTopology(t, nodes[0], "the end of the rebalance", func(topo *topology.Topology) bool {
			return topo.Rebalance != nil && topo.Rebalance.Done
		})
		leader, follower := nodes[0], nodes[1]
		before := leader.Store().LastIndex()
		for range 10 {
			result, err := follower.Propose(t.Context(), fsm.RegisterNode{Node: follower.Record()})
			if err != nil || result.Err() != nil || result.Changed() {
				t.Fatalf("got %+v, %v; want no change", result, err)
			}
		}
		if after := leader.Store().LastIndex(); after != before {
			t.Errorf("10 repeated registrations cost %d entries", after-before)
		}
	})
}

func TestRegistration_NodesThatStartTogetherShareEntries(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		const joiners = 12
		nodes := c.form(6) // In a smaller cluster, a batch waits only for the previous commit.
		c.configure = func(i int, o *clusterkit.Options) { o.NodeID = fmt.Sprint("joiner-", i-len(nodes)) }
		var numbers []int
		for i := range joiners {
			numbers = append(numbers, len(nodes)+i)
		}
		c.Restart(numbers...)
		entries := make(map[uint64]bool)
		for _, n := range nodes[0].Store().Topology().Nodes[:joiners] {
			entries[n.JoinIndex] = true
		}
		if len(entries) > joiners/2 {
			t.Errorf("%d nodes have registered in %d entries", joiners, len(entries))
		}
		if servers := nodes[0].Store().Servers(); len(servers) > 6 {
			t.Errorf("the Raft configuration has %d servers, want only the voters", len(servers))
		}
	})
}

// kindCountingHost counts the new Raft and lease connections to one address.
type kindCountingHost struct {
	config.Network
	addr  *atomic.Pointer[string]
	count *atomic.Int64
}

func (h kindCountingHost) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := h.Network.DialContext(ctx, addr)
	if watched := h.addr.Load(); err == nil && watched != nil && *watched == addr {
		conn = &kindCountingConn{Conn: conn, count: h.count}
	}
	return conn, err
}

type kindCountingConn struct {
	net.Conn
	count *atomic.Int64
	first sync.Once
}

func (c *kindCountingConn) Write(b []byte) (int, error) {
	c.first.Do(func() {
		if kind := peer.Kind(b[0]); kind == peer.Raft || kind == peer.Lease {
			c.count.Add(1)
		}
	})
	return c.Conn.Write(b)
}

func TestWarmConnections_NewLeaderReachesNonVotersWithoutDialing(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		var watched atomic.Pointer[string]
		var dials atomic.Int64
		c.configure = func(_ int, o *clusterkit.Options) { o.Network = kindCountingHost{o.Network, &watched, &dials} }
		nodes := c.form(4)
		time.Sleep(10 * node.WarmUpDelay)
		nonVoter := nodes[slices.IndexFunc(nodes, func(n *Node) bool { return !n.Store().IsVoter() })]
		addr := nonVoter.Record().RaftAddr
		watched.Store(&addr)

		c.network.Isolate(hostIP(0))
		awaitTopology(t, nonVoter, "the failover of the leader", func(topo *topology.Topology) bool {
			return !topo.Active(nodes[0].ID()) && nonVoter.Leases().Remaining() > 0
		})
		if dials.Load() != 0 {
			t.Errorf("the new leader has opened %d Raft or lease connections to the non-voter", dials.Load())
		}
	})
}
