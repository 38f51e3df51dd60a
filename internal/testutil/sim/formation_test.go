package sim

import (
	"errors"
	"flag"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

var formingNodes = flag.Int("forming", 10, "number of nodes in the large cluster of TestFormation_NeedsFewEntries")

// TestFormation_NeedsFewEntries counts the log entries in which a new cluster spreads its empty partitions. Every node
// stores and applies each entry, so their number decides what a formation costs.
func TestFormation_NeedsFewEntries(t *testing.T) {
	for _, tc := range []struct {
		nodes, partitions int
		maxEntries        uint64
	}{
		{nodes: 4, partitions: 1024, maxEntries: 120},
		{nodes: *formingNodes, partitions: 256, maxEntries: 80},
	} {
		t.Run(fmt.Sprintf("%d nodes, %d partitions", tc.nodes, tc.partitions), func(t *testing.T) {
			dir := ramDir(t)
			bubble.Test(t, func(t *testing.T) {
				w := New(dir, 1, tc.partitions, 3, newLogger())
				w.instantHooks = true
				w.skipChecks = func(int) bool { return true } // The checks would take most of the time.
				entries, err := countFormationEntries(w, tc.nodes)
				t.Logf("%d entries", entries)
				if entries > tc.maxEntries {
					t.Errorf("the moves took %d log entries, want at most %d", entries, tc.maxEntries)
				}
				for _, i := range w.Running() { // crashing is faster than stopping each node gracefully
					err = errors.Join(err, w.Crash(i))
				}
				if err := errors.Join(err, w.Close()); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// countFormationEntries starts one node and then all the others together. It returns the number of log entries from
// the first move until the cluster is balanced.
func countFormationEntries(w *World, nodes int) (uint64, error) {
	if err := w.Start(1); err != nil {
		return 0, err
	}
	var starting sync.WaitGroup
	errs := make([]error, nodes+1)
	for i := 2; i <= nodes; i++ {
		starting.Go(func() { errs[i] = w.Start(i) })
	}
	starting.Wait()
	if err := errors.Join(errs...); err != nil {
		return 0, err
	}
	isBalanced := func(t *topology.Topology) bool { return t.Rebalance != nil && t.Rebalance.Done && w.Settled(t) }
	if err := w.Await(5*time.Minute, "balanced", isBalanced); err != nil {
		return 0, err
	}
	t := w.Topology(1)
	return t.Version - t.Rebalance.Session + 1, nil
}
