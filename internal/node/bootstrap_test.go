package node

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// TestInitialMembers_WipedBootstrapNodeRejoins checks that no second cluster appears when all nodes
// restart together and the bootstrap node has an empty DataDir. The other nodes have no topology until
// they elect a leader, but they must still report that they belong to a cluster.
func TestInitialMembers_WipedBootstrapNodeRejoins(t *testing.T) {
	simulate(t, testInitialMembersWipedBootstrapNodeRejoins)
}

func testInitialMembersWipedBootstrapNodeRejoins(t *testing.T, sim *simulation) {
	members := []string{"node-1=10.0.0.1:8080", "node-2=10.0.0.2:8080", "node-3=10.0.0.3:8080"}
	options := make([]config.Options, len(members))
	for i := range options {
		options[i] = sim.place(config.Options{
			NodeID: fmt.Sprintf("node-%d", i+1), InitialMembers: members, DataDir: t.TempDir(),
		})
	}
	nodes := startAll(t, options)
	awaitTopology(t, nodes[0], "three nodes", func(topo *topology.Topology) bool {
		return len(topo.Nodes) == 3 && healthy(topo, 3)
	})
	id := nodes[0].Topology().ClusterID
	// Stop the node that loses its disk first. The last node to stop may hold the only copy of a
	// write.
	_ = nodes[0].Stop()
	var stops sync.WaitGroup
	for _, node := range nodes[1:] {
		stops.Go(func() { _ = node.Stop() })
	}
	stops.Wait()
	options[0].DataDir = t.TempDir()
	nodes = startAll(t, options)
	for _, node := range nodes {
		awaitTopology(t, node, "the old cluster", func(topo *topology.Topology) bool {
			return topo.ClusterID == id && healthy(topo, 3)
		})
	}
}

// startAll starts the nodes concurrently.
func startAll(t *testing.T, options []config.Options) []*Node {
	t.Helper()
	nodes := make([]*Node, len(options))
	var starts sync.WaitGroup
	for i, o := range options {
		nodes[i] = create(t, o)
		starts.Go(func() {
			if err := nodes[i].Start(); err != nil {
				t.Errorf("%s: %v", o.NodeID, err)
			}
		})
	}
	starts.Wait()
	return nodes
}

// headlessNetwork resolves every name to all nodes, like a Kubernetes headless service.
type headlessNetwork struct {
	config.Network
	ips []netip.Addr
}

func (n headlessNetwork) LookupHost(context.Context, string) ([]netip.Addr, error) { return n.ips, nil }

// TestJoin_AcceptsSharedNameAndAddressList checks that JoinAddr may resolve to, or list, several
// addresses, including the joining node's own and unreachable ones.
func TestJoin_AcceptsSharedNameAndAddressList(t *testing.T) {
	simulate(t, testJoinAcceptsSharedNameAndAddressList)
}

func testJoinAcceptsSharedNameAndAddressList(t *testing.T, sim *simulation) {
	sim.start(t, config.Options{NodeID: "node-1"})
	o := sim.place(config.Options{NodeID: "node-2", JoinAddr: "members.example:8080"})
	o.Network = headlessNetwork{
		o.Network, []netip.Addr{
			netip.MustParseAddr("10.0.0.2"), netip.MustParseAddr("10.0.0.9"), netip.MustParseAddr("10.0.0.1"),
		},
	}
	node := start(t, o)
	awaitTopology(t, node, "two nodes", func(topo *topology.Topology) bool {
		return len(topo.Nodes) == 2 && healthy(topo, 2)
	})
	node = sim.start(t, config.Options{NodeID: "node-3", JoinAddr: "10.0.0.9:8080,10.0.0.3:8080,10.0.0.2:8080"})
	awaitTopology(t, node, "three nodes", func(topo *topology.Topology) bool {
		return len(topo.Nodes) == 3 && healthy(topo, 3)
	})
}

// TestBootstrap_YoungerClusterShutsDown checks that a node that lost its disk and bootstrapped a
// second cluster during a network partition shuts down when the old members reach it.
func TestBootstrap_YoungerClusterShutsDown(t *testing.T) {
	simulate(t, testBootstrapYoungerClusterShutsDown)
}

func testBootstrapYoungerClusterShutsDown(t *testing.T, sim *simulation) {
	nodes := sim.cluster(t, 3)
	o := restartOptions(nodes[0])
	if err := nodes[0].Stop(); err != nil {
		t.Fatal(err)
	}
	awaitTopology(t, nodes[1], "node-1 to be down", func(topo *topology.Topology) bool {
		return topo.Node("node-1").State == topology.NodeDown
	})
	sim.network.Isolate("10.0.0.1")
	o.DataDir = t.TempDir()
	second := start(t, o)
	awaitTopology(t, second, "a second cluster", func(topo *topology.Topology) bool { return healthy(topo, 1) })
	sim.network.Heal()
	select {
	case <-second.Done():
	case <-time.After(waitTimeout):
		t.Fatal("the second cluster is still running")
	}
	if err := second.Err(); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "JoinAddr") {
		t.Errorf("Err = %v, want ErrRefused that names JoinAddr", err)
	}
	if err := create(t, o).Start(); !errors.Is(err, ErrLeft) || !strings.Contains(err.Error(), o.DataDir) {
		t.Errorf("Start after the shutdown = %v, want ErrLeft that names DataDir", err)
	}
}

// TestReady_AllowsSequentialStartup checks that each of the InitialMembers becomes ready before the
// next one starts. Some orchestrators start nodes that way.
func TestReady_AllowsSequentialStartup(t *testing.T) {
	simulate(t, testReadyAllowsSequentialStartup)
}

func testReadyAllowsSequentialStartup(t *testing.T, sim *simulation) {
	ready := func(node *Node) bool {
		for _, check := range node.Readiness.Ready() {
			if !check.OK {
				return false
			}
		}
		return true
	}
	members := []string{"node-1=10.0.0.1:8080", "node-2=10.0.0.2:8080", "node-3=10.0.0.3:8080"}
	var nodes []*Node
	for i := range members {
		node := sim.start(t, config.Options{NodeID: fmt.Sprintf("node-%d", i+1), InitialMembers: members})
		for began := time.Now(); !ready(node); time.Sleep(100 * time.Millisecond) {
			if time.Since(began) > waitTimeout {
				t.Fatalf("node %d did not become ready", i+1)
			}
		}
		nodes = append(nodes, node)
	}
	for _, node := range nodes {
		awaitTopology(t, node, "three nodes", func(topo *topology.Topology) bool {
			return len(topo.Nodes) == 3 && healthy(topo, 3)
		})
	}
	if nodes[0].Readiness.isolated.Load() {
		t.Error("a member still considers itself isolated")
	}
}

// TestBootstrap_AbortedByStop checks that a node does not bootstrap if it is stopped while listening
// for an existing cluster. Otherwise its next start would skip that check.
func TestBootstrap_AbortedByStop(t *testing.T) {
	simulate(t, testBootstrapAbortedByStop)
}

func testBootstrapAbortedByStop(t *testing.T, sim *simulation) {
	n := create(t, sim.place(config.Options{NodeID: "node-1"}))
	started := make(chan error, 1)
	go func() { started <- n.Start() }()
	time.Sleep(350 * time.Millisecond) // The node listens for twice as long before it bootstraps.
	if err := n.Stop(); err != nil {
		t.Fatal(err)
	}
	if err := <-started; !errors.Is(err, ErrStopped) {
		t.Errorf("Start: %v, want ErrStopped", err)
	}
	if id := n.ClusterID(); id != "" {
		t.Errorf("DataDir belongs to cluster %s, want none", id)
	}
}

// TestBootstrap_FormerBootstrapNodeIsRefused checks that a cluster stops its bootstrap node from starting
// a second cluster after the node's record is gone, and that each fix in the error works.
func TestBootstrap_FormerBootstrapNodeIsRefused(t *testing.T) {
	fixes := map[string]func(*testing.T, *config.Options, *Node){
		"JoinAddr": func(_ *testing.T, o *config.Options, member *Node) {
			o.Bootstrap = false
			o.JoinAddr = member.httpAddr
		},
		"Config.ClusterName": func(_ *testing.T, o *config.Options, _ *Node) {
			o.Config = &topology.Config{ClusterName: "separate"}
		},
		"clusterkit remove node-1 --force": func(t *testing.T, _ *config.Options, member *Node) {
			if err := member.Operator.Operate(t.Context(), fsm.RemoveNode{Node: "node-1", Force: true}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second) // lets all voters apply the removal
		},
	}
	for name, fix := range fixes {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, sim *simulation) {
				nodes := sim.cluster(t, 3)
				o := restartOptions(nodes[0])
				if err := nodes[0].Leave(t.Context()); err != nil {
					t.Fatal(err)
				}
				time.Sleep(30 * time.Second) // Raft and gossip stop calling the address.
				o.DataDir = t.TempDir()
				if err := create(t, o).Start(); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), name) {
					t.Fatalf("Start = %v, want ErrRefused that names the fix", err)
				}
				fix(t, &o, nodes[1])
				awaitReady(t, start(t, o))
			})
		})
	}
}

// TestBootstrap_ReusesAddressOfDeadNode checks that a new cluster starts and keeps running at an address
// where another cluster expects a different node.
func TestBootstrap_ReusesAddressOfDeadNode(t *testing.T) {
	simulate(t, func(t *testing.T, sim *simulation) {
		nodes := sim.cluster(t, 3)
		o := restartOptions(nodes[2])
		sim.network.Host(hostIP(t, nodes[2])).Crash()
		_ = nodes[2].Stop() // the host has crashed, so peers see no graceful stop
		o.NodeID, o.DataDir, o.JoinAddr, o.Bootstrap = "first", t.TempDir(), "", true
		first := start(t, o)
		awaitReady(t, first)
		time.Sleep(10 * time.Second)
		if err := first.Err(); err != nil || first.ClusterID() == nodes[0].ClusterID() {
			t.Errorf("Err = %v, cluster %s; want a running, separate cluster", err, first.ClusterID())
		}
	})
}

// TestBootstrap_WaitsForLeaderlessCluster checks that a wiped bootstrap node neither bootstraps nor exits
// while the cluster that calls it cannot name its members, and that it is refused afterwards.
func TestBootstrap_WaitsForLeaderlessCluster(t *testing.T) {
	simulate(t, func(t *testing.T, sim *simulation) {
		nodes := sim.cluster(t, 3)
		var options []config.Options
		for _, node := range nodes {
			options = append(options, restartOptions(node))
			sim.network.Host(hostIP(t, node)).Crash()
		}
		for _, node := range nodes {
			_ = node.Stop() // the host has crashed, so peers see no graceful stop
		}
		start(t, options[1])
		options[0].DataDir = t.TempDir()
		wiped := start(t, options[0])
		time.Sleep(time.Minute)
		if id, err := wiped.ClusterID(), wiped.Err(); id != "" || err != nil {
			t.Fatalf("the wiped node has cluster %q and Err = %v, want it to wait", id, err)
		}
		start(t, options[2])
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		defer cancel()
		if err := wiped.Readiness.WaitReady(ctx); !errors.Is(err, ErrRefused) {
			t.Errorf("WaitReady = %v, want ErrRefused", err)
		}
	})
}

// awaitReady waits until the node is ready.
func awaitReady(t *testing.T, node *Node) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if err := node.Readiness.WaitReady(ctx); err != nil {
		t.Fatalf("%s: %v", node.ID(), err)
	}
}
