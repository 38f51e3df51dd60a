package node_test

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// TestRegister_ReportsUnreachableClusterPort checks that a joining node learns that a firewall drops
// the leader's connections to it, although its own outgoing connections work.
func TestRegister_ReportsUnreachableClusterPort(t *testing.T) {
	run(t, testRegisterReportsUnreachableClusterPort)
}

func testRegisterReportsUnreachableClusterPort(t *testing.T, c *cluster) {
	const blockedAddr = "10.0.0.2:9001"
	c.configure = func(i int, o *clusterkit.Options) {
		if i == 0 {
			o.Network = blackholeNetwork{o.Network, blockedAddr}
		}
	}
	c.add()
	err := c.add().Register(t.Context())
	if err == nil || !strings.Contains(err.Error(), "node-1 cannot reach this node at its RaftAddr "+blockedAddr) {
		t.Errorf("registration error = %v, want one that names the unreachable RaftAddr", err)
	}
}

// After quick restarts or a network partition, gossip may list an earlier process of a node as alive for seconds.
func TestStop_IsNotDelayedByGossipAboutEarlierProcesses(t *testing.T) {
	for name, outdated := range map[string][]int{"of the stopping leader": {0}, "of its successors": {1, 2}} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				nodes := c.form(3)
				awaitCondition(t, "three voters", func() bool { return len(nodes[0].Store().Voters()) == 3 })
				for _, n := range nodes {
					awaitReady(t, n)
				}
				for _, i := range outdated {
					earlier := nodes[i].Record()
					earlier.Incarnation--
					earlier.RaftAddr = hostIP(i) + ":9000"
					for _, n := range nodes {
						n.Gossip().MarkVerified(topology.MemberOf(&earlier))
					}
				}

				began := time.Now()
				if err := c.Stop(0); err != nil || time.Since(began) > time.Second {
					t.Errorf("Stop returned %v after %v, want nil within 1s", err, time.Since(began))
				}
			})
		})
	}
}

// blackholeNetwork drops all connections to one address.
type blackholeNetwork struct {
	config.Network
	addr string
}

func (n blackholeNetwork) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	if addr != n.addr {
		return n.Network.DialContext(ctx, addr)
	}
	select {
	case <-ctx.Done():
	case <-time.After(10 * time.Second): // net/http keeps dialing after the request is canceled
	}
	return nil, context.DeadlineExceeded
}
