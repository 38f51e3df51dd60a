package histories

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

// operationTimeout bounds one admin operation. A partitioned cluster may have no quorum to commit it.
const operationTimeout = 3 * time.Second

// convergenceDelay is long enough for all nodes to learn of a fault or a recovery. A silent node is
// marked down within half a second, and a returning node needs time to register and copy its data.
const convergenceDelay = 5 * time.Second

// runRandomOperation sends a random admin operation to node i. The operation targets a random running
// node. An error is only traced, because faults can make any operation fail.
func (w *world) runRandomOperation(i int, rng *rand.Rand) {
	kit := w.cluster.Node(i)
	if !kit.Snapshot().Bootstrapped() {
		return // the node has just started and has no topology yet
	}
	ctx, cancel := context.WithTimeout(context.Background(), operationTimeout)
	defer cancel()
	nodes := w.cluster.Running()
	target := nodeID(nodes[rng.IntN(len(nodes))])
	var operation string
	var err error
	switch rng.IntN(8) {
	case 0:
		operation = "drain"
		err = kit.Admin().Drain(ctx, target, nil)
	case 1:
		operation = "cordon"
		err = kit.Admin().Cordon(ctx, target)
	case 2:
		operation = "pause rebalancing"
		err = kit.Admin().PauseRebalancing(ctx, time.Duration(rng.IntN(10))*time.Second, "simulated")
	case 3:
		operation = "set weight"
		err = kit.Admin().SetWeight(ctx, target, 1+rng.IntN(3))
	case 4:
		parts := kit.Snapshot().Partitions
		operation = "move a partition"
		err = kit.Admin().MovePartition(ctx, parts[rng.IntN(len(parts))].ID, "", target)
	case 5:
		operation = "set custom data"
		err = kit.CustomData().Set(ctx, target, []byte{byte(rng.IntN(256))})
	case 6:
		factor := 1 + rng.IntN(4)
		operation = fmt.Sprintf("set replication factor to %d", factor)
		err = kit.Admin().Configure(ctx, clusterkit.Settings{ReplicationFactor: factor})
	case 7:
		count := 2 * len(kit.Snapshot().Partitions)
		operation = fmt.Sprintf("split into %d partitions", count)
		err = kit.Admin().SplitPartitions(ctx, count)
		for errors.Is(err, clusterkit.ErrConflict) && ctx.Err() == nil {
			time.Sleep(50 * time.Millisecond) // copies and moves in progress block a split
			err = kit.Admin().SplitPartitions(ctx, count)
		}
	}
	if errors.Is(err, clusterkit.ErrUnknown) {
		w.unknownOutcome = true
	}
	w.tracef("operation on %s: %s (target %s): %v", nodeID(i), operation, target, err)
}

// undoOperations resumes rebalancing, uncordons every node, resets the weights and releases the pins, so that the
// cluster can become fully replicated and balanced again.
func (w *world) undoOperations() error {
	kit := w.cluster.Node(w.anyNode())
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := kit.Admin().ResumeRebalancing(ctx); err != nil {
		return fmt.Errorf("resume: %w", err)
	}
	// Iterate over the running nodes, because a node that has just started may have an empty topology.
	for _, i := range w.cluster.Running() {
		if err := kit.Admin().Uncordon(ctx, nodeID(i)); err != nil {
			return fmt.Errorf("uncordon %s: %w", nodeID(i), err)
		}
		if err := kit.Admin().SetWeight(ctx, nodeID(i), 1); err != nil {
			return fmt.Errorf("weight of %s: %w", nodeID(i), err)
		}
	}
	return releasePins(ctx, kit)
}

// releasePins unpins every partition. It waits for the manual moves in progress, which would pin theirs again.
func releasePins(ctx context.Context, kit *clusterkit.ClusterKit) error {
	for _, p := range kit.Snapshot().Partitions {
		err := kit.Admin().UnpinPartition(ctx, p.ID)
		for errors.Is(err, clusterkit.ErrConflict) && ctx.Err() == nil {
			time.Sleep(time.Second)
			err = kit.Admin().UnpinPartition(ctx, p.ID)
		}
		if err != nil {
			return fmt.Errorf("unpin %s: %w", p.ID, err)
		}
	}
	return nil
}

// wipeIfSafe crashes a node, erases its disk and starts a new node with the same ID. It does nothing
// unless every partition has another in-sync replica, because erasing the only replica would lose
// acknowledged writes.
//
// It first heals the network and waits for the topology to converge. Otherwise a change caused by a
// recent network partition could still make this node the only in-sync replica.
func (w *world) wipeIfSafe(i int) {
	w.heal()
	time.Sleep(convergenceDelay)
	kit := w.cluster.Node(i)
	for _, k := range w.cluster.Running() {
		// A node with a stale topology cannot judge whether stopping is safe.
		if t := w.topology(k); t.Version != kit.Snapshot().Version || !w.settled(t) {
			return
		}
	}
	if kit.Admin().SafeToStop(nodeID(i)).Safe {
		w.kill(i)
		w.wipe(i)
		w.start(i)
	}
}

// restart announces a planned restart, stops the node gracefully and starts it again.
func (w *world) restart(i int) {
	kit := w.cluster.Node(i)
	ctx, cancel := context.WithTimeout(context.Background(), operationTimeout)
	err := kit.PrepareRestart(ctx, time.Minute) // best effort, as in a rolling update
	cancel()
	w.tracef("%s announced its restart: %v", nodeID(i), err)
	w.stop(i)
	time.Sleep(time.Second)
	w.start(i)
}
