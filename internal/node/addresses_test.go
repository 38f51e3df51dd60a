package node

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/dial"
)

// TestNamesAreLookedAtWhenTheyAreDialled: what a name becomes is known only then.
func TestNamesAreLookedAtWhenTheyAreDialled(t *testing.T) {
	t.Parallel()
	names := dial.New(dial.Machine)
	defer names.Close()
	s := base{
		config:  &config.Config{Allowed: config.Allowed{netip.MustParsePrefix("10.0.0.0/8")}},
		network: machine{names: names},
	}
	began := time.Now()
	conn, err := s.towardsNodes().DialContext(t.Context(), "localhost:1")
	if err == nil {
		_ = conn.Close()
	}
	if err == nil || !strings.Contains(err.Error(), "outside AllowedCIDRs") {
		t.Errorf("after %v: %v", time.Since(began), err)
	}
	s.config = &config.Config{}
	if _, err := s.towardsNodes().DialContext(t.Context(), "169.254.169.254:80"); err == nil ||
		!strings.Contains(err.Error(), "AllowedCIDRs") {
		t.Errorf("the address of a cloud's metadata: %v", err)
	}
}

// TestAClosedClusterPortIsNamed: a firewall swallows what the leader sends to a
// node that joins, which can reach everybody itself.
func TestAClosedClusterPortIsNamed(t *testing.T) { virtual(t, closedPort) }

func closedPort(t *testing.T, l *lab) {
	o := l.place(config.Options{NodeID: "node-1"})
	const closed = "10.0.0.2:9001"
	o.Network = swallows{o.Network, closed}
	first := start(t, o)
	r := l.start(t, config.Options{NodeID: "node-2", JoinAddr: first.httpAddr}).member.Load()
	err := r.registerOnce(t.Context(), new(logAhead))
	if err == nil || !strings.Contains(err.Error(), "node-1 cannot reach this node at its RaftAddr "+closed) {
		t.Errorf("got %v", err)
	}
}

// swallows is a network on which nothing arrives at one address.
type swallows struct {
	config.Network
	addr string
}

func (s swallows) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	if addr != s.addr {
		return s.Network.DialContext(ctx, addr)
	}
	select {
	case <-ctx.Done():
	case <-time.After(10 * time.Second): // net/http dials on when its caller has gone
	}
	return nil, context.DeadlineExceeded
}
