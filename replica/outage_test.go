package replica_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"math"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/topology"
)

// These tests compare what the nodes report about an outage with what a client has seen, in virtual time.

const (
	// probeInterval is the time that a write of the client may take, and also the pause after it.
	probeInterval = 100 * time.Millisecond
	// outageTolerance covers one write and one pause of the client, the 200 ms between two lease messages, and the
	// 100 ms after which a new leader takes over a measurement.
	outageTolerance = 2*probeInterval + 300*time.Millisecond
	// detectionTime is how long health may lag behind a fault. It exceeds the expiry bound of a lease.
	detectionTime = 700 * time.Millisecond
)

// outageCluster is a cluster with a table, in which an operator has paused healing.
type outageCluster struct {
	*clustertest.Cluster[*replica.Table[int]]
	t    *testing.T
	logs []*syncBuffer // by node
}

type syncBuffer struct {
	mu     sync.Mutex
	buffer bytes.Buffer
}

func (b *syncBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buffer.Write(p)
}

func (b *syncBuffer) contains(text string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Contains(b.buffer.String(), text)
}

func runOutage(t *testing.T, nodes int, test func(*testing.T, *outageCluster)) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := &outageCluster{t: t}
		for range nodes {
			c.logs = append(c.logs, &syncBuffer{})
		}
		c.Cluster = clustertest.NewCluster(t, nodes, func(node *clusterkit.ClusterKit) *replica.Table[int] {
			return replica.New[int](node, "probes", replica.Options{})
		}, func(i int, options *clusterkit.Options) {
			options.Logger = slog.New(slog.NewTextHandler(c.logs[i], nil))
		})
		time.Sleep(5 * time.Second) // A node that has just started does not measure a crash.
		c.WaitHealthy()
		if err := c.Node(0).Admin().PauseRebalancing(t.Context(), 0, "test"); err != nil {
			t.Fatal(err)
		}
		test(t, c)
	})
}

func (c *outageCluster) get(node int, path string) []byte {
	response := httptest.NewRecorder()
	c.Node(node).Handler().ServeHTTP(response, httptest.NewRequest(http.MethodGet, "http://localhost"+path, nil))
	return response.Body.Bytes()
}

func (c *outageCluster) decode(node int, path string, into any) {
	c.t.Helper()
	if err := json.Unmarshal(c.get(node, path), into); err != nil {
		c.t.Fatalf("GET %s: %v", path, err)
	}
}

// failovers returns the entries of a node, newest first.
func (c *outageCluster) failovers(node int) []httpjson.Failover {
	c.t.Helper()
	var list struct{ Failovers []httpjson.Failover }
	c.decode(node, "/failovers", &list)
	for _, f := range list.Failovers {
		c.t.Logf("node-%d: %s", node, f.Text)
	}
	return list.Failovers
}

// histogramSeconds returns the sum of the durations with a cause in the histogram of a node.
func (c *outageCluster) histogramSeconds(node int, cause string) float64 {
	c.t.Helper()
	name := fmt.Sprintf("clusterkit_failover_duration_seconds_sum{cause=%q} ", cause)
	_, rest, _ := strings.Cut(string(c.get(node, "/metrics")), name)
	text, _, _ := strings.Cut(rest, "\n")
	seconds, err := strconv.ParseFloat(text, 64)
	if err != nil {
		c.t.Fatalf("%s: %v", name, err)
	}
	return seconds
}

// leader returns the Raft leader that a node knows.
func (c *outageCluster) leader(node int) int {
	var leader struct {
		ID string `json:"leader_id"`
	}
	c.decode(node, "/consensus/leader", &leader)
	return nodeNumber(leader.ID)
}

func nodeNumber(id string) int {
	number, _ := strconv.Atoi(strings.TrimPrefix(id, "node-"))
	return number
}

// except returns the nodes other than the given ones.
func (c *outageCluster) except(nodes ...int) (others []int) {
	for i := range c.Len() {
		if !slices.Contains(nodes, i) {
			others = append(others, i)
		}
	}
	return others
}

// twoReplicas returns two nodes other than the leader that share a partition.
func (c *outageCluster) twoReplicas() (first, second int) {
	leader := c.leader(0)
	for _, p := range c.Node(leader).Snapshot().Partitions {
		for _, r := range p.Replicas {
			// The first one is the primary, because a node that leads no partition can fail without an entry.
			first, second = nodeNumber(p.Primary), nodeNumber(r.Node)
			if first != leader && second != leader && first != second {
				return first, second
			}
		}
	}
	c.t.Fatal("the leader is the primary of all partitions")
	return 0, 0
}

// prober is a client that keeps writing to every partition through one node.
type prober struct {
	t       *testing.T
	started time.Time

	mu      sync.Mutex
	outages map[string]time.Duration // by partition: the time from started until its last failed write ended
}

// probe starts a prober. The test injects its fault next. The prober checks that the node is not healthy during a write
// that fails, once the cluster has had time to notice the fault.
func (c *outageCluster) probe(node int) *prober {
	keys := make(map[string]string) // by partition
	for i := 0; len(keys) < len(c.Node(node).Snapshot().Partitions); i++ {
		p, err := c.Node(node).GetPartition(strconv.Itoa(i))
		if err != nil {
			c.t.Fatal(err)
		}
		keys[p.ID] = strconv.Itoa(i)
	}
	ctx, cancel := context.WithCancel(c.t.Context())
	var writers sync.WaitGroup
	p := &prober{t: c.t, started: time.Now(), outages: make(map[string]time.Duration)}
	c.t.Cleanup(func() {
		cancel()
		writers.Wait()
	})
	isHealthy := func() bool { return c.Node(node).Health().Status == clusterkit.Healthy }
	for partition, key := range keys {
		writers.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(probeInterval) {
				wasHealthy := isHealthy() && time.Since(p.started) > detectionTime
				attempt, cancel := context.WithTimeout(context.WithoutCancel(ctx), probeInterval)
				err := c.App(node).Set(attempt, key, 1)
				cancel()
				if err == nil {
					continue
				}
				if wasHealthy && isHealthy() {
					c.t.Errorf("after %v the cluster is healthy, but a write fails: %v", time.Since(p.started), err)
				}
				p.mu.Lock()
				p.outages[partition] = time.Since(p.started)
				p.mu.Unlock()
			}
		})
	}
	return p
}

// outage returns the longest outage so far among the partitions. No partitions select all of them.
func (p *prober) outage(partitions []httpjson.FailoverPartition) (longest time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, outage := range p.outages {
		isListed := func(listed httpjson.FailoverPartition) bool { return listed.ID == id }
		if len(partitions) == 0 || slices.ContainsFunc(partitions, isListed) {
			longest = max(longest, outage)
		}
	}
	return longest
}

// check compares a duration of an entry with the outage of its partitions so far.
func (p *prober) check(f httpjson.Failover, seconds *float64) {
	p.t.Helper()
	seen := p.outage(f.Partitions)
	if seconds == nil {
		p.t.Errorf("%q lacks the duration, but the client saw %v", f.Text, seen)
	} else if reported := time.Duration(*seconds * float64(time.Second)); (reported - seen).Abs() > outageTolerance {
		p.t.Errorf("%q has the duration %v, but the client saw %v", f.Text, reported, seen)
	}
}

// entry returns the newest entry about a failed node, or with the cause of a loss of quorum.
func entry(t *testing.T, failovers []httpjson.Failover, nodeOrCause string) httpjson.Failover {
	t.Helper()
	i := slices.IndexFunc(failovers, func(f httpjson.Failover) bool {
		return f.Node == nodeOrCause || f.Cause == nodeOrCause
	})
	if i < 0 {
		t.Fatalf("no entry about %s", nodeOrCause)
	}
	return failovers[i]
}

func TestOutage_LastsWhilePartitionsRefuseWrites(t *testing.T) {
	runOutage(t, 5, func(t *testing.T, c *outageCluster) {
		first, second := c.twoReplicas()
		survivors := c.except(first, second)
		client := c.probe(survivors[0])
		c.Kill(first, second)
		time.Sleep(6 * time.Second)
		for _, node := range survivors {
			f := c.failovers(node)[0]
			client.check(f, f.OngoingSeconds)
			if f.ServedSeconds != nil || f.RefusingCount == 0 || c.Node(node).Health().Status != clusterkit.Critical ||
				!c.logs[node].contains("partitions refuse writes") {
				t.Errorf("node-%d hides the outage: %+v, %+v", node, f, c.Node(node).Health())
			}
		}

		c.Restart(first)
		time.Sleep(2 * time.Second)
		for _, node := range survivors {
			f := c.failovers(node)[0]
			client.check(f, f.ServedSeconds)
			if c.histogramSeconds(node, "crash") < 6 || !c.logs[node].contains("all partitions accept writes again") {
				t.Errorf("the histogram or the log of node-%d omits the outage", node)
			}
		}
	})
}

// A second node falls silent after the failover of the first. Then the leader, which measures that outage, is cut off.
func TestOutage_OverlapsWithOtherFailures(t *testing.T) {
	runOutage(t, 7, func(t *testing.T, c *outageCluster) {
		leader := c.leader(0)
		first, second := c.twoReplicas()
		witness := c.except(first, second, leader)[0]
		c.Kill(first)
		time.Sleep(time.Second)
		client := c.probe(witness)
		c.Partition(second)
		time.Sleep(2 * time.Second)
		c.Partition(second, leader)
		time.Sleep(3 * time.Second)
		c.Partition(leader)
		c.Restart(first)
		time.Sleep(6 * time.Second)
		c.Heal()
		time.Sleep(5 * time.Second)

		failovers := c.failovers(witness)
		if f := entry(t, failovers, fmt.Sprint("node-", first)); *f.ServedSeconds > 0.1 {
			t.Errorf("got %q, but that failover ended before the second failure", f.Text)
		}
		f := entry(t, failovers, fmt.Sprint("node-", second))
		client.check(f, f.ServedSeconds)
		f = entry(t, c.failovers(leader), fmt.Sprint("node-", second))
		if next := c.leader(witness); next != first && next != second {
			client.check(f, f.ServedSeconds)
			return
		}
		// The new leader was absent too, so the old one has only its own late measurement, and must say so.
		if seen := client.outage(f.Partitions); f.Bound != "upper" || *f.ServedSeconds < seen.Seconds() {
			t.Errorf("got %q with the bound %q, want an upper bound of %v", f.Text, f.Bound, seen)
		}
	})
}

func TestOutage_IncludesALossOfQuorum(t *testing.T) {
	for _, nextLeader := range []string{"the survivor", "either node", "the restarted node"} {
		t.Run(nextLeader+" leads", func(t *testing.T) {
			runOutage(t, 3, func(t *testing.T, c *outageCluster) {
				survivor := c.leader(0)
				returning, lost := c.except(survivor)[0], c.except(survivor)[1]
				if nextLeader != "the survivor" {
					survivor, lost = lost, survivor
				}
				client := c.probe(survivor)
				if nextLeader == "the restarted node" { // The survivor misses a commit, so it cannot win the election.
					c.Cut(lost, survivor) // After a Heal, the commit could still arrive from the dead node's kernel.
					if err := c.Node(lost).Admin().PauseRebalancing(t.Context(), 0, "again"); err != nil {
						t.Fatal(err)
					}
				}
				c.Kill(returning, lost)
				time.Sleep(6 * time.Second)
				f := entry(t, c.failovers(survivor), "quorum_lost")
				client.check(f, f.OngoingSeconds)

				c.Restart(returning)
				time.Sleep(5 * time.Second)
				if nextLeader == "the restarted node" && c.leader(survivor) != returning {
					t.Fatalf("node-%d leads, want node-%d", c.leader(survivor), returning)
				}
				failovers := c.failovers(survivor)
				for _, subject := range []string{"quorum_lost", fmt.Sprint("node-", lost)} {
					f := entry(t, failovers, subject)
					client.check(f, f.ServedSeconds)
				}
				client.check(entry(t, failovers, "quorum_lost"), new(c.histogramSeconds(survivor, "quorum_lost")))

				// The restarted node does not know when the outage began. It must not claim that it was short.
				for _, f := range c.failovers(returning) {
					if f.Origin != "commit" {
						client.check(f, f.ServedSeconds)
					}
				}
			})
		})
	}
}

func TestOutage_OfOneNodeIsNoLossOfQuorum(t *testing.T) {
	runOutage(t, 3, func(t *testing.T, c *outageCluster) {
		isolated := c.leader(0)
		witness := c.except(isolated)[0]
		client := c.probe(witness)
		c.Partition(isolated)
		time.Sleep(4 * time.Second)
		c.Heal()
		for c.Node(isolated).Health().Has(topology.ProblemNoQuorum) && time.Since(client.started) < time.Minute {
			time.Sleep(10 * time.Millisecond)
		}
		withoutQuorum := time.Since(client.started)

		f := entry(t, c.failovers(isolated), "cut_off")
		if f.ServedSeconds == nil || math.Abs(*f.ServedSeconds-withoutQuorum.Seconds()) > outageTolerance.Seconds() {
			t.Errorf("got %q, but the node had no quorum for %v", f.Text, withoutQuorum)
		}
		failovers := c.failovers(witness)
		f = entry(t, failovers, fmt.Sprint("node-", isolated))
		client.check(f, f.ServedSeconds)
		if len(failovers) != 1 || c.histogramSeconds(isolated, "quorum_lost") != 0 {
			t.Error("the nodes report a loss of quorum")
		}
	})
}

// Two of three nodes are cut off from all others. One of them returns, so the topology looks healthy at first.
func TestOutage_ContinuesAfterTheQuorumReturns(t *testing.T) {
	runOutage(t, 3, func(t *testing.T, c *outageCluster) {
		survivor := c.leader(0)
		returning, lost := c.except(survivor)[0], c.except(survivor)[1]
		client := c.probe(survivor)
		c.Partition(returning)
		c.Kill(lost)
		time.Sleep(4 * time.Second)
		c.Heal()
		time.Sleep(6 * time.Second)
		for _, node := range []int{survivor, returning} {
			f := entry(t, c.failovers(node), "quorum_lost")
			client.check(f, f.ServedSeconds)
		}
	})
}

// All links fail for long enough that the tables close their connections. The leases return before those do.
func TestOutage_LastsUntilTheReplicasHaveReconnected(t *testing.T) {
	runOutage(t, 3, func(t *testing.T, c *outageCluster) {
		client := c.probe(0)
		for from := range c.Len() {
			for _, to := range c.except(from) {
				c.Cut(from, to)
			}
		}
		time.Sleep(4 * time.Second)
		c.Heal()
		time.Sleep(7 * time.Second)
		f := entry(t, c.failovers(0), "quorum_lost")
		client.check(f, f.ServedSeconds)
	})
}
