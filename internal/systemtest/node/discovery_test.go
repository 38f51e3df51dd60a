package node_test

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/node/membership"
)

// deployment places identical nodes behind one DNS name. In DNS answers, host n is 10.0.0.n,
// which runs the node with the number n-1.
type deployment struct {
	*cluster
	planned int // the number of nodes that plan has configured

	mu     sync.Mutex
	answer func(asker int) []int // returns the hosts in one DNS answer; guarded by mu
}

func runDeployment(t *testing.T, test func(*testing.T, *deployment)) {
	runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
		d := &deployment{cluster: c}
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

// plan configures new nodes with BootstrapExpect 3, and returns their numbers.
func (d *deployment) plan(ids ...string) (numbers []int) {
	for _, id := range ids {
		i := d.planned
		d.planned++
		d.set(i, withID(id), withJoinAddr("nodes:8080"), withBootstrapExpect(3), func(o *clusterkit.Options) {
			o.Network = deploymentHost{o.Network, d, i + 1}
		})
		numbers = append(numbers, i)
	}
	return numbers
}

func withBootstrapExpect(count int) change {
	return func(o *clusterkit.Options) { o.BootstrapExpect = count }
}

// kill ends a node without a message to its peers.
func (d *deployment) kill(node *Node) {
	d.network.Isolate(d.ip(node))
	d.Kill(d.number(node))
}

type deploymentHost struct {
	clusterkit.Network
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
		if got := failedChecks(node); node.ClusterID() != "" || !strings.Contains(got, reason) {
			t.Fatalf("%s has cluster %q and readiness %q, want it to wait with %q",
				node.ID(), node.ClusterID(), got, reason)
		}
	}
}

func TestBootstrapExpect_FormsGrowsAndRestarts(t *testing.T) {
	runDeployment(t, func(t *testing.T, d *deployment) {
		d.plan("node-1", "x7", "q2", "a0")
		first, log := d.startRecorded(0)
		nodes := []*Node{first, d.start(1)}
		expectWaiting(t, "found 1 of the 3", nodes...)

		d.publish(1, 2, 3, 99) // The last record is stale.
		log.expect(t, 1, "found 2 of the 3")
		nodes = append(nodes, d.start(2))
		id := awaitOneCluster(t, nodes...)
		log.expect(t, 1, "found the expected nodes")

		nodes = append(nodes, d.start(3))
		awaitOneCluster(t, nodes...)

		// All nodes restart, and the bootstrap node has lost its DataDir.
		for _, node := range nodes {
			_ = node.Stop()
		}
		d.wipe(0)
		if got := awaitOneCluster(t, d.startAll(0, 1, 2, 3)...); got != id {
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
			runDeployment(t, func(t *testing.T, d *deployment) {
				d.setAnswer(answer)
				awaitOneCluster(t, d.startAll(d.plan("a", "b", "c", "d", "e")...)...)
			})
		})
	}
}

func TestBootstrapExpect_ReplacesNodeThatDies(t *testing.T) {
	for victim, name := range []string{"candidate", "voter"} {
		t.Run(name, func(t *testing.T) {
			runDeployment(t, func(t *testing.T, d *deployment) {
				d.publish(1, 2, 3, 4)
				nodes := d.startAll(d.plan("a", "b")...)
				if nodes[1].Ballot().Vote != nodes[0].Ballot().Vote {
					t.Fatal("b has not voted for a")
				}
				d.kill(nodes[victim])
				awaitOneCluster(t, append(d.startAll(d.plan("c", "d")...), nodes[1-victim])...)
			})
		})
	}
}

func TestBootstrapExpect_WaitsForLeaderlessCluster(t *testing.T) {
	runDeployment(t, func(t *testing.T, d *deployment) {
		d.publish(1, 2, 3)
		d.plan("x", "y", "z")
		old := d.startAll(0, 1, 2)
		id := awaitOneCluster(t, old...)
		time.Sleep(5 * time.Second) // All three become voters.
		for _, node := range old {
			d.kill(node)
		}
		d.network.Heal()
		d.start(1)

		d.publish(2, 4, 5, 6)
		fresh := d.startAll(d.plan("a", "b", "c")...)
		d.publish(4, 5, 6) // The new nodes must remember the member.
		time.Sleep(2 * membership.FormationTimeout)
		expectWaiting(t, "no leader", fresh...)

		d.start(0)
		d.start(2)
		if got := awaitOneCluster(t, fresh...); got != id {
			t.Errorf("the new nodes belong to cluster %s, want %s", got, id)
		}
	})
}

func TestBootstrapExpect_ExplainsWhyANodeDoesNotCount(t *testing.T) {
	otherName := &clusterkit.Config{ClusterName: "other"}
	for reason, difference := range map[string]change{
		"use the same value":   func(o *clusterkit.Options) { o.BootstrapExpect = 2 },
		"does not have both":   func(o *clusterkit.Options) { o.BootstrapExpect = 0 },
		"duplicate NodeID":     func(o *clusterkit.Options) { o.NodeID = "b" },
		"its ClusterName is":   func(o *clusterkit.Options) { o.Config = otherName },
		"belongs to a cluster": func(o *clusterkit.Options) { o.Config, o.BootstrapExpect = otherName, 1 },
	} {
		t.Run(reason, func(t *testing.T) {
			runDeployment(t, func(t *testing.T, d *deployment) {
				d.publish(1, 2, 3)
				for _, i := range d.plan("a", "b", "c") {
					d.set(i, func(o *clusterkit.Options) { o.Config = &clusterkit.Config{ClusterName: "ours"} })
				}
				d.start(2, difference)
				expectWaiting(t, reason, d.startAll(0, 1)...)
			})
		})
	}
}

func TestBootstrapExpect_CountsOnlyAuthenticatedNodes(t *testing.T) {
	runDeployment(t, func(t *testing.T, d *deployment) {
		d.publish(1, 2, 3, 4)
		d.plan("a", "b", "c", "d")
		trusted := newPKI(t)
		for i, ca := range []*pki{newPKI(t), trusted, trusted, trusted} {
			d.set(i, ca.secure)
		}
		nodes := d.startAll(0, 1, 2)
		expectWaiting(t, "found 2 of the 3", nodes[1:]...)
		awaitOneCluster(t, nodes[1], nodes[2], d.start(3))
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
			runDeployment(t, func(t *testing.T, d *deployment) {
				d.setAnswer(func(asker int) []int { return pairs[asker] })
				nodes := d.startAll(d.plan("a", "b", "c", "d")...)
				expectWaiting(t, "found 2 of the 3", nodes...)
				d.setAnswer(func(asker int) []int { return lasting[asker] })
				awaitOneCluster(t, nodes...)
			})
		})
	}
}

// startAndIsolateWinner starts the nodes, and isolates the first one as soon as it has stored a cluster ID.
// It returns after the votes for that node have expired.
func (d *deployment) startAndIsolateWinner(t *testing.T, numbers ...int) []*Node {
	var starts sync.WaitGroup
	defer starts.Wait()
	starts.Go(func() {
		if err := d.Start(numbers...); err != nil {
			t.Error(err)
		}
	})
	hasWon := func() bool { return d.Len() > 0 && d.App(0).ClusterID() != "" }
	for deadline := time.Now().Add(waitTimeout); !hasWon(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the first node has not bootstrapped")
		}
	}
	d.network.Isolate("10.0.0.1")
	time.Sleep(2 * membership.FormationTimeout)
	return d.nodes(numbers...)
}

// expectIdle checks that the node is not ready for the given reason, and that its cluster has no primary.
func expectIdle(t *testing.T, reason string, node *Node) {
	t.Helper()
	if got := failedChecks(node); !strings.Contains(got, reason) {
		t.Errorf("%s has readiness %q, want %q", node.ID(), got, reason)
	}
	for _, p := range node.Topology().Partitions {
		if p.Primary != "" {
			t.Fatalf("%s is the primary of %s", p.Primary, p.ID)
		}
	}
}

func TestBootstrapExpect_LoneWinnerServesNothing(t *testing.T) {
	runDeployment(t, func(t *testing.T, d *deployment) {
		d.publish(1, 2, 3)
		d.plan("a", "b", "c")
		nodes := d.startAndIsolateWinner(t, 0, 1, 2)
		expectIdle(t, "1 of the 3", nodes[0])

		_ = nodes[0].Stop()
		nodes[0] = d.start(0)
		time.Sleep(membership.FormationTimeout)
		expectIdle(t, "1 of the 3", nodes[0])

		d.network.Heal()
		awaitOneCluster(t, nodes...)
	})
}

func TestBootstrapExpect_ReplacedWinnerStops(t *testing.T) {
	runDeployment(t, func(t *testing.T, d *deployment) {
		d.publish(1, 2, 3, 4)
		d.plan("a", "b", "c", "d", "e")
		nodes := d.startAndIsolateWinner(t, 0, 1, 2, 3)
		awaitOneCluster(t, nodes[1:]...)

		// Node e reaches only the winner.
		d.network.Heal()
		for _, ip := range []string{"10.0.0.2", "10.0.0.3", "10.0.0.4"} {
			d.network.Isolate(ip)
		}
		follower := d.start(4)
		time.Sleep(membership.FormationTimeout)
		expectIdle(t, "2 of the 3", nodes[0])
		expectIdle(t, "2 of the 3", follower)

		d.network.Heal()
		time.Sleep(membership.FormationTimeout)
		for node, fix := range map[*Node]string{nodes[0]: "move aside DataDir", follower: "restart this node"} {
			if err := node.Err(); !errors.Is(err, clusterkit.ErrRefused) || !strings.Contains(err.Error(), fix) {
				t.Fatalf("%s: Err = %v, want ErrRefused with %q", node.ID(), err, fix)
			}
		}
		d.wipe(0)
		awaitOneCluster(t, nodes[1], nodes[2], nodes[3], d.start(0), d.start(4))
	})
}

// TestBootstrapExpect_DoesNotAffectASmallerCluster restarts the only member of a cluster, as after a scale-down.
func TestBootstrapExpect_DoesNotAffectASmallerCluster(t *testing.T) {
	runDeployment(t, func(t *testing.T, d *deployment) {
		d.plan("a")
		node := d.start(0, withBootstrapExpect(1))
		awaitReady(t, node)
		_ = node.Stop()
		node = d.start(0, withBootstrapExpect(3))
		awaitReady(t, node)

		d.publish(2, 3, 4)
		awaitOneCluster(t, d.startAll(d.plan("b", "c", "d")...)...)
		time.Sleep(5 * time.Second) // The other cluster must not stop a node that may hold data.
		awaitReady(t, node)
	})
}
