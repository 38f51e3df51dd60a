package node_test

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// placeBehindProxies makes other hosts reach node i only through a gateway, at other port numbers.
func placeBehindProxies(t *testing.T, c *cluster, i int, o *clusterkit.Options) []*simnet.Proxy {
	private, public := hostIP(i), fmt.Sprint("192.0.2.", i+1)
	var proxies []*simnet.Proxy
	for outside, inside := range map[int]string{80: ":8080", 7001: ":9001", 8001: ":10001"} {
		proxy, err := c.network.Host(public).NewProxy(outside, private+inside)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(proxy.Close)
		proxies = append(proxies, proxy)
	}
	for other := range i {
		c.network.Cut(private, hostIP(other))
		c.network.Cut(hostIP(other), private)
	}
	o.HTTPAddr, o.Bind.HTTPAddr = public+":80", ":8080"
	o.RaftAddr, o.Bind.RaftAddr = public+":7001", ":9001"
	o.GossipAddr = ""
	o.Security.AllowedCIDRs = []string{"192.0.2.0/24"}
	return proxies
}

func TestBindAddr_ClusterWorksBehindProxies(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		var proxies []*simnet.Proxy
		c.configure = func(i int, o *clusterkit.Options) {
			proxies = append(proxies, placeBehindProxies(t, c, i, o)...)
		}
		nodes := c.form(3)
		got := nodes[0].Topology().Node("node-2")
		if got.IP != "192.0.2.2:80" || got.RaftAddr != "192.0.2.2:7001" || got.GossipAddr != "192.0.2.2:8001" {
			t.Errorf("node-2 advertises %s, %s and %s, want the gateway's ports", got.IP, got.RaftAddr, got.GossipAddr)
		}
		time.Sleep(30 * time.Second) // All nodes become voters, and gossip probes each of them many times.

		// The proxies end every crash link with EOF, which must not count as a crash.
		for _, proxy := range proxies {
			proxy.DropStreams()
		}
		for range 2000 {
			time.Sleep(time.Millisecond)
			for _, node := range nodes {
				for _, peer := range node.Gossip().Members() {
					if peer.State != topology.MemberAlive {
						t.Fatalf("%s considers a running node dead: %+v", node.ID(), peer)
					}
				}
			}
		}

		c.Kill(2)
		awaitTopology(t, nodes[0], "the failover", func(topo *topology.Topology) bool {
			return topo.Node("node-3").State == topology.NodeDown && healthy(topo, 2)
		})
	})
}

func TestBindAddr_DefaultsToAllInterfacesWithAllowedCIDRs(t *testing.T) {
	t.Parallel()
	o := config.Options{NodeID: "node-1", RaftAddr: "192.0.2.7:0", Insecure: true, Bootstrap: true}
	// Without AllowedCIDRs the node waits, because the machine may still get the address.
	node := create(t, o)
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	awaitCondition(t, "a readiness check that names Bind.RaftAddr", func() bool {
		return strings.Contains(fmt.Sprint(node.Readiness.Ready()), "Bind.RaftAddr")
	})
	o.AllowedCIDRs = []string{"192.0.2.0/24"}
	c, err := config.New(config.Options{
		NodeID: "node-1", HTTPAddr: ":8080", RaftAddr: "192.0.2.7:9001", Insecure: true, AllowedCIDRs: o.AllowedCIDRs,
	})
	if err != nil || c.HTTPBindAddr != "" || c.RaftBindAddr != ":9001" || c.GossipBindAddr != ":10001" {
		t.Errorf("got %q, %q, %q, %v, want all interfaces for two ports", c.HTTPBindAddr, c.RaftBindAddr,
			c.GossipBindAddr, err)
	}
}

func TestBindAddr_NodeReachesItselfWithoutHairpinning(t *testing.T) {
	t.Parallel()
	node := start(t, config.Options{
		NodeID: "node-1", RaftAddr: "192.0.2.7:0", RaftBindAddr: "127.0.0.1:0", Insecure: true,
		AllowedCIDRs: []string{"192.0.2.0/24"}, Bootstrap: true,
	})
	awaitTopology(t, node, "the registration", func(topo *topology.Topology) bool { return topo.Active("node-1") })
	record := node.Topology().Node("node-1")
	for _, addr := range []string{record.RaftAddr, record.GossipAddr} {
		if host, port, _ := net.SplitHostPort(addr); host != "192.0.2.7" || port == "0" {
			t.Errorf("the node advertises %s, want 192.0.2.7 with the bound port", addr)
		}
	}
	identity, err := node.PeerClient().Identity(t.Context(), record.RaftAddr)
	if err != nil || identity.NodeID != "node-1" {
		t.Errorf("a call to its own RaftAddr returned %+v, %v", identity, err)
	}
}
