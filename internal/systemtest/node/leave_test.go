package node_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// TestLeave_TwoOfThreeConcurrently checks that the remaining node has a quorum, even if the leader is
// one of the nodes that leave.
func TestLeave_TwoOfThreeConcurrently(t *testing.T) {
	for remaining := range 3 {
		run(t, func(t *testing.T, c *cluster) { testLeaveTwoOfThreeConcurrently(t, c, remaining) })
	}
}

func testLeaveTwoOfThreeConcurrently(t *testing.T, c *cluster, remainingIndex int) {
	nodes := c.form(3)
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	var leaving sync.WaitGroup
	for i, node := range nodes {
		if i != remainingIndex {
			leaving.Go(func() {
				if err := node.Leave(ctx); err != nil {
					t.Errorf("%s: %v", node.ID(), err)
				}
			})
		}
	}
	leaving.Wait()
	remaining := nodes[remainingIndex]
	if err := remaining.Operator.Operate(ctx, fsm.PutData{Key: "k", Value: []byte("v")}); err != nil {
		t.Errorf("the remaining node %s cannot commit: %v", remaining.ID(), err)
	}
	if voters := remaining.Consensus().Voters; len(voters) != 1 {
		t.Errorf("got %d voters, want 1", len(voters))
	}
	cancel()
}

// TestLeave_MarkerPreventsRestart checks that a node that has left refuses to start and names its
// marker file, and that it joins again once the file is removed.
func TestLeave_MarkerPreventsRestart(t *testing.T) {
	run(t, testLeaveMarkerPreventsRestart)
}

func testLeaveMarkerPreventsRestart(t *testing.T, c *cluster) {
	nodes := c.form(3)
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if err := nodes[2].Leave(ctx); err != nil {
		t.Fatal(err)
	}
	err := c.Start(2)
	markerFile := filepath.Join(c.DataDir(2), "left")
	if !errors.Is(err, clusterkit.ErrLeft) || !strings.Contains(err.Error(), markerFile) {
		t.Fatalf("Start after Leave = %v, want ErrLeft that names the marker file", err)
	}
	if err := os.Remove(markerFile); err != nil {
		t.Fatal(err)
	}
	c.Restart(2)
	awaitTopology(t, nodes[0], "three nodes", func(topo *topology.Topology) bool {
		return len(topo.Nodes) == 3 && healthy(topo, 3)
	})
}

// TestLeave_InterruptedLeaveCompletesAfterRestart checks that a node that stopped while leaving does
// not rejoin. The cluster has removed its record, so only its own Raft log shows that it was leaving.
func TestLeave_InterruptedLeaveCompletesAfterRestart(t *testing.T) {
	run(t, testLeaveInterruptedLeaveCompletesAfterRestart)
}

func testLeaveInterruptedLeaveCompletesAfterRestart(t *testing.T, c *cluster) {
	nodes := c.form(3)
	if err := nodes[0].Operator.Operate(t.Context(),
		fsm.SetIntent{Node: "node-3", Intent: topology.IntentLeave}); err != nil {
		t.Fatal(err)
	}
	awaitTopology(t, nodes[2], "node-3 to be empty", func(topo *topology.Topology) bool {
		return !topo.HasReplicas("node-3")
	})
	if err := nodes[2].Stop(); err != nil || errors.Is(nodes[2].Err(), clusterkit.ErrLeft) {
		t.Fatalf("Stop = %v, Err = %v; want the node to stop before it has left", err, nodes[2].Err())
	}
	awaitTopology(t, nodes[0], "node-3 to be removed", func(topo *topology.Topology) bool {
		return topo.Node("node-3") == nil
	})
	err := c.Start(2)
	restarted := c.App(2)
	if err == nil {
		select {
		case <-restarted.Done():
		case <-time.After(waitTimeout):
		}
	}
	if err := restarted.Err(); !errors.Is(err, clusterkit.ErrLeft) {
		t.Errorf("Err after restart = %v, want ErrLeft; the cluster has %d nodes", err, len(nodes[0].Topology().Nodes))
	}
}

// TestLeave_AllNodesConcurrently checks that Leave fails when every node calls it. The cluster must be
// able to restart and to accept a new node afterwards.
func TestLeave_AllNodesConcurrently(t *testing.T) {
	run(t, testLeaveAllNodesConcurrently)
}

func testLeaveAllNodesConcurrently(t *testing.T, c *cluster) {
	nodes := c.form(3)
	var leaving sync.WaitGroup
	for _, node := range nodes {
		leaving.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			defer cancel()
			if err := node.Leave(ctx); err == nil || errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%s: Leave = %v, want a refusal", node.ID(), err)
			}
			_ = node.Stop()
		})
	}
	leaving.Wait()
	c.Restart(0, 1, 2)
	c.add()
	awaitTopology(t, c.App(0), "four nodes with balanced partitions", func(topo *topology.Topology) bool {
		return len(topo.Nodes) == 4 && healthy(topo, 3) && primariesBalanced(topo) &&
			topo.Public().Loads()["node-1"].Replicas > 0
	})
}

// TestRemove_PartitionedNodeRejoins checks that a node that was removed during a network partition
// registers again when the partition heals.
func TestRemove_PartitionedNodeRejoins(t *testing.T) {
	run(t, testRemovePartitionedNodeRejoins)
}

func testRemovePartitionedNodeRejoins(t *testing.T, c *cluster) {
	nodes := c.form(4)
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	c.network.Isolate("10.0.0.4")
	awaitTopology(t, nodes[0], "node-4 to be down", func(topo *topology.Topology) bool {
		return !topo.Active("node-4")
	})
	if err := nodes[0].Operator.Operate(ctx, fsm.RemoveNode{Node: "node-4", Force: true}); err != nil {
		t.Fatal(err)
	}
	time.Sleep(10 * time.Second) // the network partition continues after the removal
	c.network.Heal()
	awaitTopology(t, nodes[0], "node-4 to be back", func(topo *topology.Topology) bool {
		return topo.Active("node-4") && healthy(topo, 3)
	})
	awaitTopology(t, nodes[3], "the current topology", func(topo *topology.Topology) bool {
		return topo.Version >= nodes[0].Topology().Version
	})
	if err := nodes[3].Operator.Operate(ctx, fsm.PutData{Key: "k", Value: []byte("v")}); err != nil {
		t.Error(err)
	}
}

// TestAnnounceRestart_OneNodeAtATime checks that only one of two concurrent announcements succeeds,
// and that the other node may restart once the first is back.
func TestAnnounceRestart_OneNodeAtATime(t *testing.T) {
	run(t, testAnnounceRestartOneNodeAtATime)
}

func testAnnounceRestartOneNodeAtATime(t *testing.T, c *cluster) {
	nodes := c.form(3)
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	var errs [2]error
	var requests sync.WaitGroup
	for i, node := range nodes[:2] {
		requests.Go(func() { errs[i] = node.Operator.AnnounceRestart(ctx, time.Minute) })
	}
	requests.Wait()
	if (errs[0] == nil) == (errs[1] == nil) || !errors.Is(errors.Join(errs[:]...), topology.ErrConflict) {
		t.Fatalf("AnnounceRestart errors = %v, want one nil and one ErrConflict", errs)
	}
	allowed, refused := nodes[0], nodes[1]
	if errs[0] != nil {
		allowed, refused = refused, allowed
	}
	if s := nodes[2].Operator.SafeToStop(refused.ID()); s.Safe {
		t.Error("SafeToStop reports the second node as safe")
	}
	if err := allowed.Stop(); err != nil {
		t.Fatal(err)
	}
	c.restart(allowed)
	awaitTopology(t, refused, "the restarted node to be back", func(topo *topology.Topology) bool {
		n := topo.Node(allowed.ID())
		return n.State == topology.NodeActive && n.RestartTTL == 0 && healthy(topo, 3)
	})
	if err := refused.Operator.AnnounceRestart(ctx, time.Minute); err != nil {
		t.Errorf("AnnounceRestart after the first node returned: %v", err)
	}
}

// snapshotWhileDrained asks node-3 to leave, and makes it take a Raft snapshot after its last replica has moved. Each
// later process of node-3 therefore starts with a topology in which it is about to leave.
func snapshotWhileDrained(t *testing.T, c *cluster) {
	t.Helper()
	c.set(2, func(o *clusterkit.Options) { o.Withdraw = 5 * time.Second })
	nodes := c.form(3)
	first, leaving := nodes[0], nodes[2]
	leave := fsm.SetIntent{Node: "node-3", Intent: topology.IntentLeave}
	if err := first.Operator.Operate(t.Context(), leave); err != nil {
		t.Fatal(err)
	}
	isDrained := func(topo *topology.Topology) bool { return !topo.HasReplicas("node-3") }
	awaitTopology(t, leaving, "node-3 to be empty", isDrained)
	drainedAt := leaving.Topology().Version
	large := fsm.PutData{Key: "large", Value: make([]byte, topology.MaxDataValue)}
	if err := first.Operator.Operate(t.Context(), large); err != nil {
		t.Fatal(err)
	}
	awaitCondition(t, "a snapshot", func() bool { return leaving.Consensus().SnapshotIndex > drainedAt })
}

// awaitLeft checks that a node ends because it has left its cluster.
func awaitLeft(t *testing.T, n *Node) {
	t.Helper()
	select {
	case <-n.Done():
	case <-time.After(waitTimeout):
	}
	if err := n.Err(); !errors.Is(err, clusterkit.ErrLeft) {
		t.Fatalf("%s has the error %v, want ErrLeft", n.ID(), err)
	}
}

// TestLeave_IsNotRepeatedFromTheLog checks that a node that has joined again ignores its earlier leave, which it passes
// through whenever it replays its Raft log.
func TestLeave_IsNotRepeatedFromTheLog(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		snapshotWhileDrained(t, c)
		awaitLeft(t, c.App(2))
		if err := os.Remove(filepath.Join(c.DataDir(2), raftstore.LeaveMarkerFile)); err != nil {
			t.Fatal(err)
		}
		for range 2 { // It joins again, and then restarts.
			returned := c.start(2)
			awaitCondition(t, "node-3 to be ready or to end", func() bool {
				return isReady(returned) || returned.Err() != nil
			})
			if err := returned.Err(); err != nil {
				t.Fatal(err)
			}
			awaitTopology(t, c.App(0), "three healthy nodes", func(topo *topology.Topology) bool {
				return len(topo.Nodes) == 3 && healthy(topo, 3)
			})
		}
	})
}

// TestLeave_InterruptedAfterASnapshot checks that a leave which has not ended still binds the next process, whether or
// not the cluster has removed the node by then.
func TestLeave_InterruptedAfterASnapshot(t *testing.T) {
	for name, crashAndReturn := range map[string]func(*cluster){
		"the node is still listed": func(c *cluster) {
			c.Kill(0, 1, 2)
			_ = c.Start(0, 1, 2) // Node-3 may end before Start returns.
		},
		"the node was removed": func(c *cluster) {
			c.Kill(2)
			awaitCondition(c.t, "Raft to forget node-3", func() bool {
				status := c.App(0).Consensus()
				return len(status.Voters)+len(status.NonVoters) == 2
			})
			_ = c.Start(2) // The node may end before Start returns.
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				snapshotWhileDrained(t, c)
				crashAndReturn(c)
				awaitLeft(t, c.App(2))
				awaitTopology(t, c.App(0), "node-3 to be removed", func(topo *topology.Topology) bool {
					return len(topo.Nodes) == 2
				})
			})
		})
	}
}
