package rebalance

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/rebalance/primaries"
)

// newSingletonCluster returns a cluster that has grown from one node, and has converged. All nodes declare the
// singletons, whose names depend on the seed.
func newSingletonCluster(t *testing.T, partitions, replicas, nodes, singletons, seed int) *simCluster {
	sim := newSimCluster(t, partitions, replicas, 0)
	for i := range singletons {
		sim.singletons = append(sim.singletons, topology.Singleton{Name: fmt.Sprint("job-", seed, "-", i)}.Workload())
	}
	sim.join(0)
	sim.converge()
	for i := 1; i < nodes; i++ {
		sim.join(i)
	}
	sim.convergeAfterDelays()
	return sim
}

// singletonsByNode returns the number of singletons on each active node, in the order of the nodes.
func (sim *simCluster) singletonsByNode() (counts []int) {
	for _, n := range sim.topo.Nodes {
		if n.State != topology.NodeActive {
			continue
		}
		count := 0
		for _, s := range sim.topo.Singletons {
			if sim.topo.Partitions[s.Home].Primary == n.ID {
				count++
			}
		}
		counts = append(counts, count)
	}
	return counts
}

// checkSingletonsSpread fails if two active nodes differ by more singletons than one partition has.
func (sim *simCluster) checkSingletonsSpread(when string) {
	sim.t.Helper()
	partitions := len(sim.topo.Partitions)
	perHome := (len(sim.topo.Singletons) + partitions - 1) / partitions
	if counts := sim.singletonsByNode(); slices.Max(counts)-slices.Min(counts) > perHome {
		sim.t.Fatalf("%s, the nodes run %v singletons", when, counts)
	}
}

func TestSingletons_SpreadThroughLossAndReturn(t *testing.T) {
	t.Parallel()
	for _, size := range []struct{ partitions, nodes, singletons int }{
		{16, 6, 6}, {16, 6, 4}, {16, 3, 7}, {16, 5, 16}, {16, 20, 12}, {64, 20, 20}, {8, 4, 13},
	} {
		for replicas := 1; replicas <= 3; replicas++ {
			t.Run(fmt.Sprintf("%+v/%d replicas", size, replicas), func(t *testing.T) {
				t.Parallel()
				for seed := range 2 {
					sim := newSingletonCluster(t, size.partitions, replicas, size.nodes, size.singletons, seed)
					sim.checkSingletonsSpread("at the start")
					if _, difference := sim.spread(); difference > 1 {
						t.Errorf("the nodes differ by %d replicas", difference)
					}
					for i := range size.nodes {
						sim.setStorage(topology.StorageNone, i)
					}
					lost := 1 + seed%(size.nodes-1)
					sim.failTogether(topology.DownCrash, lost)
					sim.converge() // The clock stands still, so this does not wait for the node's replacement.
					sim.checkSingletonsSpread("after the loss")
					sim.join(lost)
					sim.convergeAfterDelays()
					sim.checkSingletonsSpread("after the return")
					preview, err := Preview(sim.topo, topology.Scenario{}, sim.settings)
					if err != nil || len(preview.Moves) > 0 {
						t.Errorf("the preview has the moves %v: %v", preview.Moves, err)
					}
				}
			})
		}
	}
}

func TestSingletons_OtherPartitionsEvenOutTheCountsByWeight(t *testing.T) {
	t.Parallel()
	sim := newSingletonCluster(t, 30, 3, 3, 6, 0)
	sim.apply(fsm.SetWeight{Node: nodeID(0), Weight: 4})
	sim.converge()
	counts := fsm.PrimaryCounts(sim.topo)
	if got := sim.singletonsByNode(); !slices.Equal(got, []int{2, 2, 2}) || counts[nodeID(0)] != 20 {
		t.Errorf("the nodes have %v singletons and %v primaries", got, counts)
	}
}

func TestSingletons_CopiesRespectTheZones(t *testing.T) {
	t.Parallel()
	for seed := range 5 {
		sim := newSingletonCluster(t, 16, 2, 12, 12, seed)
		for i := range 12 {
			sim.editNode(i, func(n *topology.Node) { n.Zone = fmt.Sprint("zone-", i%2) })
		}
		sim.convergeAfterDelays()
		sim.checkSingletonsSpread("with zones")
		for _, p := range sim.topo.Partitions {
			zoneOf := func(replica int) string { return sim.topo.Node(p.Replicas[replica].Node).Zone }
			if len(p.Replicas) != 2 || zoneOf(0) == zoneOf(1) {
				t.Errorf("seed %d: %s has the replicas %+v", seed, p.ID, p.Replicas)
			}
		}
	}
}

func TestSingletons_RollingRestartCopiesNoData(t *testing.T) {
	t.Parallel()
	for seed := range 5 {
		sim := newSingletonCluster(t, 16, 2, 8, 6, seed)
		sim.copies = 0
		for i := 1; i < 8; i++ {
			sim.announceStop(i)
			sim.converge()
			sim.failTogether(topology.DownStopped, i)
			sim.converge()
			sim.join(i)
			sim.converge()
			sim.checkSingletonsSpread("after a restart")
		}
		if sim.copies > 0 {
			t.Errorf("seed %d: the restart has made %d copies", seed, sim.copies)
		}
	}
}

func TestSingletons_AvoidANodeThatDoesNotDeclareThem(t *testing.T) {
	t.Parallel()
	sim := newSingletonCluster(t, 16, 3, 2, 6, 0)
	sim.singletons = nil
	sim.join(2)
	sim.convergeAfterDelays()
	if got := sim.singletonsByNode(); !slices.Equal(got, []int{3, 3, 0}) {
		t.Errorf("the nodes have %v singletons", got)
	}
}

func TestSingletons_PinsWin(t *testing.T) {
	t.Parallel()
	sim := newSingletonCluster(t, 16, 3, 3, 3, 0)
	homes := sim.topo.Singletons
	for _, s := range homes[:2] {
		for _, to := range []int{1, 2} { // One of the moves fails if the partition is on that node already.
			if move, err := ManualMove(sim.topo, topology.PartitionID(s.Home), "", nodeID(to)); err == nil {
				sim.apply(move)
				for sim.ackHooks() {
				}
			}
		}
	}
	sim.converge()
	if got := sim.singletonsByNode(); got[2] != 2 || got[0]+got[1] != 1 {
		t.Errorf("the nodes have %v singletons, want the two pinned ones alone on the last", got)
	}
}

func TestSingletons_ReliefKeepsTheSpread(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		// Each of two nodes has two homes with the given loads, and a third partition with the load other.
		loads [2][2]float64
		other float64
		moves int
	}{
		"homes exchange their nodes":     {[2][2]float64{{50, 50}, {35, 35}}, 1, 2},
		"no home moves alone":            {[2][2]float64{{40, 40}, {0, 0}}, 0, 0},
		"another partition goes instead": {[2][2]float64{{40, 40}, {5, 5}}, 10, 1},
	} {
		sim := newSingletonCluster(t, 6, 2, 2, 4, 0)
		in := &Input{Topology: sim.topo, Memory: sim.memory}
		balancer := newPrimaryBalancer(in, newPlacementModel(in))
		problem := balancer.withLoads(slices.Repeat([]float64{test.other}, 6))
		var seen [2]int
		for i := range problem.Partitions {
			if p := &problem.Partitions[i]; balancer.singletons.running[i] != nil {
				p.Load = test.loads[p.Primary][seen[p.Primary]]
				seen[p.Primary]++
			}
		}
		moves := balancer.singletons.preserve(problem, func(p primaries.Problem) []primaries.Move {
			return primaries.Relieve(p, func(int32) bool { return true }, 10)
		})
		sim.apply(balancer.commands(moves, topology.ReasonLoad)...)
		for sim.ackHooks() {
		}
		if got := sim.singletonsByNode(); len(moves) != test.moves || !slices.Equal(got, []int{2, 2}) {
			t.Errorf("%s: after the moves %v, the nodes have %v singletons", name, moves, got)
		}
	}
}

func TestSingletons_SpreadAfterRandomOperations(t *testing.T) {
	t.Parallel()
	for seed := range 30 {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			h := &randomHistory{rng: rand.New(rand.NewPCG(uint64(seed), 3)), failing: make(map[int]bool), nodes: 4}
			h.simCluster = newSingletonCluster(t, 9+h.rng.IntN(24), 1+h.rng.IntN(3), h.nodes, 2+h.rng.IntN(14), seed)
			for range 30 {
				h.randomEvent()
				if seed%2 == 1 {
					h.randomDiskEvent()
				}
				for range h.rng.IntN(6) {
					h.apply(h.plan().Commands...)
					h.completeHooks()
				}
				if h.rng.IntN(4) == 0 {
					h.convergeWithFaults()
				}
			}
			h.recoverFromFaults()
			h.checkSingletonsSpread("at the end")
		})
	}
}

// Each process declares a random part of the singletons, so the spread competes with the preference for suitable nodes.
func TestSingletons_ConvergeWithMixedDeclarations(t *testing.T) {
	t.Parallel()
	for seed := range 20 {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			h := &randomHistory{rng: rand.New(rand.NewPCG(uint64(seed), 4)), failing: make(map[int]bool), nodes: 5}
			h.simCluster = newSingletonCluster(t, 4+h.rng.IntN(16), 1+h.rng.IntN(3), h.nodes, 2+h.rng.IntN(10), seed)
			all := h.singletons
			for range 20 {
				h.singletons = slices.DeleteFunc(slices.Clone(all), func(topology.Workload) bool {
					return h.rng.IntN(4) == 0
				})
				h.join(1 + h.rng.IntN(h.nodes-1))
				h.randomEvent()
				h.convergeWithFaults()
				h.advance(joinSeriesLimit)
				h.convergeWithFaults()
			}
		})
	}
}
