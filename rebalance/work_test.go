package rebalance

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

var (
	rooms     = topology.Workload{Kind: topology.WorkloadRoute, Name: "rooms"}
	importJob = topology.Workload{Kind: topology.WorkloadJob, Name: "import"}
	mailJob   = topology.Workload{Kind: topology.WorkloadJob, Name: "mail"}
	billing   = topology.Workload{Kind: topology.WorkloadSingleton, Name: "billing"}
)

// declare lets the running process of node i declare further workloads. Without a store, it gets StorageNone.
func (sim *simCluster) declare(i int, workloads ...topology.Workload) {
	n := *sim.topo.Node(nodeID(i))
	for _, w := range workloads {
		if !n.Declares(w) {
			n.Workloads = append(slices.Clip(n.Workloads), w)
		}
	}
	if !n.DeclaresStore {
		n.StorageOption = topology.StorageNone
	}
	sim.apply(fsm.RegisterNode{Node: n})
}

// settle converges, and again after the delays for joins and declarations.
func (sim *simCluster) settle() {
	sim.t.Helper()
	sim.converge()
	sim.advance(maxJoinDelay)
	sim.converge()
}

// newWorkCluster returns a balanced cluster in which all nodes declare the given workloads.
func newWorkCluster(t *testing.T, partitions, replicas, nodes int, workloads ...topology.Workload) *simCluster {
	sim := newSimCluster(t, partitions, replicas, nodes)
	for i := range nodes {
		if len(workloads) > 0 {
			sim.declare(i, workloads...)
		}
	}
	sim.settle()
	return sim
}

// addData makes the program of every node stateful.
func (sim *simCluster) addData() {
	for _, record := range sim.topo.Nodes {
		n := *record
		withStorage(topology.StorageDurable)(&n)
		sim.apply(fsm.RegisterNode{Node: n})
	}
}

// primariesOn returns the number of primaries on each of the given nodes.
func (sim *simCluster) primariesOn(nodes ...int) (counts []int) {
	for _, i := range nodes {
		counts = append(counts, fsm.PrimaryCounts(sim.topo)[nodeID(i)])
	}
	return counts
}

func (sim *simCluster) wantPrimaries(nodes []int, want ...int) {
	sim.t.Helper()
	if got := sim.primariesOn(nodes...); !slices.Equal(got, want) {
		sim.t.Fatalf("the nodes %v have %v primaries, want %v", nodes, got, want)
	}
}

// roleChanges returns a function that counts the changes of primary since this call.
func (sim *simCluster) roleChanges() func() int {
	sum := func() (epochs int) {
		for _, p := range sim.topo.Partitions {
			epochs += int(p.Epoch)
		}
		return epochs
	}
	before := sum()
	return func() int { return sum() - before }
}

func TestWork_AllPartitionsGoToTheWorkers(t *testing.T) {
	t.Parallel()
	for replicas := 1; replicas <= 3; replicas++ {
		for _, test := range []struct {
			workers, web int
			shared       []topology.Workload
		}{{3, 2, nil}, {3, 10, nil}, {2, 10, nil}, {1, 10, nil}, {3, 10, []topology.Workload{rooms}}} {
			t.Run(fmt.Sprint(replicas, test), func(t *testing.T) {
				sim := newWorkCluster(t, 24, replicas, test.workers+test.web, test.shared...)
				workers := []int{0, 1, 2}[:test.workers]
				for _, i := range workers {
					sim.declare(i, importJob)
				}
				preview, err := Preview(sim.topo, topology.Scenario{}, topology.Settings{})
				isForWork := func(m topology.PlannedMove) bool { return m.Reason == topology.ReasonWork }
				if err != nil || len(preview.Violations) > 0 || !slices.ContainsFunc(preview.Moves, isForWork) {
					t.Fatalf("Preview = %+v, %v; want moves for the work, and no violations", preview, err)
				}
				sim.settle()
				sim.wantPrimaries(workers, slices.Repeat([]int{24 / test.workers}, test.workers)...)

				changes := sim.roleChanges()
				sim.join(test.workers + test.web)
				sim.settle()
				if changes() > 0 {
					t.Errorf("another web pod has moved %d roles", changes())
				}
			})
		}
	}
}

func TestWork_FirstPlacementAndFailoverPreferTheWorkers(t *testing.T) {
	t.Parallel()
	for _, replicas := range []int{1, 3} {
		sim := newSimCluster(t, 12, replicas, 5)
		sim.declare(3, importJob)
		sim.declare(4, importJob)
		sim.apply(sim.plan().Commands...)
		sim.wantPrimaries([]int{3, 4}, 6, 6)
		sim.settle()

		changes := sim.roleChanges()
		sim.failTogether(topology.DownCrash, 3)
		sim.converge()
		if sim.wantPrimaries([]int{4}, 12); changes() != 6 {
			t.Errorf("the failover with %d replicas has changed %d roles, want 6", replicas, changes())
		}
	}
}

func TestWork_HandoverPrefersAWorker(t *testing.T) {
	t.Parallel()
	sim := newWorkCluster(t, 12, 3, 3)
	sim.declare(1, importJob)
	sim.declare(2, importJob)
	sim.settle()
	changes := sim.roleChanges()
	sim.apply(fsm.ExpectRestart{Node: nodeID(1), TTL: time.Minute})
	sim.converge()
	if sim.wantPrimaries([]int{2}, 12); changes() != 6 {
		t.Errorf("the handover has changed %d roles, want 6", changes())
	}
}

func TestWork_CanaryGetsOnlyTheRolesOfItsReplicas(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		nodes, replicas int
		hasData         bool
	}{{4, 1, true}, {4, 3, true}, {10, 1, false}, {10, 3, false}} {
		sim := newWorkCluster(t, 20, test.replicas, test.nodes, rooms)
		if test.hasData {
			sim.addData()
		}
		copies := sim.copies
		sim.declare(1, importJob)
		sim.settle()
		sim.wantPrimaries([]int{1}, 20*test.replicas/test.nodes)
		if sim.copies != copies {
			t.Errorf("%+v: the canary has caused %d copies", test, sim.copies-copies)
		}
	}
}

func TestWork_BalancingKeepsDataOnAWorker(t *testing.T) {
	t.Parallel()
	for _, replicas := range []int{1, 2} {
		sim := newWorkCluster(t, 12, replicas, 2, importJob)
		sim.addData()
		for i := 2; i < 8; i++ {
			sim.join(i)
		}
		sim.settle()
		if got := sim.primariesOn(0, 1); got[0]+got[1] != 12 {
			t.Errorf("with %d replicas, the workers have %v of 12 primaries", replicas, got)
		}
		sim.join(8)
		sim.declare(8, importJob)
		sim.addData()
		sim.settle()
		if sim.primariesOn(8)[0] == 0 {
			t.Errorf("with %d replicas, a new worker has no primaries", replicas)
		}
	}
}

func TestWork_NothingMoves(t *testing.T) {
	t.Parallel()
	for name, event := range map[string]func(*simCluster){
		"the nodes declare a job one after the other": func(sim *simCluster) {
			for i := range 4 {
				sim.declare(i, importJob)
				sim.converge()
				sim.advance(time.Second)
			}
		},
		"two kinds of workers declare one job each": func(sim *simCluster) {
			for i := range 4 {
				sim.declare(i, []topology.Workload{importJob, mailJob}[i%2])
			}
		},
		"rebalancing is paused": func(sim *simCluster) {
			sim.apply(fsm.PauseMoves{Pause: topology.Pause{Reason: topology.PauseOperator}})
			sim.declare(1, importJob)
		},
	} {
		t.Run(name, func(t *testing.T) {
			sim := newWorkCluster(t, 16, 2, 4)
			changes, copies := sim.roleChanges(), sim.copies
			event(sim)
			sim.settle()
			if changes() > 0 || sim.copies > copies {
				t.Errorf("got %d changes of primary and %d copies, want none", changes(), sim.copies-copies)
			}
		})
	}
}

func TestWork_SingletonMovesOnlyItsPartition(t *testing.T) {
	t.Parallel()
	for i := range 10 {
		sim := newWorkCluster(t, 20, 1, 10, rooms)
		sim.declare(i, billing)
		sim.settle()
		if p := sim.topo.PartitionsOf(billing)[0]; p.Primary != nodeID(i) {
			t.Errorf("the singleton of node %d belongs to %s", i, p.Primary)
		}
		sim.wantPrimaries([]int{i}, 2)
	}
}

func TestWork_PinBeatsThePreference(t *testing.T) {
	t.Parallel()
	for _, replicas := range []int{1, 3} {
		sim := newWorkCluster(t, 12, replicas, 3)
		sim.declare(1, importJob)
		sim.settle()
		move, err := ManualMove(sim.topo, topology.PartitionID(0), "", nodeID(2))
		if err != nil {
			t.Fatal(err)
		}
		sim.apply(move)
		sim.settle()
		sim.wantPrimaries([]int{1, 2}, 11, 1)
	}
}

func TestWork_RolloutDoesNotFlap(t *testing.T) {
	t.Parallel()
	const partitions, nodes = 30, 5
	sim := newWorkCluster(t, partitions, 3, nodes, rooms)
	for _, program := range [][]topology.Workload{{rooms, importJob}, {rooms}} {
		changes := sim.roleChanges()
		for i := range nodes {
			sim.apply(fsm.ExpectRestart{Node: nodeID(i), TTL: time.Minute})
			sim.converge()
			sim.failTogether(topology.DownStopped, i)
			sim.join(i)
			sim.converge()
			sim.declare(i, program...)
			sim.settle()
		}
		// A restart of all nodes moves every role twice. The work may double that.
		if sim.wantPrimaries([]int{0, 1, 2, 3, 4}, 6, 6, 6, 6, 6); changes() > 4*partitions {
			t.Errorf("the rollout of %v has changed %d roles", program, changes())
		}
	}
}

func TestWork_PreviewAssumesThatAddedNodesAreWorkers(t *testing.T) {
	t.Parallel()
	sim := newWorkCluster(t, 12, 1, 3)
	sim.declare(2, importJob)
	sim.settle()
	added := topology.Node{ID: "new", Weight: 1}
	preview, err := Preview(sim.topo, topology.Scenario{Add: []topology.Node{added}}, topology.Settings{})
	if err != nil || len(preview.Moves) != 6 {
		t.Errorf("Preview = %+v, %v; want 6 moves", preview.Moves, err)
	}
}
