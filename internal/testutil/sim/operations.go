package sim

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
func (w *World) runRandomOperation(i int, rng *rand.Rand) {
	_, kit := w.runningNode(i)
	if !kit.Snapshot().Bootstrapped() {
		return // the node has just started and has no topology yet
	}
	ctx, cancel := context.WithTimeout(context.Background(), operationTimeout)
	defer cancel()
	nodes := w.Running()
	target := NodeID(nodes[rng.IntN(len(nodes))])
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
		// #nosec G115 -- the value is below 256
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
	w.tracef("operation on %s: %s (target %s): %v", NodeID(i), operation, target, err)
}

// undoOperations resumes rebalancing, uncordons every node, resets the weights and releases the pins, so that the
// cluster can become fully replicated and balanced again.
func (w *World) undoOperations() error {
	_, kit := w.runningNode(w.Running()[0])
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := kit.Admin().ResumeRebalancing(ctx); err != nil {
		return fmt.Errorf("sim: resume: %w", err)
	}
	// Iterate over the running nodes, because a node that has just started may have an empty topology.
	for _, i := range w.Running() {
		if err := kit.Admin().Uncordon(ctx, NodeID(i)); err != nil {
			return fmt.Errorf("sim: uncordon %s: %w", NodeID(i), err)
		}
		if err := kit.Admin().SetWeight(ctx, NodeID(i), 1); err != nil {
			return fmt.Errorf("sim: weight of %s: %w", NodeID(i), err)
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
			return fmt.Errorf("sim: unpin %s: %w", p.ID, err)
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
func (w *World) wipeIfSafe(i int) error {
	w.Heal()
	time.Sleep(convergenceDelay)
	_, kit := w.runningNode(i)
	for _, k := range w.Running() {
		// A node with a stale topology cannot judge whether stopping is safe.
		if t := w.Topology(k); t.Version != kit.Snapshot().Version || !w.Settled(t) {
			return nil
		}
	}
	if !kit.Admin().SafeToStop(NodeID(i)).Safe {
		return nil
	}
	if err := w.Crash(i); err != nil {
		return err
	}
	w.WaitCrashed()
	if err := w.Wipe(i); err != nil {
		return err
	}
	return w.Start(i)
}

// restart announces a planned restart, stops the node gracefully and starts it again.
func (w *World) restart(i int) error {
	_, kit := w.runningNode(i)
	ctx, cancel := context.WithTimeout(context.Background(), operationTimeout)
	err := kit.PrepareRestart(ctx, time.Minute) // best effort, as in a rolling update
	cancel()
	w.tracef("%s announced its restart: %v", NodeID(i), err)
	if err := w.Stop(i); err != nil {
		return err
	}
	time.Sleep(time.Second)
	return w.Start(i)
}

var _ clusterkit.Clock = Clock{}
