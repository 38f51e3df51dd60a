package node_test

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/lease"
)

// failoverCluster is a cluster in virtual time whose nodes a test fails.
type failoverCluster struct {
	*cluster
	nodes []*Node // the nodes that have not failed
}

const (
	// linkDelay is the one-way delay of the network of a failoverCluster.
	linkDelay = time.Millisecond
	// timingTolerance covers the round trips in which the leader connects to a new primary and receives its response.
	timingTolerance = 8 * linkDelay
)

// newFailoverCluster starts nodes, and calls prepare for each of them first. prepare may be nil.
func newFailoverCluster(base *cluster, size, replicas int, prepare func(*Node)) *failoverCluster {
	c := &failoverCluster{cluster: base}
	c.network.SetDelay(linkDelay, 0)
	c.configure = func(o *clusterkit.Options) { o.Config.ReplicationFactor = replicas }
	c.setUp = prepare
	for range size {
		c.nodes = append(c.nodes, c.add())
	}
	c.await("a balanced cluster of voters", func() bool {
		topo := c.nodes[0].Topology()
		return len(c.nodes[0].Consensus().Voters) == size && healthy(topo, replicas) && primariesBalanced(topo)
	})
	time.Sleep(5 * time.Second) // A leader that replaces another one waits longer after a change of the voters.
	return c
}

// await polls a condition every millisecond of virtual time.
func (c *failoverCluster) await(what string, condition func() bool) {
	c.t.Helper()
	for deadline := time.Now().Add(waitTimeout); !condition(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			c.t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// pauseBalancing prevents handovers after a failover. Balancing can revoke a new primary that has served for only a
// millisecond. awaitServed sees that millisecond, but a request that crosses the network waits for the handover.
func (c *failoverCluster) pauseBalancing() {
	c.t.Helper()
	pause := fsm.PauseMoves{Pause: topology.Pause{Reason: topology.PauseOperator}}
	if err := c.pick(true).Operator.Operate(c.t.Context(), pause); err != nil {
		c.t.Fatal(err)
	}
	c.await("the pause", func() bool {
		return !slices.ContainsFunc(c.nodes, func(n *Node) bool { return n.Topology().Pause == nil })
	})
}

// pick returns the Raft leader or a follower.
func (c *failoverCluster) pick(leader bool) *Node {
	return c.nodes[slices.IndexFunc(c.nodes, func(n *Node) bool { return isLeader(n) == leader })]
}

func (c *failoverCluster) forget(n *Node) {
	c.nodes = slices.DeleteFunc(c.nodes, func(other *Node) bool { return other == n })
}

func (c *failoverCluster) kill(n *Node) {
	c.forget(n)
	// Cluster.Kill would wait for the goroutines of the node, and the tests measure that time.
	c.network.Host(c.ip(n)).Crash()
	n.Host().Abort(clusterkit.ErrStopped)
	c.t.Cleanup(func() { c.Kill(c.number(n)) })
}

// disconnect makes a node silent. The other nodes cannot tell that from a hang or a lost host.
func (c *failoverCluster) disconnect(n *Node) {
	c.forget(n)
	c.network.Isolate(c.ip(n))
}

func (c *failoverCluster) restart(n *Node) *Node {
	restarted := c.cluster.restart(n)
	c.nodes = append(c.nodes, restarted)
	return restarted
}

// awaitServed waits like a client, until some node serves each partition. It returns the time since failedAt.
func (c *failoverCluster) awaitServed(failedAt time.Time) time.Duration {
	c.t.Helper()
	for i := range c.nodes[0].Topology().Partitions {
		c.await("a primary of each partition", func() bool {
			return slices.ContainsFunc(c.nodes, func(n *Node) bool {
				partitions := n.Topology().Partitions
				return len(partitions) > 0 && n.Ownership.IsPrimary(partitions[i])
			})
		})
	}
	return time.Since(failedAt)
}

// list returns the response of GET /failovers.
func (c *failoverCluster) list(n *Node) []httpjson.Failover {
	c.t.Helper()
	response := httptest.NewRecorder()
	n.Handler().ServeHTTP(response, httptest.NewRequest(http.MethodGet, "http://localhost/failovers", nil))
	var body struct{ Failovers []httpjson.Failover }
	if err := json.Unmarshal(response.Body.Bytes(), &body); err != nil || response.Code != http.StatusOK {
		c.t.Fatalf("GET /failovers: %d %s", response.Code, response.Body)
	}
	return body.Failovers
}

// awaitFailover returns what a witness reports about a victim, once the report satisfies a condition.
func (c *failoverCluster) awaitFailover(witness, victim *Node, ok func(httpjson.Failover) bool) (f httpjson.Failover) {
	c.t.Helper()
	c.await(witness.ID()+" to report the failover of "+victim.ID(), func() bool {
		return slices.ContainsFunc(c.list(witness), func(candidate httpjson.Failover) bool {
			f = candidate
			return f.Node == victim.ID() && ok(f)
		})
	})
	return f
}

func isServed(f httpjson.Failover) bool { return f.ServedSeconds != nil }

func toDuration(seconds *float64) time.Duration {
	return time.Duration(*seconds * float64(time.Second))
}

// checkServed compares a reported duration with the one that a client has seen.
func checkServed(t *testing.T, f httpjson.Failover, seen time.Duration) {
	t.Helper()
	highest := seen + timingTolerance
	if f.Bound == "upper" {
		highest += lease.DefaultDuration / 2 // the time between two lease messages
	}
	// The leader learns of a crash after two messages: the end of a crash link, and the report of the node that held
	// that link. The client polls every millisecond.
	lowest := seen - 2*linkDelay - time.Millisecond
	if served := toDuration(f.ServedSeconds); served < lowest || served > highest {
		t.Errorf("got %q, but the client saw %v", f.Text, seen)
	}
	if *f.DetectedSeconds > *f.CommittedSeconds || *f.CommittedSeconds > *f.ServedSeconds {
		t.Errorf("the stages end after %v, %v and %v s", *f.DetectedSeconds, *f.CommittedSeconds, *f.ServedSeconds)
	}
}

func TestFailovers_MatchWhatAClientSees(t *testing.T) {
	t.Parallel()
	kill, disconnect := (*failoverCluster).kill, (*failoverCluster).disconnect
	for name, test := range map[string]struct {
		leader       bool
		fault        func(*failoverCluster, *Node)
		cause, bound string
		detected     time.Duration
	}{
		"killed follower": {false, kill, "crash", "lower", 0},
		"killed leader":   {true, kill, "crash", "lower", 0},
		"silent follower": {false, disconnect, "silence", "upper", 504 * time.Millisecond}, // the lease's expiry bound
		"silent leader":   {true, disconnect, "silence", "upper", 300 * time.Millisecond},  // the timeout of pings
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			run(t, func(t *testing.T, base *cluster) {
				c := newFailoverCluster(base, 5, 3, nil)
				c.pauseBalancing()
				victim := c.pick(test.leader)
				before := victim.Topology()
				failedAt := time.Now()
				test.fault(c, victim)
				seen := c.awaitServed(failedAt)

				leader := c.pick(true)
				var want []httpjson.FailoverPartition
				for i, p := range before.Partitions {
					if p.Primary == victim.ID() {
						want = append(want, httpjson.FailoverPartition{
							ID: p.ID, OldPrimary: victim.ID(), NewPrimary: leader.Topology().Partitions[i].Primary,
						})
					}
				}
				for _, witness := range c.nodes {
					f := c.awaitFailover(witness, victim, isServed)
					checkServed(t, f, seen)
					if f.Cause != test.cause || f.Bound != test.bound || f.MeasuredBy != leader.ID() ||
						!slices.Equal(f.Partitions, want) {
						t.Errorf("%s reports %+v, want the partitions %v", witness.ID(), f, want)
					}
					if detected := toDuration(f.DetectedSeconds); (detected - test.detected).Abs() > timingTolerance {
						t.Errorf("%s reports a detection after %v, want %v", witness.ID(), detected, test.detected)
					}
				}
			})
		})
	}
}

func TestFailovers_IncludeTheTakeoverOfTables(t *testing.T) {
	t.Parallel()
	run(t, func(t *testing.T, base *cluster) {
		const takeover = 70 * time.Millisecond
		delay := func(int) time.Duration { return takeover }
		c := newFailoverCluster(base, 3, 3, func(n *Node) { attachTables(t, n, &fakeTables{takeover: delay}) })
		victim := c.pick(false)
		c.kill(victim)
		f := c.awaitFailover(c.pick(false), victim, isServed)
		if stage := toDuration(f.ServedSeconds) - toDuration(f.CommittedSeconds); stage < takeover {
			t.Errorf("the partitions were served %v after the commit, but the tables needed %v", stage, takeover)
		}
	})
}

// A new primary hands a partition over before it has confirmed that it serves.
func TestFailovers_IncludeAnEarlyHandover(t *testing.T) {
	t.Parallel()
	run(t, func(t *testing.T, base *cluster) {
		const takeover = 200 * time.Millisecond
		var index int // the only partition whose tables need time
		delay := func(partition int) time.Duration {
			if partition == index {
				return takeover
			}
			return 0
		}
		c := newFailoverCluster(base, 3, 3, func(n *Node) { attachTables(t, n, &fakeTables{takeover: delay}) })
		c.pauseBalancing()
		victim, leader := c.pick(false), c.pick(true)
		isOnVictim := func(p *topology.Partition) bool { return p.Primary == victim.ID() }
		index = slices.IndexFunc(leader.Topology().Partitions, isOnVictim)
		failedAt := time.Now()
		c.kill(victim)
		time.Sleep(takeover / 2)

		p := leader.Topology().Partitions[index]
		target := c.nodes[slices.IndexFunc(c.nodes, func(n *Node) bool { return n.ID() != p.Primary })]
		if err := leader.Operator.MovePartition(t.Context(), p.ID, "", target.ID()); err != nil {
			t.Fatal(err)
		}
		c.await("the handover", func() bool { return target.Ownership.IsPrimary(target.Topology().Partitions[index]) })
		seen := time.Since(failedAt) + takeover
		checkServed(t, c.awaitFailover(leader, victim, isServed), seen)
	})
}

func TestFailovers_EndWithFullReplication(t *testing.T) {
	t.Parallel()
	run(t, func(t *testing.T, base *cluster) {
		c := newFailoverCluster(base, 3, 3, nil)
		victim, witnesses := c.pick(false), slices.Clone(c.nodes)
		failedAt := time.Now()
		c.kill(victim)
		time.Sleep(3 * time.Second)
		restarted := c.restart(victim)
		c.await("full replication", func() bool {
			lacksReplica := func(p *topology.Partition) bool { return p.InSync() < 3 }
			return !slices.ContainsFunc(c.nodes[0].Topology().Partitions, lacksReplica)
		})
		seen := time.Since(failedAt)
		for _, witness := range slices.DeleteFunc(witnesses, func(n *Node) bool { return n == victim }) {
			f := c.awaitFailover(witness, victim, func(f httpjson.Failover) bool { return f.ReplicatedSeconds != nil })
			if (toDuration(f.ReplicatedSeconds) - seen).Abs() > timingTolerance {
				t.Errorf("got %q, want full replication after %v", f.Text, seen)
			}
		}

		// A graceful stop is no failover, and the restarted node has the one in its log only once.
		c.await("balance", func() bool {
			return healthy(restarted.Topology(), 3) && primariesBalanced(restarted.Topology())
		})
		if err := c.nodes[0].Stop(); err != nil {
			t.Fatal(err)
		}
		c.await("the stop", func() bool { return !restarted.Topology().Active(c.nodes[0].ID()) })
		if got := c.list(restarted); len(got) != 1 || got[0].Node != victim.ID() {
			t.Errorf("the restarted node reports %+v", got)
		}
	})
}

func TestFailovers_WaitForOfflinePartitions(t *testing.T) {
	t.Parallel()
	run(t, func(t *testing.T, base *cluster) {
		c := newFailoverCluster(base, 3, 1, nil)
		victim := c.pick(false)
		failedAt := time.Now()
		c.kill(victim)
		witnesses := slices.Clone(c.nodes)
		time.Sleep(8 * time.Second)
		for _, witness := range witnesses {
			if f := c.list(witness)[0]; f.OfflineCount != f.PartitionCount || f.CommittedSeconds == nil || isServed(f) {
				t.Errorf("%s reports %+v, want a commit and only offline partitions", witness.ID(), f)
			}
		}
		c.restart(victim)
		seen := c.awaitServed(failedAt)
		for _, witness := range witnesses {
			checkServed(t, c.awaitFailover(witness, victim, isServed), seen)
		}
	})
}

// Some partitions go to a node that is already silent, so they need a second failover.
func TestFailovers_WaitForASecondSuccessor(t *testing.T) {
	t.Parallel()
	run(t, func(t *testing.T, base *cluster) {
		c := newFailoverCluster(base, 5, 5, nil)
		c.pauseBalancing()
		victim, leader := c.pick(false), c.pick(true)
		after, _ := applyFailure(leader.Topology(), victim)
		for i, p := range leader.Topology().Partitions {
			if successor := after.Partitions[i].Primary; p.Primary == victim.ID() && successor != leader.ID() {
				c.disconnect(c.nodes[slices.IndexFunc(c.nodes, func(n *Node) bool { return n.ID() == successor })])
				break
			}
		}
		failedAt := time.Now()
		c.kill(victim)
		seen := c.awaitServed(failedAt)
		if len(c.nodes) != 3 {
			t.Fatal("no successor was disconnected")
		}
		checkServed(t, c.awaitFailover(leader, victim, isServed), seen)
	})
}

// applyFailure returns the result of a crash of the node.
func applyFailure(t *topology.Topology, n *Node) (*topology.Topology, []fsm.Outcome) {
	record := t.Node(n.ID())
	crash := fsm.FailNode{
		Node: record.ID, UUID: record.UUID, Incarnation: record.Incarnation, Reason: topology.DownCrash,
	}
	return fsm.Apply(t, t.Version+1, fsm.Entry{Commands: []fsm.Command{crash}})
}

// The leader dies before any node has copied its durations.
func TestFailovers_SurviveTheMeasuringLeader(t *testing.T) {
	t.Parallel()
	run(t, func(t *testing.T, base *cluster) {
		c := newFailoverCluster(base, 5, 3, nil)
		victim, leader := c.pick(false), c.pick(true)
		c.kill(victim)
		c.awaitFailover(leader, victim, isServed)
		c.kill(leader)
		for _, witness := range c.nodes {
			f := c.awaitFailover(witness, victim, isServed)
			if f.MeasuredBy == leader.ID() {
				t.Errorf("%s has copied the durations too early for this test", witness.ID())
			}
			if f.Bound == "lower" || strings.Contains(f.Text, "at least") {
				t.Errorf("%s calls a late measurement a lower bound: %+v", witness.ID(), f)
			}
			c.awaitFailover(witness, leader, isServed)
		}
	})
}
