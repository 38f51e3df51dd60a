package clustertest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	internalnode "github.com/skshohagmiah/clusterkit/internal/node"
	"github.com/skshohagmiah/clusterkit/internal/status/health"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// waitTimeout is longer than the 90 s for which a node that has failed repeatedly may delay a move.
	waitTimeout = 2 * time.Minute
	// The pause between two checks of a condition grows from minPollInterval to maxPollInterval.
	minPollInterval = time.Millisecond
	maxPollInterval = 10 * time.Millisecond
	// maxAdvance leaves room for the longest TTL in a time.Duration, which ends after 292 years.
	maxAdvance = 150 * 365 * 24 * time.Hour
)

// await polls check until it returns nil. It fails the test after waitTimeout.
func (c *Cluster[A]) await(what string, check func(context.Context) error) {
	c.t.Helper()
	if err := poll(context.Background(), waitTimeout, check); err != nil {
		c.t.Fatalf("clustertest: timed out waiting for %s: %v%s", what, err, c.describeProblems())
	}
}

// describeProblems returns the lines of the problems that the running nodes report. They include the errors of hooks.
func (c *Cluster[A]) describeProblems() string {
	var lines []string
	for _, node := range c.reachable() {
		for _, problem := range health.Lines(node.Health().Problems) {
			lines = append(lines, "\n"+problem.String())
		}
	}
	slices.Sort(lines)
	return strings.Join(slices.Compact(lines), "")
}

// poll calls check until it returns nil. It returns the last error if the timeout passes or ctx is done first.
func poll(ctx context.Context, timeout time.Duration, check func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for failures := 1; ; failures++ {
		err := check(ctx)
		if err == nil || !wakeup.Sleep(ctx, wakeup.Backoff(failures, minPollInterval, maxPollInterval)) {
			return err
		}
	}
}

// reachable returns the running nodes on the larger side of the network partition, by ID.
func (c *Cluster[A]) reachable() map[string]*clusterkit.ClusterKit {
	nodes := make(map[string]*clusterkit.ClusterKit)
	for _, i := range c.Running() {
		if !c.isIsolated(i) {
			nodes[c.Node(i).GetMyNodeID()] = c.Node(i)
		}
	}
	return nodes
}

// WaitHealthy waits until the cluster has settled: the nodes are ready and have the same topology, every
// partition has a primary, the replicas are in sync, and no move remains. Nodes that are stopped or on the
// smaller side of a network partition must be marked as down instead, so WaitHealthy also waits for a failover.
// If a silent node has returned or was removed, it waits until that node's jobs and locks may pass on.
//
// It calls t.Fatal after two minutes, as when the cluster has no quorum.
func (c *Cluster[A]) WaitHealthy() {
	c.t.Helper()
	c.await("a healthy cluster", c.checkHealth)
}

func (c *Cluster[A]) checkHealth(ctx context.Context) error {
	nodes := c.reachable()
	var t *clusterkit.Topology
	var admin clusterkit.Admin
	for id, node := range nodes {
		own := node.Snapshot()
		if t != nil && own.Version != t.Version {
			return errors.New("the nodes have different topologies")
		}
		t = own
		admin = node.Admin()
		record := t.Node(id)
		incarnation := attach.Of(node).Incarnation()
		if record == nil || record.State != topology.NodeActive || record.Incarnation != incarnation {
			return fmt.Errorf("%s is not active", id)
		}
	}
	if t == nil {
		return errors.New("no node runs")
	}
	if err := checkTopology(t, nodes); err != nil {
		return err
	}
	plan, err := admin.Plan(clusterkit.Scenario{})
	if err != nil {
		return err
	}
	// The plan assumes that the nodes that are down do not return, so it would copy their replicas.
	if len(plan.Moves) > 0 && len(nodes) == len(t.Nodes) {
		// Rebalance ends the short waits of the planner.
		return errors.Join(fmt.Errorf("%d moves remain", len(plan.Moves)), admin.Rebalance(ctx))
	}
	expired, cancel := context.WithCancel(ctx)
	cancel()
	for id, node := range nodes {
		if err := node.WaitReady(expired); err != nil {
			return fmt.Errorf("%s is not ready: %w", id, err)
		}
		for _, p := range node.Health().Problems {
			hasReturnedOrLeft := nodes[p.Subject.Node] != nil || t.Node(p.Subject.Node) == nil
			if p.Kind == topology.ProblemNodeDown && hasReturnedOrLeft {
				return errors.New(p.Message)
			}
		}
	}
	return checkVoters(nodes)
}

// checkVoters returns nil if the voters agree on who they are. A node is ready as soon as it has its own vote. If the
// leader is cut off before another voter knows of that vote, the election can take ten seconds.
func checkVoters(nodes map[string]*clusterkit.ClusterKit) error {
	var agreed []string
	for id, kit := range nodes {
		voters := slices.Sorted(slices.Values(internalnode.Of(kit).Consensus().Voters))
		if self := attach.Of(kit).Topology().Node(id); self == nil || !slices.Contains(voters, self.UUID) {
			continue
		}
		if agreed != nil && !slices.Equal(voters, agreed) {
			return errors.New("the nodes know different voters")
		}
		agreed = voters
	}
	return nil
}

func checkTopology(t *clusterkit.Topology, nodes map[string]*clusterkit.ClusterKit) error {
	for _, record := range t.Nodes {
		if nodes[record.ID] == nil && record.State == topology.NodeActive {
			return fmt.Errorf("%s is not marked as down", record.ID)
		}
	}
	for i, p := range t.Partitions {
		primary := nodes[p.Primary]
		if primary == nil || !primary.IsPrimary(p) {
			return fmt.Errorf("partition %d has no primary", i)
		}
		if p.Move != nil {
			return fmt.Errorf("partition %d is moving", i)
		}
		for _, r := range p.Replicas {
			if nodes[r.Node] != nil && r.State != topology.ReplicaInSync {
				return fmt.Errorf("the replica of partition %d on %s is not in sync", i, r.Node)
			}
		}
	}
	return nil
}

// AdvanceTime adds d to the clocks of all tables, which measure TTLs and KeyState.Clock. Keys whose TTL has passed no
// longer exist when it returns. That includes tables with WallClockTTL, also on nodes that restart later.
// It does not affect leases, timeouts or package time.
//
// AdvanceTime waits until each partition accepts writes, and calls t.Fatal after two minutes. It also calls
// t.Fatal if d is negative, if the calls add up to more than 150 years, or if the nodes declare no tables.
// Do not call it during a split.
func (c *Cluster[A]) AdvanceTime(d time.Duration) {
	c.t.Helper()
	if d < 0 {
		c.t.Fatalf("clustertest: AdvanceTime got %v: use a positive duration", d)
	}
	if advanced := c.advancedTime(); d > maxAdvance-advanced {
		c.t.Fatalf("clustertest: AdvanceTime got %v after %v: use at most 150 years in total", d, advanced)
	}
	c.advanced.Add(int64(d))
	nodes := c.nodes()
	if !slices.ContainsFunc(nodes, func(i int) bool { return attach.Of(c.Node(i)).Tables() != nil }) {
		c.t.Fatal("clustertest: AdvanceTime affects only tables, and the nodes declare none: use testing/synctest")
	}
	partitions := 0
	for _, i := range nodes {
		partitions = max(partitions, len(c.Node(i).Snapshot().Partitions))
	}
	for partition := range partitions {
		c.advanceClock(partition, d)
	}
}

func (c *Cluster[A]) advancedTime() time.Duration { return time.Duration(c.advanced.Load()) }

// advanceClock moves the clock of one partition, and waits until a failover can no longer undo that.
func (c *Cluster[A]) advanceClock(partition int, d time.Duration) {
	c.t.Helper()
	var committed func() bool
	c.await(fmt.Sprintf("partition %d to accept writes", partition), func(context.Context) error {
		for _, node := range c.reachable() {
			tables := attach.Of(node).Tables()
			if tables == nil {
				continue
			}
			var ok bool
			if committed, ok = tables.(tableControls).AdvanceClock(partition, d); ok {
				return nil
			}
		}
		return errors.New("it has no primary, or too few in-sync replicas")
	})
	c.await(fmt.Sprintf("partition %d to commit its clock", partition), func(context.Context) error {
		if !committed() {
			return errors.New("a replica has not acknowledged it")
		}
		return nil
	})
}
