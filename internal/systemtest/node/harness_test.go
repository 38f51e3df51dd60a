package node_test

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/node"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// waitTimeout bounds waits for a condition. It is generous, because only a failing test reaches it.
const waitTimeout = time.Minute

// The tests have variables with the name of the package.
type (
	Node  = node.Node
	Token = node.Token
)

// cluster has the default 16 partitions. Its first node is node-1 at 10.0.0.1, and has the number 0.
type cluster struct {
	*clustertest.Cluster[*Node]
	t       *testing.T
	network *simnet.Network
	// configure and setUp, if set, run before each later start of a node.
	configure func(*clusterkit.Options)
	setUp     func(*Node)
	// changes holds the arguments of set, by node number.
	changes map[int][]change
}

// run runs a test in virtual time, on a cluster that has no nodes yet.
func run(t *testing.T, test func(*testing.T, *cluster)) {
	bubble.Test(t, func(t *testing.T) {
		c := &cluster{t: t, changes: make(map[int][]change)}
		c.Cluster = clustertest.NewCluster(t, 0, func(kit *clusterkit.ClusterKit) *Node {
			if c.setUp != nil {
				c.setUp(node.Of(kit))
			}
			return node.Of(kit)
		}, func(i int, o *clusterkit.Options) {
			o.NodeID, o.Config = fmt.Sprint("node-", i+1), &clusterkit.Config{}
			o.Failover.Profile = clusterkit.ProfileLocal
			if c.configure != nil {
				c.configure(o)
			}
			for _, apply := range c.changes[i] {
				apply(o)
			}
			// The hosts are on a network, where the name alone creates no cluster.
			o.Bootstrap = o.Bootstrap || (o.NodeID == "node-1" && o.JoinAddr == "" && len(o.InitialMembers) == 0)
		})
		c.network = simnet.Of(c.Cluster)
		test(t, c)
	})
}

// runWithFixedAddresses is like run, but configures the nodes as an operator would. Node-1 has no JoinAddr, even when
// it restarts, and the others join node-1. The cluster port is fixed, so a node listens for an existing cluster before
// it bootstraps.
func runWithFixedAddresses(t *testing.T, test func(*testing.T, *cluster)) {
	run(t, func(t *testing.T, c *cluster) {
		c.configure = func(o *clusterkit.Options) {
			o.RaftAddr = strings.TrimSuffix(o.RaftAddr, ":0") + ":9001"
			o.Config, o.Bootstrap, o.JoinAddr = nil, false, ""
			if o.NodeID != "node-1" {
				o.JoinAddr = httpAddr(0)
			}
		}
		test(t, c)
		for _, i := range slices.Backward(c.Running()) {
			_ = c.Stop(i) // It may fail without a quorum, but it must return in every state.
		}
	})
}

// A change edits the options of a node.
type change func(*clusterkit.Options)

func withID(id string) change         { return func(o *clusterkit.Options) { o.NodeID = id } }
func withJoinAddr(addr string) change { return func(o *clusterkit.Options) { o.JoinAddr = addr } }

// set changes the options of node i for all later starts.
func (c *cluster) set(i int, changes ...change) {
	c.network.Host(hostIP(i)) // Isolate affects only the hosts that exist.
	c.changes[i] = append(c.changes[i], changes...)
}

// start calls set, and then starts or restarts node i.
func (c *cluster) start(i int, changes ...change) *Node {
	c.t.Helper()
	c.set(i, changes...)
	return c.startAll(i)[0]
}

// startAll starts or restarts nodes at the same time.
func (c *cluster) startAll(numbers ...int) []*Node {
	c.t.Helper()
	c.Restart(numbers...)
	return c.nodes(numbers...)
}

func (c *cluster) nodes(numbers ...int) (nodes []*Node) {
	for _, i := range numbers {
		nodes = append(nodes, c.App(i))
	}
	return nodes
}

// wipe deletes the DataDir of a stopped node.
func (c *cluster) wipe(i int) {
	c.t.Helper()
	if err := os.RemoveAll(c.DataDir(i)); err != nil {
		c.t.Fatal(err)
	}
}

// add starts a new node.
func (c *cluster) add(changes ...change) *Node {
	c.t.Helper()
	return c.start(c.Len(), changes...)
}

// form starts nodes, and waits until the partitions are healthy and balanced.
func (c *cluster) form(count int) (nodes []*Node) {
	c.t.Helper()
	for range count {
		nodes = append(nodes, c.add())
	}
	for _, n := range nodes {
		awaitTopology(c.t, n, "all partitions to be healthy", func(topo *topology.Topology) bool {
			return len(topo.Nodes) == count && healthy(topo, min(count, 3)) && primariesBalanced(topo)
		})
	}
	return nodes
}

// restart returns the successor of n.
func (c *cluster) restart(n *Node) *Node {
	c.t.Helper()
	c.Restart(c.number(n))
	return c.App(c.number(n))
}

func (c *cluster) number(n *Node) int {
	for i := range c.Len() {
		if c.App(i).ID() == n.ID() {
			return i
		}
	}
	panic(n.ID() + " is not in the cluster")
}

func (c *cluster) ip(n *Node) string { return hostIP(c.number(n)) }

func hostIP(i int) string   { return fmt.Sprint("10.0.0.", i+1) }
func httpAddr(i int) string { return hostIP(i) + ":8080" }
func raftAddr(i int) string { return hostIP(i) + ":9001" }

func isLeader(n *Node) bool { return n.Consensus().State == "leader" }

// healthy reports whether every partition has a primary, no move in flight, and at least the given
// number of in-sync replicas.
func healthy(topo *topology.Topology, replicas int) bool {
	for _, p := range topo.Partitions {
		if p.Primary == "" || p.Move != nil || p.InSync() < replicas {
			return false
		}
	}
	return topo.Bootstrapped()
}

// primariesBalanced reports whether the nodes' primary counts differ by at most one.
func primariesBalanced(topo *topology.Topology) bool {
	primaryCount := make(map[string]int)
	for _, n := range topo.Nodes {
		primaryCount[n.ID] = 0
	}
	for _, p := range topo.Partitions {
		primaryCount[p.Primary]++
	}
	least, most := len(topo.Partitions), 0
	for _, n := range primaryCount {
		least, most = min(least, n), max(most, n)
	}
	return most-least <= 1
}

// awaitCondition polls until ok returns true.
func awaitCondition(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(waitTimeout); !ok(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timeout while waiting for %s", what)
		}
	}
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

// awaitTopology waits until the node's topology satisfies ok.
func awaitTopology(t *testing.T, node *Node, what string, ok func(*topology.Topology) bool) {
	t.Helper()
	changed, cancel := node.Ownership.Subscribe()
	defer cancel()
	deadline := time.After(waitTimeout)
	for !ok(node.Topology()) {
		select {
		case <-changed:
		case <-deadline:
			topo := node.Topology()
			t.Logf("version %d, paused %+v", topo.Version, topo.Pause)
			for _, n := range topo.Nodes {
				t.Logf("%+v", *n)
			}
			for _, p := range topo.Partitions {
				t.Logf("%+v", *p)
			}
			t.Fatalf("%s timed out waiting for %s", node.ID(), what)
		}
	}
}

// isReady reports whether all readiness checks pass.
func isReady(n *Node) bool {
	return !slices.ContainsFunc(n.Readiness.Ready(), func(check ckhttp.Check) bool { return !check.OK })
}

// failedChecks returns the names and details of the readiness checks that fail.
func failedChecks(n *Node) string {
	return fmt.Sprint(slices.DeleteFunc(n.Readiness.Ready(), func(check ckhttp.Check) bool { return check.OK }))
}
