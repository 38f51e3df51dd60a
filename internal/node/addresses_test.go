package node_test

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/config"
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
