package rebalance

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/ring/hashring"
)

func TestInitialPlacement_IdealOwnersLead(t *testing.T) {
	t.Parallel()
	sim := newSimCluster(t, 1024, 3, 8)
	sim.apply(sim.plan().Commands...)
	var ids []string
	for _, n := range sim.topo.Nodes {
		ids = append(ids, n.ID)
	}
	owners, err := hashring.IdealOwners(1024, ids)
	if err != nil {
		t.Fatal(err)
	}
	onIdealOwner := 0
	for i, p := range sim.topo.Partitions {
		if p.Primary == owners[i] {
			onIdealOwner++
		}
	}
	if primaries, _ := sim.spread(); onIdealOwner < 1000 || primaries > 1 {
		t.Errorf("%d of 1024 partitions are led by their ideal owner, and the counts differ by %d; "+
			"want at least 1000, and at most 1", onIdealOwner, primaries)
	}
}

func TestInitialPlacement_FlappingNodeLeadsOnlyWithoutAlternative(t *testing.T) {
	t.Parallel()
	for nodes, want := range map[int]int{5: 0, 1: 128} {
		sim := newSimCluster(t, 128, 3, nodes)
		flapping := topology.Suspension{Phase: topology.PhaseFailing, Reason: topology.SuspendedFlapping}
		sim.apply(fsm.SetSuspension{Node: nodeID(0), Incarnation: 1, Suspension: flapping})
		sim.apply(sim.plan().Commands...)
		if got := sim.load(0).Primaries; got != want {
			t.Errorf("among %d nodes, the flapping one leads %d partitions, want %d", nodes, got, want)
		}
	}
}
