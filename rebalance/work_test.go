package rebalance

import (
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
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
	if !n.DeclaresStore() {
		n.Storage = topology.StorageNone
	}
	sim.apply(fsm.RegisterNode{Node: n})
}

// settle converges, and again after the delays for joins and declarations.
func (sim *simCluster) settle() {
	sim.t.Helper()
	sim.converge()
	sim.advance(joinSeriesLimit)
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

func TestWork_NothingMoves(t *testing.T) {
	t.Parallel()
	for name, event := range map[string]func(*simCluster){
		"the nodes declare a singleton one after the other": func(sim *simCluster) {
			for i := range 4 {
				sim.declare(i, billing)
				sim.converge()
				sim.advance(time.Second)
			}
		},
		"two kinds of workers declare one job each": func(sim *simCluster) {
			for i := range 4 {
				sim.declare(i, []topology.Workload{importJob, mailJob}[i%2])
			}
		},
		"one node declares a route and a job": func(sim *simCluster) { sim.declare(1, rooms, importJob) },
		"rebalancing is paused": func(sim *simCluster) {
			sim.apply(fsm.PauseMoves{Pause: topology.Pause{Reason: topology.PauseOperator}})
			sim.declare(1, billing)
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
		sim := newWorkCluster(t, 12, replicas, 3, rooms)
		sim.declare(1, billing)
		sim.settle()
		if p := sim.topo.PartitionsOf(billing)[0]; p.Primary != nodeID(1) {
			t.Fatalf("the home is on %s, want node 1", p.Primary)
		}
		move, err := ManualMove(sim.topo, sim.topo.PartitionsOf(billing)[0].ID, "", nodeID(2))
		if err != nil {
			t.Fatal(err)
		}
		sim.apply(move)
		sim.settle()
		if p := sim.topo.PartitionsOf(billing)[0]; p.Primary != nodeID(2) {
			t.Errorf("the pinned home has moved to %s", p.Primary)
		}
	}
}

func TestWork_CanaryGetsItsShare(t *testing.T) {
	t.Parallel()
	for _, program := range [][]topology.Workload{{rooms}, {rooms, importJob, mailJob}, {rooms, importJob, billing}} {
		for _, replicas := range []int{1, 3} {
			sim := newWorkCluster(t, 16, replicas, 3, rooms, importJob)
			sim.join(3)
			sim.declare(3, program...)
			sim.settle()
			sim.wantPrimaries([]int{0, 1, 2, 3}, 4, 4, 4, 4)
		}
	}
}

func TestWork_PreviewAssumesThatAddedNodesHaveTheStore(t *testing.T) {
	t.Parallel()
	sim := newWorkCluster(t, 12, 1, 3, rooms)
	sim.addData()
	added := topology.Node{ID: "new", Weight: 1}
	preview, err := Preview(sim.topo, topology.Scenario{Add: []topology.Node{added}}, topology.Settings{})
	if err != nil || len(preview.Moves) != 3 {
		t.Errorf("Preview = %+v, %v; want 3 moves", preview.Moves, err)
	}
}
