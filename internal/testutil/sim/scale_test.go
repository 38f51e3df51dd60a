package sim

import (
	"context"
	"errors"
	"flag"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

var nodeCount = flag.Int("many", 10, "number of nodes in TestManyNodes")

// TestManyNodes checks that convergence and failover times do not grow with the cluster size. The
// cluster must settle soon after its last node starts, and must fail over within 500 ms of a crash,
// including a crash of the Raft leader. Virtual time measures protocol delays, not CPU cost.
func TestManyNodes(t *testing.T) {
	dir := ramDir(t)
	if *nodeCount > 100 {
		dir = t.TempDir() // use the disk, because the nodes need the RAM
	}
	bubble.Test(t, func(t *testing.T) {
		w := New(dir, 1, 16, 3, newLogger())
		err := measureLargeCluster(t, w)
		for _, i := range w.Running() { // crashing is faster than stopping each node gracefully
			err = errors.Join(err, w.Crash(i))
		}
		if err := errors.Join(err, w.Close()); err != nil {
			t.Error(err)
		}
	})
}

// coreNodes is the number of nodes that keep running while the others join.
const coreNodes = 5

// joinAll joins the nodes one at a time, and crashes each node beyond coreNodes once it has joined. On
// every join, Raft sends the full configuration to all running nodes. With a thousand running nodes,
// that would overload one machine.
func joinAll(w *World) error {
	for i := 1; i <= *nodeCount; i++ {
		err := w.Start(i)
		if err == nil {
			err = w.Await(time.Minute, "joined", func(t *topology.Topology) bool { return t.Active(NodeID(i)) })
		}
		if err == nil && i == coreNodes {
			err = w.Await(time.Minute, "settled", w.Settled)
			err = errors.Join(err, w.nodes[1].Kit.Admin().PauseRebalancing(context.Background(), 0, "nodes join"))
		}
		if err == nil && i > coreNodes {
			err = w.Crash(i)
		}
		if err != nil {
			return err
		}
	}
	w.WaitCrashed()
	return nil
}

// measureLargeCluster starts all nodes concurrently, then measures convergence and failover.
func measureLargeCluster(t *testing.T, w *World) error {
	// Each check visits every node, so only a few nodes run the checks.
	w.skipChecks = func(node int) bool { return node > 2*coreNodes }
	if err := joinAll(w); err != nil {
		return err
	}
	t.Logf("%d nodes: all have joined after %v", *nodeCount, time.Since(w.start))
	began := time.Now()
	var starting sync.WaitGroup
	errs := make([]error, *nodeCount+1)
	for i := coreNodes + 1; i <= *nodeCount; i++ {
		starting.Go(func() { errs[i] = w.Start(i) })
	}
	starting.Wait()
	t.Logf("%d nodes: all running %v after a concurrent start", *nodeCount, time.Since(began))
	resumeErr := w.nodes[1].Kit.Admin().ResumeRebalancing(context.Background())
	if err := errors.Join(errors.Join(errs...), resumeErr); err != nil {
		return err
	}
	if err := w.Await(time.Minute, "settled", w.Settled); err != nil {
		return err
	}
	t.Logf("%d nodes: settled after %v", *nodeCount, time.Since(began))
	lastPrimary := 0
	for _, p := range w.Topology(1).Partitions {
		lastPrimary = max(lastPrimary, nodeNumber(p.Primary))
	}
	for _, victim := range []int{lastPrimary, 1} { // node 1 is the Raft leader
		began := time.Now()
		if err := w.Crash(victim); err != nil {
			return err
		}
		err := w.Await(500*time.Millisecond, "failed over from "+NodeID(victim), func(t *topology.Topology) bool {
			return failedOver(t, NodeID(victim))
		})
		if err != nil {
			return err
		}
		t.Logf("%d nodes: failed over from %s after %v", *nodeCount, NodeID(victim), time.Since(began))
	}
	return nil
}
