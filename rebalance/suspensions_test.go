package rebalance

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// fault says whether the jobs fail on a node in a partition.
type fault func(node, partition int) bool

func onNodes(nodes ...int) fault {
	return func(node, _ int) bool { return slices.Contains(nodes, node) }
}

func everywhere(int, int) bool { return true }

// reportFailures commits the reports that the active nodes would make.
func (sim *simCluster) reportFailures(fails fault) {
	for i := range 20 {
		n := sim.topo.Node(nodeID(i))
		if !sim.topo.Active(nodeID(i)) {
			continue
		}
		report := fsm.ReportProblems{Node: n.ID, Incarnation: n.Incarnation}
		for _, w := range n.Workloads {
			problem := topology.ServiceProblem{Kind: topology.ProblemJobFailing, Node: n.ID, Workload: w}
			for _, p := range slices.Backward(sim.topo.PartitionsOf(w)) {
				if p.Primary == n.ID && w.Kind != topology.WorkloadRoute && fails(i, p.Index) {
					problem.Partition = p.Index
					problem.Partitions++
				}
			}
			if problem.Partitions > 0 {
				report.Problems = append(report.Problems, problem)
			}
		}
		if !slices.Equal(n.Problems, report.Problems) {
			sim.apply(report)
		}
	}
}

// runWith lets the cluster run with a fault for the given time.
func (sim *simCluster) runWith(fails fault, duration time.Duration) {
	sim.t.Helper()
	step := max(time.Second, duration/200)
	for end := sim.now + duration; sim.now < end; sim.advance(step) {
		sim.reportFailures(fails)
		sim.converge()
	}
}

func (sim *simCluster) hasServiceProblem(kind topology.ProblemKind) bool {
	isOfKind := func(p topology.ServiceProblem) bool { return p.Kind == kind }
	return slices.ContainsFunc(sim.topo.ServiceProblems(), isOfKind)
}

func TestSuspension_RolesLeaveABrokenNodeUntilItRestarts(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ nodes, replicas int }{{2, 1}, {3, 1}, {3, 3}, {6, 2}} {
		t.Run(fmt.Sprint(test), func(t *testing.T) {
			sim := newWorkCluster(t, 12, test.replicas, test.nodes, importJob)
			sim.runWith(onNodes(1), suspensionDelay+2*time.Second)
			sim.wantPrimaries([]int{1}, 0)

			sim.memory = nil // Another node becomes the leader, and the broken one loses its lease for a moment.
			sim.failTogether(topology.DownSilence, 1)
			sim.apply(fsm.RegisterNode{Node: *sim.topo.Node(nodeID(1))})
			changes := sim.roleChanges()
			sim.runWith(onNodes(1), firstSuspension-time.Minute)
			if changes() > 0 || !sim.hasServiceProblem(topology.ProblemJobSuspended) {
				t.Fatalf("got %d changes of primary and the problems %v", changes(), sim.topo.ServiceProblems())
			}

			sim.join(1)
			sim.declare(1, importJob)
			sim.settle()
			sim.wantPrimaries([]int{1}, 12/test.nodes)
		})
	}
}

func TestSuspension_TriesTheNodeAgainLessAndLessOften(t *testing.T) {
	t.Parallel()
	sim := newWorkCluster(t, 6, 3, 3, importJob)
	sim.runWith(onNodes(1), 2*time.Hour) // The tries are after about 10, 30 and 70 minutes.
	if s := sim.topo.Node(nodeID(1)).Suspension(importJob); s.Count != 4 || s.IsLifted {
		t.Fatalf("got %+v, want the fourth suspension", s)
	}
	sim.runWith(onNodes(), time.Hour)
	if sim.wantPrimaries([]int{1}, 2); len(sim.topo.ServiceProblems()) > 0 {
		t.Errorf("got %v after the repair", sim.topo.ServiceProblems())
	}
}

func TestSuspension_NothingMoves(t *testing.T) {
	t.Parallel()
	for name, run := range map[string]func(*simCluster){
		"the nodes notice an outage and its end 12 s apart": func(sim *simCluster) {
			sim.runWith(onNodes(0), 12*time.Second)
			sim.runWith(onNodes(0, 1), 12*time.Second)
			sim.runWith(everywhere, time.Hour)
			sim.runWith(onNodes(1, 2), 12*time.Second)
			sim.runWith(onNodes(2), 28*time.Second)
			sim.runWith(onNodes(), time.Minute)
		},
		"most nodes fail":     func(sim *simCluster) { sim.runWith(onNodes(0, 1), time.Hour) },
		"one partition fails": func(sim *simCluster) { sim.runWith(func(_, p int) bool { return p == 4 }, time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			sim := newWorkCluster(t, 9, 3, 3, importJob)
			changes := sim.roleChanges()
			if run(sim); changes() > 0 || sim.hasServiceProblem(topology.ProblemJobSuspended) {
				t.Errorf("got %d changes of primary and the problems %v", changes(), sim.topo.ServiceProblems())
			}
		})
	}
}

func TestSuspension_SlowlyNoticedOutageEndsBalanced(t *testing.T) {
	t.Parallel()
	for _, nodes := range [][]int{{0, 1}, {0, 1, 2}, {0, 1, 2, 3, 4, 5}} {
		sim := newWorkCluster(t, 12, 2, len(nodes), importJob)
		for noticed := range nodes {
			sim.runWith(onNodes(nodes[:noticed+1]...), time.Minute)
			if busy := len(fsm.PrimaryCounts(sim.topo)); 2*busy < len(nodes) {
				t.Fatalf("only %d of %d nodes have primaries", busy, len(nodes))
			}
		}
		sim.wantPrimaries(nodes, slices.Repeat([]int{12 / len(nodes)}, len(nodes))...)
		changes := sim.roleChanges()
		if sim.runWith(everywhere, time.Hour); changes() > 0 {
			t.Errorf("%d roles have circulated among %d nodes", changes(), len(nodes))
		}
	}
}

// With one partition on each node, the first failure does not tell a broken node from a poison partition.
func TestSuspension_OnePartitionOnEachNode(t *testing.T) {
	t.Parallel()
	for replicas := 1; replicas <= 3; replicas++ {
		sim := newWorkCluster(t, 8, replicas, 8, importJob)
		poison := func(_, partition int) bool { return partition == 4 }
		epoch := sim.topo.Partitions[4].Epoch
		sim.runWith(poison, 5*time.Minute)
		changes := sim.roleChanges()
		sim.runWith(poison, 3*time.Hour)
		if moves := sim.topo.Partitions[4].Epoch - epoch; changes() > 0 || moves > 2*maxTries {
			t.Errorf("%d replicas: the partition has moved %d times, and %d roles late", replicas, moves, changes())
		}

		sim = newWorkCluster(t, 8, replicas, 8, importJob)
		sim.runWith(onNodes(3), 2*time.Minute)
		sim.wantPrimaries([]int{3}, 0)
	}
}

func TestSuspension_SingletonTriesThreeNodes(t *testing.T) {
	t.Parallel()
	for _, replicas := range []int{1, 3} {
		sim := newWorkCluster(t, 10, replicas, 5, billing)
		var tried []int
		record := func(fails func(node int) bool) fault {
			return func(node, _ int) bool {
				if len(tried) == 0 || tried[len(tried)-1] != node {
					tried = append(tried, node)
				}
				return fails(node)
			}
		}
		sim.runWith(record(func(node int) bool { return node == tried[0] }), 5*time.Minute)
		if len(tried) != 2 || sim.hasServiceProblem(topology.ProblemJobFailing) {
			t.Fatalf("the singleton has tried %v, want it to run on the second node", tried)
		}
		sim.runWith(record(func(int) bool { return true }), 3*time.Hour)
		if len(tried) != maxTries {
			t.Errorf("the singleton has tried %v, want %d nodes", tried, maxTries)
		}
		sim.wantPrimaries([]int{0, 1, 2, 3, 4}, 2, 2, 2, 2, 2)
	}
}

func TestSuspension_SingletonStaysOnTheOnlyNodeThatDeclaresIt(t *testing.T) {
	t.Parallel()
	sim := newWorkCluster(t, 6, 3, 3)
	sim.declare(1, importJob, billing)
	sim.settle()
	sim.runWith(everywhere, time.Hour)
	if p := sim.topo.PartitionsOf(billing)[0]; p.Primary != nodeID(1) {
		t.Errorf("the singleton has moved to %s", p.Primary)
	}
}
