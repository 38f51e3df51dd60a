package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// eventTimeout limits one event, in virtual time.
	eventTimeout = 2 * time.Minute
	// replicas and maxVoters are the defaults of a cluster.
	replicas  = 3
	maxVoters = 5
)

// run measures one cluster size.
type run struct {
	nodes, partitions, kills int
	idle                     time.Duration
	report                   *report.Report
	profiler                 *profiler

	cluster *clustertest.Cluster[struct{}]
	sent    []atomic.Int64 // by node: the bytes since the start of the event
	// running lists the nodes that have started and are not being killed. Other nodes join through the first one.
	running []int
}

func nodeID(i int) string { return fmt.Sprintf("node-%d", i) }

// measureEvents forms a cluster of all nodes but one, leaves it idle, adds the last node, and then kills some.
func (r *run) measureEvents(t *testing.T) error {
	ctx := t.Context()
	r.sent = make([]atomic.Int64, r.nodes)
	r.cluster = clustertest.NewCluster(t, 0, declareHook, r.configure)
	all := make([]int, r.nodes)
	for i := range all {
		all[i] = i
	}
	last := r.nodes - 1
	if err := r.add(ctx, 0); err != nil {
		return err
	}
	if err := r.measure(ctx, "formation", func() error { return r.add(ctx, all[1:last]...) }); err != nil {
		return err
	}
	if err := r.awaitVoters(ctx); err != nil {
		return err
	}
	if r.idle > 0 {
		if err := r.measure(ctx, "idle", func() error { return cluster.Sleep(ctx, r.idle) }); err != nil {
			return err
		}
	}
	if err := r.measure(ctx, "join", func() error { return r.add(ctx, last) }); err != nil {
		return err
	}
	for i := range r.kills {
		if err := r.measureFailover(ctx, i%2 == 0); err != nil {
			return err
		}
	}
	return nil
}

// declareHook makes each move wait for an acknowledgement, as in a program that copies data.
func declareHook(node *clusterkit.ClusterKit) struct{} {
	node.OnPartitionChange(func(string, *clusterkit.Node, *clusterkit.Node) {})
	return struct{}{}
}

func (r *run) configure(i int, options *clusterkit.Options) {
	options.Config.PartitionCount = r.partitions
	options.MinCopyTime = -1
	options.Network = countingNetwork{options.Network, &r.sent[i]}
	if len(r.running) > 0 {
		options.JoinAddr = r.observer().Snapshot().Node(nodeID(r.running[0])).IP
	}
}

// observer returns the node that has run for the longest time.
func (r *run) observer() *clusterkit.ClusterKit { return r.cluster.Node(r.running[0]) }

// measure reports the costs of an event. The leader is the node that leads at its end.
func (r *run) measure(ctx context.Context, event string, happen func() error) error {
	for i := range r.sent {
		r.sent[i].Store(0)
	}
	start := time.Now()
	used, err := r.profiler.measure(event, happen)
	if err != nil {
		return fmt.Errorf("%s: %w", event, err)
	}
	leader, err := r.leader(ctx)
	if err != nil {
		return fmt.Errorf("%s: %w", event, err)
	}
	var othersUsed time.Duration
	var othersSent int64
	for _, i := range r.running {
		if i != leader {
			othersUsed += used[nodeID(i)]
			othersSent += r.sent[i].Load()
		}
	}
	others := float64(len(r.running) - 1)
	add := func(name, unit string, sample float64) {
		r.report.Add(fmt.Sprintf("%d nodes", r.nodes), report.Metric{Name: event + ": " + name, Unit: unit}, sample)
	}
	add("virtual time", "ms", time.Since(start).Seconds()*1e3)
	add("CPU of the leader", "ms", used[nodeID(leader)].Seconds()*1e3)
	add("CPU of another node", "ms", othersUsed.Seconds()*1e3/others)
	add("sent by the leader", "MB", float64(r.sent[leader].Load())/1e6)
	add("sent by another node", "MB", float64(othersSent)/1e6/others)
	return nil
}

// add starts nodes at the same time, and waits until all nodes have their share.
func (r *run) add(ctx context.Context, nodes ...int) error {
	errs := make([]error, len(nodes))
	var starts sync.WaitGroup
	for n, i := range nodes {
		chargeTo(ctx, nodeID(i), func() {
			starts.Go(func() { errs[n] = r.cluster.Start(i) })
		})
	}
	starts.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	r.running = append(r.running, nodes...)
	return r.await(ctx, "a balanced cluster", r.isBalanced)
}

// measureFailover kills the leader or another primary, until all others know of that. It then restarts the node.
func (r *run) measureFailover(ctx context.Context, ofLeader bool) error {
	if err := r.awaitVoters(ctx); err != nil {
		return err
	}
	leader, err := r.leader(ctx)
	if err != nil {
		return err
	}
	event, victim := "failover of the leader", leader
	if !ofLeader {
		event, victim = "failover of a follower", r.busiestExcept(leader)
	}
	r.running = slices.DeleteFunc(r.running, func(i int) bool { return i == victim })
	var killed sync.WaitGroup // Kill also waits for the goroutines of the node, which is no part of the failover.
	err = r.measure(ctx, event, func() error {
		killed.Go(func() { r.cluster.Kill(victim) })
		return r.await(ctx, "the failover", func(t *clusterkit.Topology) bool { return !t.Active(nodeID(victim)) })
	})
	killed.Wait()
	if err != nil {
		return err
	}
	return r.add(ctx, victim)
}

// busiestExcept returns the other node with the most primaries. In a large cluster, most nodes have none.
func (r *run) busiestExcept(excluded int) int {
	loads := r.observer().Snapshot().Loads()
	others := slices.DeleteFunc(slices.Clone(r.running), func(i int) bool { return i == excluded })
	return slices.MaxFunc(others, func(a, b int) int { return loads[nodeID(a)].Primaries - loads[nodeID(b)].Primaries })
}

// await waits for a topology that satisfies the condition, and then until it has reached all running nodes.
func (r *run) await(ctx context.Context, what string, condition func(*clusterkit.Topology) bool) error {
	ctx, cancel := context.WithTimeout(ctx, eventTimeout)
	defer cancel()
	t := r.observer().Snapshot()
	for ; !condition(t); t = r.observer().Snapshot() {
		if err := r.observer().WaitVersion(ctx, t.Version+1); err != nil {
			return fmt.Errorf("wait for %s: %w", what, err)
		}
	}
	for _, i := range r.running {
		if err := r.cluster.Node(i).WaitVersion(ctx, t.Version); err != nil {
			return fmt.Errorf("wait for %s on %s: %w", what, nodeID(i), err)
		}
	}
	return nil
}

// isBalanced reports whether all running nodes are active, all replicas are in sync, and the nodes' shares of replicas
// and of primaries differ by at most one.
func (r *run) isBalanced(t *clusterkit.Topology) bool {
	isUnsettled := func(p *topology.Partition) bool {
		return p.Move != nil || p.InSync() != min(replicas, len(r.running))
	}
	if slices.ContainsFunc(t.Partitions, isUnsettled) {
		return false
	}
	loads := t.Loads()
	var held, led []int
	for _, i := range r.running {
		id := nodeID(i)
		if !t.Active(id) {
			return false
		}
		held, led = append(held, loads[id].Replicas), append(led, loads[id].Primaries)
	}
	return slices.Max(held)-slices.Min(held) <= 1 && slices.Max(led)-slices.Min(led) <= 1
}

// consensus is a part of the response to GET /consensus/stats.
type consensus struct {
	LeaderID string   `json:"leader_id"`
	Voters   []string `json:"voters"`
}

func (r *run) consensus(ctx context.Context) (c consensus, err error) {
	request := httptest.NewRequestWithContext(ctx, http.MethodGet, "http://localhost/consensus/stats", nil)
	response := httptest.NewRecorder()
	r.observer().Handler().ServeHTTP(response, request)
	err = json.NewDecoder(response.Body).Decode(&c)
	return c, err
}

func (r *run) leader(ctx context.Context) (int, error) {
	c, err := r.consensus(ctx)
	if err != nil {
		return 0, err
	}
	for _, i := range r.running {
		if nodeID(i) == c.LeaderID {
			return i, nil
		}
	}
	return 0, fmt.Errorf("the leader %q is not a running node", c.LeaderID)
}

// awaitVoters waits until the cluster has all its voters. A node votes only after it has been stable for a while.
func (r *run) awaitVoters(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, eventTimeout)
	defer cancel()
	largestOdd := (len(r.running) - 1) | 1
	return cluster.Poll(ctx, "the voters", func() error {
		c, err := r.consensus(ctx)
		if err == nil && len(c.Voters) < min(largestOdd, maxVoters) {
			return fmt.Errorf("the voters are %v", c.Voters)
		}
		return err
	})
}
