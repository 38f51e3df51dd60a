package node_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// sidecar is the network of a node whose streams all pass through proxies. They leave from another address than the one
// that the node advertises.
type sidecar struct {
	clusterkit.Network
	c *cluster

	mu      sync.Mutex
	proxies []*simnet.Proxy
	exits   map[string]string // the address of the proxy for each destination
}

const (
	sidecarInboundIP  = "192.0.2.1"
	sidecarOutboundIP = "192.0.2.2"
)

// addBehindSidecar starts a new node behind a sidecar.
func (c *cluster) addBehindSidecar() (*sidecar, error) {
	i := c.Len()
	s := &sidecar{c: c, exits: make(map[string]string)}
	c.t.Cleanup(func() { s.each((*simnet.Proxy).Close) })
	for _, port := range []int{8080, 9001, 10001} {
		proxy, err := c.network.Host(sidecarInboundIP).NewProxy(port, fmt.Sprint(hostIP(i), ":", port))
		if err != nil {
			return nil, err
		}
		s.proxies = append(s.proxies, proxy)
	}
	c.set(i, func(o *clusterkit.Options) {
		s.Network, o.Network = o.Network, s
		o.HTTPAddr, o.RaftAddr, o.GossipAddr = sidecarInboundIP+":8080", sidecarInboundIP+":9001", ""
		o.Bind = clusterkit.Bind{HTTPAddr: ":8080", RaftAddr: ":9001"}
	})
	return s, c.Start(i)
}

func (s *sidecar) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	exit, err := s.exitTo(addr)
	if err != nil {
		return nil, err
	}
	return s.Network.DialContext(ctx, exit)
}

// exitTo returns the address of a proxy that leads to addr.
func (s *sidecar) exitTo(addr string) (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.exits[addr] == "" {
		port := 15001 + len(s.exits)
		proxy, err := s.c.network.Host(sidecarOutboundIP).NewProxy(port, addr)
		if err != nil {
			return "", err
		}
		s.proxies, s.exits[addr] = append(s.proxies, proxy), fmt.Sprint(sidecarOutboundIP, ":", port)
	}
	return s.exits[addr], nil
}

func (s *sidecar) each(f func(*simnet.Proxy)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, proxy := range s.proxies {
		f(proxy)
	}
}

// runWithSidecar runs a test on five voters with certificates. The last one is behind a sidecar.
func runWithSidecar(t *testing.T, test func(*testing.T, *failoverCluster, *sidecar)) {
	run(t, func(t *testing.T, base *cluster) {
		c := &failoverCluster{cluster: base}
		c.network.SetDelay(linkDelay, 0)
		c.configure = newPKI(t).secure
		c.nodes = c.form(4)
		s, err := c.addBehindSidecar()
		if err != nil {
			t.Fatal(err)
		}
		c.nodes = append(c.nodes, c.App(4))
		awaitReady(t, c.App(4))
		c.await("a balanced cluster of voters", func() bool {
			topo := c.nodes[0].Topology()
			return len(c.nodes[0].Consensus().Voters) == 5 && healthy(topo, 3) && primariesBalanced(topo)
		})
		test(t, c, s)
	})
}

func TestSidecar_DelaysOnlyTheFailoverOfItsOwnNode(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name            string
		victim          int
		cause           topology.DownReason
		atLeast, atMost time.Duration
	}{
		{"behind the sidecar", 4, topology.DownSilence, 300 * time.Millisecond, time.Second},
		{"directly connected", 1, topology.DownCrash, 0, 50 * time.Millisecond},
	} {
		t.Run(tc.name, func(t *testing.T) {
			runWithSidecar(t, func(t *testing.T, c *failoverCluster, _ *sidecar) {
				victim, killedAt := c.App(tc.victim), time.Now()
				c.kill(victim)
				if took := c.awaitServed(killedAt); took < tc.atLeast || took > tc.atMost {
					t.Errorf("the failover took %v, want %v to %v", took, tc.atLeast, tc.atMost)
				}
				if f := c.awaitFailover(c.App(0), victim, isServed); f.Cause != string(tc.cause) {
					t.Errorf("got %q, want the cause %s", f.Text, tc.cause)
				}
			})
		})
	}
}

// A proxy that restarts ends each crash link with EOF, as the kernel of a crashed node would.
func TestSidecar_RestartFailsOverNoNode(t *testing.T) {
	runWithSidecar(t, func(t *testing.T, c *failoverCluster, s *sidecar) {
		for range 3 {
			s.each((*simnet.Proxy).DropStreams)
			for range 3000 {
				time.Sleep(time.Millisecond)
				for _, n := range c.nodes[0].Topology().Nodes {
					if n.State != topology.NodeActive {
						t.Fatalf("a running node was failed over: %+v", n)
					}
				}
			}
		}
		for _, n := range c.nodes {
			if failovers := c.list(n); len(failovers) > 0 {
				t.Errorf("%s reports %+v, want no failover", n.ID(), failovers)
			}
		}
	})
}

func TestSidecar_NeedsCertificatesOrAllowedCIDRs(t *testing.T) {
	t.Parallel()
	for name, cidrs := range map[string][]string{"refused": nil, "accepted": {"10.0.0.0/24", "192.0.2.0/24"}} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				c.configure = func(o *clusterkit.Options) { o.Security.AllowedCIDRs = cidrs }
				c.form(1)
				_, err := c.addBehindSidecar()
				switch {
				case cidrs != nil && err != nil:
					t.Fatal(err)
				case cidrs != nil:
					awaitReady(t, c.App(1))
				case !errors.Is(err, clusterkit.ErrRefused) || !strings.Contains(err.Error(), sidecarOutboundIP):
					t.Errorf("Start = %v, want ErrRefused with the address of the proxy", err)
				}
			})
		})
	}
}
