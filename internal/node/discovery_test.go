package node

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/certs"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/control/membership"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
)

// deployment places identical nodes behind one DNS name. Host number n has the address 10.0.0.n.
type deployment struct {
	*simulation
	mu     sync.Mutex
	answer func(asker int) []int // returns the hosts in one DNS answer; guarded by mu
}

func simulateDeployment(t *testing.T, test func(*testing.T, *deployment)) {
	simulate(t, func(t *testing.T, sim *simulation) {
		d := &deployment{simulation: sim}
		d.publish()
		test(t, d)
	})
}

// publish gives all nodes the same DNS answer. Without hosts, the name does not exist.
func (d *deployment) publish(hosts ...int) { d.setAnswer(func(int) []int { return hosts }) }

func (d *deployment) setAnswer(answer func(asker int) []int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.answer = answer
}

// options returns the options of nodes with BootstrapExpect 3, each on a new host.
func (d *deployment) options(t *testing.T, ids ...string) []config.Options {
	var options []config.Options
	for _, id := range ids {
		o := d.place(config.Options{NodeID: id, JoinAddr: "nodes:8080", BootstrapExpect: 3, DataDir: t.TempDir()})
		o.Network = deploymentHost{o.Network.(*simnet.Host), d, d.hosts}
		options = append(options, o)
	}
	return options
}

// kill ends a node without a message to its peers.
func (d *deployment) kill(node *Node) {
	ip, _, _ := net.SplitHostPort(node.config.HTTPAddr)
	d.network.Isolate(ip)
	node.terminate(errors.New("killed"))
	<-node.Done()
}

type deploymentHost struct {
	*simnet.Host
	deployment *deployment
	number     int
}

func (h deploymentHost) LookupHost(_ context.Context, name string) ([]netip.Addr, error) {
	h.deployment.mu.Lock()
	defer h.deployment.mu.Unlock()
	var ips []netip.Addr
	for _, host := range h.deployment.answer(h.number) {
		ips = append(ips, netip.AddrFrom4([4]byte{10, 0, 0, byte(host)}))
	}
	if len(ips) == 0 {
		return nil, &net.DNSError{Err: "no such host", Name: name, IsNotFound: true}
	}
	return ips, nil
}

// awaitOneCluster waits until the nodes are ready, and returns the ID of their common cluster.
func awaitOneCluster(t *testing.T, nodes ...*Node) string {
	t.Helper()
	for _, node := range nodes {
		awaitReady(t, node)
		if node.ClusterID() != nodes[0].ClusterID() {
			t.Fatalf("%s and %s belong to different clusters", node.ID(), nodes[0].ID())
		}
	}
	return nodes[0].ClusterID()
}

// expectWaiting checks that the nodes have no cluster, and are not ready for the given reason.
func expectWaiting(t *testing.T, reason string, nodes ...*Node) {
	t.Helper()
	for _, node := range nodes {
		if got := describeFailures(node.Readiness.Ready()); node.ClusterID() != "" || !strings.Contains(got, reason) {
			t.Fatalf("%s has cluster %q and readiness %q, want it to wait with %q",
				node.ID(), node.ClusterID(), got, reason)
		}
	}
}

func TestBootstrapExpect_FormsGrowsAndRestarts(t *testing.T) {
	simulateDeployment(t, func(t *testing.T, d *deployment) {
		options := d.options(t, "node-1", "x7", "q2", "a0")
		first, log := startRecorded(t, options[0])
		nodes := []*Node{first, start(t, options[1])}
		expectWaiting(t, "found 1 of the 3", nodes...)

		d.publish(1, 2, 3, 99) // The last record is stale.
		log.expect(t, 1, "found 2 of the 3")
		nodes = append(nodes, start(t, options[2]))
		id := awaitOneCluster(t, nodes...)
		log.expect(t, 1, "found the expected nodes")

		nodes = append(nodes, start(t, options[3]))
		awaitOneCluster(t, nodes...)

		// All nodes restart, and the bootstrap node has lost its DataDir.
		for _, node := range nodes {
			_ = node.Stop()
		}
		options[0].DataDir = t.TempDir()
		if got := awaitOneCluster(t, startAll(t, options)...); got != id {
			t.Errorf("the cluster is %s after the restart, want %s", got, id)
		}
	})
}

func TestBootstrapExpect_FiveNodesWithPartialAnswers(t *testing.T) {
	overlapping := map[int][]int{1: {3, 5}, 3: {1, 5}, 2: {4, 5}, 4: {2, 5}, 5: {1, 2, 3, 4}}
	lookups := make(map[int]int)
	for name, answer := range map[string]func(int) []int{
		"two groups share one node": func(asker int) []int { return overlapping[asker] },
		"one rotating record": func(asker int) []int {
			lookups[asker]++
			return []int{1 + (asker+lookups[asker])%5}
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulateDeployment(t, func(t *testing.T, d *deployment) {
				d.setAnswer(answer)
				awaitOneCluster(t, startAll(t, d.options(t, "a", "b", "c", "d", "e"))...)
			})
		})
	}
}

func TestBootstrapExpect_ReplacesNodeThatDies(t *testing.T) {
	for victim, name := range []string{"candidate", "voter"} {
		t.Run(name, func(t *testing.T) {
			simulateDeployment(t, func(t *testing.T, d *deployment) {
				d.publish(1, 2, 3, 4)
				nodes := startAll(t, d.options(t, "a", "b"))
				if nodes[1].Ballot().Vote != nodes[0].Ballot().Vote {
					t.Fatal("b has not voted for a")
				}
				d.kill(nodes[victim])
				awaitOneCluster(t, append(startAll(t, d.options(t, "c", "d")), nodes[1-victim])...)
			})
		})
	}
}

func TestBootstrapExpect_WaitsForLeaderlessCluster(t *testing.T) {
	simulateDeployment(t, func(t *testing.T, d *deployment) {
		d.publish(1, 2, 3)
		options := d.options(t, "x", "y", "z")
		old := startAll(t, options)
		id := awaitOneCluster(t, old...)
		time.Sleep(5 * time.Second) // All three become voters.
		for _, node := range old {
			d.kill(node)
		}
		d.network.Heal()
		start(t, options[1])

		d.publish(2, 4, 5, 6)
		fresh := startAll(t, d.options(t, "a", "b", "c"))
		d.publish(4, 5, 6) // The new nodes must remember the member.
		time.Sleep(2 * membership.FormationTimeout)
		expectWaiting(t, "no leader", fresh...)

		start(t, options[0])
		start(t, options[2])
		if got := awaitOneCluster(t, fresh...); got != id {
			t.Errorf("the new nodes belong to cluster %s, want %s", got, id)
		}
	})
}

func TestBootstrapExpect_ExplainsWhyANodeDoesNotCount(t *testing.T) {
	otherName := &topology.Config{ClusterName: "other"}
	for reason, change := range map[string]func(*config.Options){
		"use the same value":   func(o *config.Options) { o.BootstrapExpect = 2 },
		"does not have both":   func(o *config.Options) { o.BootstrapExpect = 0 },
		"duplicate NodeID":     func(o *config.Options) { o.NodeID = "b" },
		"its ClusterName is":   func(o *config.Options) { o.Config = otherName },
		"belongs to a cluster": func(o *config.Options) { o.Config, o.BootstrapExpect = otherName, 1 },
	} {
		t.Run(reason, func(t *testing.T) {
			simulateDeployment(t, func(t *testing.T, d *deployment) {
				d.publish(1, 2, 3)
				options := d.options(t, "a", "b", "c")
				for i := range options {
					options[i].Config = &topology.Config{ClusterName: "ours"}
				}
				change(&options[2])
				start(t, options[2])
				expectWaiting(t, reason, startAll(t, options[:2])...)
			})
		})
	}
}

func TestBootstrapExpect_CountsOnlyAuthenticatedNodes(t *testing.T) {
	simulateDeployment(t, func(t *testing.T, d *deployment) {
		d.publish(1, 2, 3, 4)
		options := d.options(t, "a", "b", "c", "d")
		trusted := newPKI(t)
		for i, ca := range []*pki{newPKI(t), trusted, trusted, trusted} {
			o := &options[i]
			o.TLS = ca.files(ca.issue(certs.Node, o.NodeID))
			o.GossipKeys = [][]byte{make([]byte, 32)}
			o.Insecure = false
		}
		nodes := startAll(t, options[:3])
		expectWaiting(t, "found 2 of the 3", nodes[1:]...)
		awaitOneCluster(t, nodes[1], nodes[2], start(t, options[3]))
		expectWaiting(t, "found 1 of the 3", nodes[0])
	})
}

// TestBootstrapExpect_ResolvesSplitVote covers two candidates that never appear in each other's DNS answers.
func TestBootstrapExpect_ResolvesSplitVote(t *testing.T) {
	pairs := map[int][]int{1: {3}, 3: {1}, 2: {4}, 4: {2}}
	for name, lasting := range map[string]map[int][]int{
		"both candidates find both voters": {1: {3, 4}, 2: {3, 4}, 3: {1, 2, 4}, 4: {1, 2, 3}},
		"b finds only its own voter":       {1: {3, 4}, 2: {4}, 3: {1}, 4: {2, 3}},
	} {
		t.Run(name, func(t *testing.T) {
			simulateDeployment(t, func(t *testing.T, d *deployment) {
				d.setAnswer(func(asker int) []int { return pairs[asker] })
				nodes := startAll(t, d.options(t, "a", "b", "c", "d"))
				expectWaiting(t, "found 2 of the 3", nodes...)
				d.setAnswer(func(asker int) []int { return lasting[asker] })
				awaitOneCluster(t, nodes...)
			})
		})
	}
}

// startAndIsolateWinner starts the nodes, and isolates the first one as soon as it has stored a cluster ID.
// It returns after the votes for that node have expired.
func (d *deployment) startAndIsolateWinner(t *testing.T, options []config.Options) []*Node {
	var nodes []*Node
	var starts sync.WaitGroup
	defer starts.Wait()
	for _, o := range options {
		node := create(t, o)
		nodes = append(nodes, node)
		starts.Go(func() {
			if err := node.Start(); err != nil {
				t.Error(err)
			}
		})
	}
	for deadline := time.Now().Add(waitTimeout); nodes[0].ClusterID() == ""; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the first node has not bootstrapped")
		}
	}
	d.network.Isolate("10.0.0.1")
	time.Sleep(2 * membership.FormationTimeout)
	return nodes
}

// expectIdle checks that the node is not ready for the given reason, and that its cluster has no primary.
func expectIdle(t *testing.T, reason string, node *Node) {
	t.Helper()
	if got := describeFailures(node.Readiness.Ready()); !strings.Contains(got, reason) {
		t.Errorf("%s has readiness %q, want %q", node.ID(), got, reason)
	}
	for _, p := range node.Topology().Partitions {
		if p.Primary != "" {
			t.Fatalf("%s is the primary of %s", p.Primary, p.ID)
		}
	}
}

func TestBootstrapExpect_LoneWinnerServesNothing(t *testing.T) {
	simulateDeployment(t, func(t *testing.T, d *deployment) {
		d.publish(1, 2, 3)
		options := d.options(t, "a", "b", "c")
		nodes := d.startAndIsolateWinner(t, options)
		expectIdle(t, "1 of the 3", nodes[0])

		_ = nodes[0].Stop()
		nodes[0] = start(t, options[0])
		time.Sleep(membership.FormationTimeout)
		expectIdle(t, "1 of the 3", nodes[0])

		d.network.Heal()
		awaitOneCluster(t, nodes...)
	})
}

func TestBootstrapExpect_ReplacedWinnerStops(t *testing.T) {
	simulateDeployment(t, func(t *testing.T, d *deployment) {
		d.publish(1, 2, 3, 4)
		options := d.options(t, "a", "b", "c", "d", "e")
		nodes := d.startAndIsolateWinner(t, options[:4])
		awaitOneCluster(t, nodes[1:]...)

		// Node e reaches only the winner.
		d.network.Heal()
		for _, ip := range []string{"10.0.0.2", "10.0.0.3", "10.0.0.4"} {
			d.network.Isolate(ip)
		}
		follower := start(t, options[4])
		time.Sleep(membership.FormationTimeout)
		expectIdle(t, "2 of the 3", nodes[0])
		expectIdle(t, "2 of the 3", follower)

		d.network.Heal()
		time.Sleep(membership.FormationTimeout)
		for node, fix := range map[*Node]string{nodes[0]: "wipe DataDir", follower: "restart this node"} {
			if err := node.Err(); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), fix) {
				t.Fatalf("%s: Err = %v, want ErrRefused with %q", node.ID(), err, fix)
			}
		}
		options[0].DataDir = t.TempDir()
		awaitOneCluster(t, nodes[1], nodes[2], nodes[3], start(t, options[0]), start(t, options[4]))
	})
}

// TestBootstrapExpect_DoesNotAffectASmallerCluster restarts the only member of a cluster, as after a scale-down.
func TestBootstrapExpect_DoesNotAffectASmallerCluster(t *testing.T) {
	simulateDeployment(t, func(t *testing.T, d *deployment) {
		o := d.options(t, "a")[0]
		o.BootstrapExpect = 1
		node := start(t, o)
		awaitReady(t, node)
		_ = node.Stop()
		o.BootstrapExpect = 3
		node = start(t, o)
		awaitReady(t, node)

		d.publish(2, 3, 4)
		awaitOneCluster(t, startAll(t, d.options(t, "b", "c", "d"))...)
		time.Sleep(5 * time.Second) // The other cluster must not stop a node that may hold data.
		awaitReady(t, node)
	})
}
