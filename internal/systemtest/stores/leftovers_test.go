package stores

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// A primary sends changes to a learner that may not have heard of its assignment. If the move is canceled before the
// node has caught up with the Raft log, its hooks can skip that assignment, and so are never told that it has ended.
func TestLeftovers_NodeKeepsNoRowsOfAnAssignmentThatItHasMissed(t *testing.T) {
	run(t, settings{nodes: 5, partitions: 4, applyTime: time.Millisecond}, func(w *world) {
		const leader = 0
		admin, partitions := w.Node(leader).Admin(), w.topology().Partitions
		p := partitions[slices.IndexFunc(partitions, func(p *topology.Partition) bool {
			return p.Primary != nodeID(leader) && p.Replica(nodeID(leader)) != nil
		})]
		target := slices.IndexFunc(w.Running(), func(i int) bool { return p.Replica(nodeID(i)) == nil })

		// All of this ends before the target loses its lease.
		w.Cut(leader, target)
		if err := admin.MovePartition(w.t.Context(), p.ID, nodeID(leader), nodeID(target)); err != nil {
			w.t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(w.t.Context(), 100*time.Millisecond)
		defer cancel()
		for n := 0; ctx.Err() == nil; n++ {
			key := fmt.Sprint("key-", n)
			if index, _ := w.partitionOf(key); index == p.Index {
				_ = w.App(indexOf(p.Primary)).put(ctx, key) // The ledger has the result.
			}
		}
		ctx, cancel = context.WithTimeout(w.t.Context(), 100*time.Millisecond)
		defer cancel()
		err := admin.Drain(ctx, nodeID(target), nil) // It cancels the move immediately.
		if w.topology().Partitions[p.Index].Replica(nodeID(target)) != nil {
			w.t.Fatalf("the drain has not canceled the move: %v", err)
		}
		w.Heal()
		w.checkConvergence()
	})
}

// A node with a new DataDir replays the Raft log, and so may split data that it has split before.
func TestLeftovers_NodeWithNewDataDirDropsBothHalvesOfASplit(t *testing.T) {
	run(t, settings{nodes: 5, partitions: 4, applyTime: time.Millisecond}, func(w *world) {
		const lost = 3
		admin := w.Node(0).Admin()
		load := w.startWriters("key-", 10*time.Millisecond)
		time.Sleep(time.Second)
		load.stop()
		for range 50 { // These entries keep the split out of the first batch of the replay.
			err := errors.Join(admin.PauseRebalancing(w.t.Context(), 0, ""), admin.ResumeRebalancing(w.t.Context()))
			if err != nil {
				w.t.Fatal(err)
			}
		}
		if err := admin.SplitPartitions(w.t.Context(), 8); err != nil {
			w.t.Fatal(err)
		}
		w.WaitHealthy()
		w.kill(lost)
		if err := os.RemoveAll(w.DataDir(lost)); err != nil {
			w.t.Fatal(err)
		}
		w.Delay(0, 10*time.Millisecond)
		w.Restart(lost)
		w.checkConvergence()
	})
}
