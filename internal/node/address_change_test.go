package node

import (
	"net"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// hostIP returns the IP address of the node's host.
func hostIP(t *testing.T, node *Node) string {
	t.Helper()
	ip, _, err := net.SplitHostPort(node.config.RaftAddr)
	if err != nil {
		t.Fatal(err)
	}
	return ip
}

// moveToNewHosts crashes the nodes and restarts them on new hosts with their old disks. Traffic to the
// old hosts is dropped. Every node except the first gets the first node's new address as JoinAddr.
func (sim *simulation) moveToNewHosts(t *testing.T, nodes []*Node) {
	t.Helper()
	var oldIPs []string
	for _, node := range nodes {
		oldIPs = append(oldIPs, hostIP(t, node))
		sim.network.Host(hostIP(t, node)).Crash()
		_ = node.Stop() // the host has crashed, so peers see no graceful stop
	}
	for i, node := range nodes {
		o := sim.place(restartOptions(node))
		o.Logger = nil
		if i > 0 {
			o.JoinAddr, o.Bootstrap = nodes[0].httpAddr, false
		}
		nodes[i] = create(t, o)
	}
	for _, ip := range oldIPs {
		sim.network.Isolate(ip)
	}
	var starting sync.WaitGroup
	for _, node := range nodes {
		starting.Go(func() {
			if err := node.Start(); err != nil {
				t.Error(err)
			}
		})
	}
	starting.Wait()
}

// awaitRecovered waits until every node sees all nodes active at their current addresses, and all
// partitions are healthy.
func (sim *simulation) awaitRecovered(t *testing.T, nodes []*Node) {
	t.Helper()
	for _, node := range nodes {
		awaitTopology(t, node, "all nodes at their new addresses", func(topo *topology.Topology) bool {
			for _, other := range nodes {
				n := topo.Node(other.ID())
				if n == nil || n.State != topology.NodeActive || n.RaftAddr != other.config.RaftAddr {
					return false
				}
			}
			return healthy(topo, 3)
		})
	}
}

func TestAddressChange_ClusterRecovers(t *testing.T) {
	simulate(t, testAddressChangeClusterRecovers)
}

func testAddressChangeClusterRecovers(t *testing.T, sim *simulation) {
	nodes := sim.cluster(t, 5)
	began := time.Now()
	sim.moveToNewHosts(t, nodes)
	sim.awaitRecovered(t, nodes)
	if took := time.Since(began); took > 4*time.Second {
		t.Errorf("recovery after moving all nodes took %v, want at most 4s", took)
	}

	// The first node has no JoinAddr, and its Raft configuration holds only outdated addresses.
	began = time.Now()
	sim.moveToNewHosts(t, nodes[:1])
	sim.awaitRecovered(t, nodes)
	if took := time.Since(began); took > 4*time.Second {
		t.Errorf("recovery after moving the first node again took %v, want at most 4s", took)
	}
}

func TestAddressChange_CrashIsStillDetected(t *testing.T) {
	simulate(t, testAddressChangeCrashIsStillDetected)
}

func testAddressChangeCrashIsStillDetected(t *testing.T, sim *simulation) {
	nodes := sim.cluster(t, 3)
	for i, node := range nodes {
		o := restartOptions(node)
		if err := node.Stop(); err != nil {
			t.Fatal(err)
		}
		o.Logger, o.Bootstrap = nil, false
		o.JoinAddr = nodes[(i+1)%len(nodes)].httpAddr
		nodes[i] = sim.start(t, o)
		for _, node := range nodes {
			awaitTopology(t, node, o.NodeID+" to be back", func(topo *topology.Topology) bool {
				n := topo.Node(o.NodeID)
				return n.State == topology.NodeActive && n.RaftAddr == nodes[i].config.RaftAddr && healthy(topo, 3)
			})
		}
	}
	sim.network.Host(hostIP(t, nodes[2])).Crash()
	for _, node := range nodes[:2] {
		awaitTopology(t, node, "node-3 to be down", func(topo *topology.Topology) bool {
			return topo.Node("node-3").State == topology.NodeDown
		})
		if n := node.Topology().Node("node-3"); n.Reason != topology.DownCrash {
			t.Errorf("%s: node-3 is down with reason %s, want crash; reports may have gone to old addresses",
				node.ID(), n.Reason)
		}
	}
}
