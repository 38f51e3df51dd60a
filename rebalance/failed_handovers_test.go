package rebalance

import (
	"slices"
	"testing"
	"time"
)

func TestFailedHandover_WaitsLongerEachTime(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 2, 2, 2)
	p := sim.topo.Partitions[0]
	sim.apply(primaryMove(p, sim.topo.Partitions[1].Primary, "test"))
	sim.ackHooks()
	var minutes []int
	for start := sim.now; sim.now-start < 2*time.Hour; sim.advance(revokeTimeout) {
		if cmds := sim.plan().Commands; len(cmds) > 0 {
			sim.apply(cmds...)
		}
		if sim.plan(); slices.ContainsFunc(sim.topo.Partitions, hasMove) {
			minutes = append(minutes, int((sim.now - start).Minutes()))
		}
	}
	if want := []int{0, 5, 25, 105}; !slices.Equal(minutes, want) {
		t.Errorf("the moves were in the minutes %v, want %v", minutes, want)
	}
}
