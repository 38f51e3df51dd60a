package gossip

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// A restarted node contacts one seed. Gossip must spread its new incarnation to all nodes well before
// the next full state exchange.
func TestGossip_SpreadsRestartToAllNodes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const restarts = 60
		network := simnet.New(1)
		nodes := make([]*simNode, 5)
		for i := range nodes {
			nodes[i] = startSimNode(t, network, i+1, 1)
		}
		time.Sleep(time.Minute)
		last := len(nodes) - 1
		for incarnation := uint64(2); incarnation < restarts+2; incarnation++ {
			nodes[last].stop()
			nodes[last] = startSimNode(t, network, last+1, incarnation)
			time.Sleep(3 * time.Second)
			for _, n := range nodes {
				if got := n.incarnation(fmt.Sprint(last + 1)); got != incarnation {
					t.Errorf("after 3 s, node %s sees incarnation %d, want %d",
						n.Self().UUID, got, incarnation)
				}
			}
			time.Sleep(17 * time.Second) // so that gossip still targets at most two dead incarnations
		}
		for _, n := range nodes {
			n.stop()
		}
		time.Sleep(time.Second) // let memberlist's last probes finish
	})
}

// simNode is a gossip node on a simulated host.
type simNode struct {
	*Gossip
	stop func()
}

// startSimNode starts node i. Node 1 is the seed of all other nodes.
func startSimNode(t *testing.T, network *simnet.Network, i int, incarnation uint64) *simNode {
	t.Helper()
	addr := func(i int) string { return fmt.Sprintf("10.0.0.%d:10001", i) }
	c := Config{
		ClusterID: "c1", Network: network.Host(fmt.Sprintf("10.0.0.%d", i)), Logger: slog.New(slog.DiscardHandler),
		Self: topology.Member{
			NodeID: fmt.Sprintf("node-%d", i), UUID: fmt.Sprint(i), Incarnation: incarnation,
			RaftAddr: fmt.Sprintf("10.0.0.%d:9001", i), HTTPAddr: "10.0.0.1:8080", GossipAddr: addr(i),
		},
	}
	if i > 1 {
		c.Seeds = []string{addr(1)}
	}
	g, err := New(c)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := g.Run(ctx); err != nil {
			t.Error(err)
		}
	})
	return &simNode{g, func() { cancel(); running.Wait() }}
}

// incarnation returns the incarnation of the member uuid if this node considers it alive, or else 0.
func (node *simNode) incarnation(uuid string) uint64 {
	for _, m := range node.Members() {
		if m.UUID == uuid && m.State == topology.MemberAlive {
			return m.Incarnation
		}
	}
	return 0
}
