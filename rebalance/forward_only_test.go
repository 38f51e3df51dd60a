package rebalance

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

func (sim *simCluster) setForwardOnly(forwardOnly bool, nodes ...int) {
	for _, i := range nodes {
		sim.restartAs(i, func(n *topology.Node) { n.ForwardOnly = forwardOnly })
	}
}

// newWebAndWorkers returns a settled cluster with tables, in which the nodes after the workers only forward.
func newWebAndWorkers(t *testing.T, workers, webPods int) *simCluster {
	sim := newSimClusterWith(t, 8, 3, workers+webPods, withTables)
	for i := range webPods {
		sim.setForwardOnly(true, workers+i)
	}
	sim.converge()
	sim.advance(time.Minute)
	sim.converge()
	return sim
}

func TestForwardOnly_DoesNotCountAsAMember(t *testing.T) {
	t.Parallel()
	if got := newWebAndWorkers(t, 2, 3).topo.EffectiveSettings().MinInSyncReplicas; got != 1 {
		t.Errorf("two workers need %d in-sync replicas, want 1", got)
	}
	for _, test := range []struct {
		failed    []int
		wantPause bool
	}{{[]int{5, 6, 7, 8}, false}, {[]int{1, 2}, true}} {
		sim := newWebAndWorkers(t, 5, 4)
		sim.failTogether(topology.DownCrash, test.failed...)
		sim.converge()
		if isPaused := sim.topo.Pause != nil; isPaused != test.wantPause {
			t.Errorf("after the loss of the nodes %v, paused = %v, want %v", test.failed, isPaused, test.wantPause)
		}
	}
}

func TestForwardOnly_DoesNotKeepLeavingWorkersWaiting(t *testing.T) {
	t.Parallel()
	sim := newWebAndWorkers(t, 2, 1)
	for i := range 2 {
		sim.apply(fsm.SetIntent{Node: nodeID(i), Intent: topology.IntentLeave})
	}
	sim.converge()
	if slices.ContainsFunc(sim.topo.Nodes, (*topology.Node).DrainRequested) {
		t.Error("a worker is still leaving, although no node can take its partitions")
	}
}

// Only an operator's drain may hand the partitions of a store to a program that has none.
func TestForwardOnly_KeepsAStoreFromStatelessNodes(t *testing.T) {
	t.Parallel()
	sim := newSimCluster(t, 4, 1, 1)
	sim.restartAs(0, func(n *topology.Node) { n.Hooks = topology.HookTransition })
	sim.converge()
	sim.join(1)
	sim.setStorage(topology.StorageNone, 1)
	sim.setForwardOnly(true, 0)
	for range 2 {
		sim.converge()
		sim.advance(time.Minute)
	}
	if sim.topo.HasReplicas(nodeID(1)) {
		t.Error("the stateless node has taken over a partition of the store")
	}
}

func TestForwardOnly_ConvergesAfterRandomOperations(t *testing.T) {
	t.Parallel()
	for seed := range uint64(30) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			h := &randomHistory{rng: rand.New(rand.NewPCG(seed, 3)), failing: make(map[int]bool), nodes: 5}
			h.simCluster = newSimClusterWith(t, 1+h.rng.IntN(12), 1+h.rng.IntN(3), h.nodes, withTables)
			for range 20 {
				h.randomEvent()
				if i := 3 + h.rng.IntN(2); h.topo.Active(nodeID(i)) && h.rng.IntN(3) == 0 {
					h.setForwardOnly(h.rng.IntN(2) == 0, i)
				}
				if h.rng.IntN(2) == 0 {
					h.convergeWithFaults()
				}
			}
			h.recoverAndCheck()
			for _, n := range h.topo.Nodes {
				if n.ForwardOnly && h.topo.HasReplicas(n.ID) {
					t.Errorf("%s only forwards, but has replicas", n.ID)
				}
			}
		})
	}
}
