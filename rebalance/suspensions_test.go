package rebalance

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

var (
	suspensionDelay, firstSuspension = timing(topology.SuspendedJob)
	_, laggingWait                   = timing(topology.SuspendedLagging)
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
			if changes() > 0 || !sim.hasSuspension() {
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
	sim.runWith(onNodes(1), 2*time.Hour) // The tries are after about 5, 25 and 105 minutes.
	if s := sim.topo.Node(nodeID(1)).Suspension; s.Relapses != 3 || !s.InForce() {
		t.Fatalf("got %+v, want the fourth suspension", s)
	}
	sim.runWith(onNodes(), 6*time.Hour)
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
		"most nodes fail": func(sim *simCluster) { sim.runWith(onNodes(0, 1), time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			sim := newWorkCluster(t, 9, 3, 3, importJob)
			changes := sim.roleChanges()
			if run(sim); changes() > 0 || sim.hasSuspension() {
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
		sim.runWith(everywhere, firstSuspension)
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
		sim.runWith(record(func(node int) bool { return node == tried[0] }), 2*time.Minute)
		if len(tried) != 2 || sim.hasServiceProblem(topology.ProblemJobFailing) {
			t.Fatalf("the singleton has tried %v, want it to run on the second node", tried)
		}
		sim.runWith(record(func(int) bool { return true }), 3*time.Hour)
		if len(tried) != maxTries {
			t.Errorf("the singleton has tried %v, want %d nodes", tried, maxTries)
		}
		sim.runWith(onNodes(), time.Minute)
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

func (sim *simCluster) hasSuspension() bool {
	return slices.ContainsFunc(sim.topo.Nodes, func(n *topology.Node) bool { return n.Suspension.InForce() })
}

func (sim *simCluster) suspendedNodes() (nodes []int) {
	for i := range len(sim.topo.Nodes) {
		if sim.topo.Node(nodeID(i)).Suspension.InForce() {
			nodes = append(nodes, i)
		}
	}
	return nodes
}

func TestSuspension_FailingJobMovesOnlyItsPartition(t *testing.T) {
	t.Parallel()
	for _, follows := range []bool{false, true} {
		sim := newWorkCluster(t, 9, 3, 3, importJob)
		before := sim.topo
		fails := func(node, p int) bool { return p == 4 && (follows || nodeID(node) == before.Partitions[4].Primary) }
		wantMoves := uint64(1)
		if sim.runWith(fails, 3*time.Minute); follows {
			sim.runWith(fails, 3*time.Hour)
			wantMoves = maxTries - 1
		}
		for i, p := range sim.topo.Partitions {
			if moves := p.Epoch - before.Partitions[i].Epoch; (i == 4 && moves != wantMoves) || (i != 4 && moves > 0) {
				t.Errorf("the failure follows: %v: %s has moved %d times", follows, p.ID, moves)
			}
		}
		sim.runWith(onNodes(), firstSuspension)
		sim.wantPrimaries([]int{0, 1, 2}, 3, 3, 3)
	}
}

// accuse commits that a node cannot call its peers, or without a kind that it has evicted them.
func (sim *simCluster) accuse(node int, kind topology.ProblemKind, peers ...int) {
	report := fsm.ReportProblems{Node: nodeID(node), Incarnation: 1}
	for _, peer := range peers {
		problem := topology.ServiceProblem{Kind: kind, Node: report.Node, Peer: nodeID(peer)}
		if kind == topology.ProblemForwardsFailing {
			problem.Workload = topology.Workload{Kind: topology.WorkloadRoute, Name: "rooms"}
		}
		report.Problems = append(report.Problems, problem)
		for _, p := range sim.topo.Partitions {
			if r := p.Replica(problem.Peer); kind == "" && r != nil && p.Primary == report.Node {
				sim.apply(fsm.MarkReplica{Partition: p.Index, Epoch: p.Epoch, Node: r.Node, Session: r.Session})
			}
		}
	}
	if kind != "" {
		sim.apply(report)
	}
}

func TestSuspension_WhomTheReportsOfPeersSuspend(t *testing.T) {
	t.Parallel()
	const evicted, cut, failing = "", topology.ProblemDisconnected, topology.ProblemForwardsFailing
	for name, test := range map[string]struct {
		nodes   int
		kind    topology.ProblemKind
		accused [][]int // by accuser
		want    []int
	}{
		"a cut between two nodes":      {3, cut, [][]int{{1}, {0}}, nil},
		"a cut from half of the peers": {5, cut, [][]int{{1, 2}, {0}, {0}}, []int{0}},
		"only two peers call a node":   {5, cut, [][]int{{2}, {2}}, []int{2}},
		"only two cut-off nodes call":  {6, cut, [][]int{{2, 3, 4}, {2, 3, 4}}, nil},
		"two nodes are cut off":        {6, cut, [][]int{{2, 3, 4}, {2, 3, 4}, {0, 1}, {0, 1}, {0, 1}}, []int{0, 1}},
		"two zones evict each other":   {4, evicted, [][]int{{2, 3}, {2, 3}, {0, 1}, {0, 1}}, nil},
		"two of four nodes are slow":   {4, evicted, [][]int{{2, 3}, {2, 3}}, []int{2, 3}},
		"a cut from most peers":        {5, cut, [][]int{{1, 2, 3}, {0}, {0}, {0}}, []int{0}},
		"most peers fail to forward":   {3, failing, [][]int{{2}, {2}}, []int{2}},
		"one primary evicts all nodes": {3, evicted, [][]int{{1, 2}}, nil},
		"most primaries evict a node":  {3, evicted, [][]int{{2}, {2}, {0, 1}}, []int{2}},
		"only two primaries have load": {10, evicted, [][]int{{2}, {2}}, []int{2}},
		"two slow nodes evict another": {5, evicted, [][]int{{2}, {2}, {0, 1}, {0, 1}, {0, 1}}, []int{0, 1}},
	} {
		sim := newBalancedCluster(t, 20, test.nodes, test.nodes)
		for node, peers := range test.accused {
			sim.accuse(node, test.kind, peers...)
		}
		if out := sim.plan(); len(out.Commands) > 0 {
			t.Errorf("%s: got %+v before the evidence has lasted", name, out.Commands)
		}
		sim.advance(2 * time.Second)
		if sim.converge(); !slices.Equal(sim.suspendedNodes(), test.want) {
			t.Errorf("%s: the nodes %v are suspended, want %v", name, sim.suspendedNodes(), test.want)
		}
		sim.wantPrimaries(test.want, make([]int, len(test.want))...)
	}
}

func TestSuspension_FailingRequestsDoNotChaseTheRoles(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 6, 3, 3)
	for _, owner := range []int{0, 1} {
		sim.accuse(1-owner, topology.ProblemForwardsFailing, owner)
		sim.accuse(2, topology.ProblemForwardsFailing, owner)
		sim.converge()
		sim.advance(3 * time.Second)
		if sim.converge(); !slices.Equal(sim.suspendedNodes(), []int{0}) {
			t.Fatalf("the nodes %v are suspended, want only the first owner", sim.suspendedNodes())
		}
	}
}

func TestSuspension_WaitGrowsAcrossLeadersUntilGoodService(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 6, 3, 3)
	relapse := func(wait time.Duration) {
		t.Helper()
		sim.memory = nil // Another node becomes the leader.
		sim.evict(1)
		sim.plan()
		for _, step := range []time.Duration{time.Second, wait - time.Second} {
			sim.advance(step)
			sim.converge()
			sim.wantPrimaries([]int{1}, 0)
		}
		sim.advance(time.Second)
		sim.converge()
		sim.wantPrimaries([]int{1}, 1)
		sim.advance(minTrial + time.Second)
		sim.converge()
		sim.wantPrimaries([]int{1}, 2)
	}
	for _, seconds := range []int{10, 40, 160, 640, 640} {
		relapse(time.Duration(seconds) * time.Second)
	}
	sim.advance(probationPeriod)
	sim.converge()
	relapse(laggingWait)
}

func TestSuspension_FullDiskRemainsTheReasonForMissedWrites(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 6, 3, 3)
	sim.impair(1, topology.ImpairmentDiskFull)
	sim.evict(1)
	sim.plan()
	sim.advance(time.Second)
	if sim.converge(); sim.topo.Node(nodeID(1)).Suspension.Reason != "disk full" {
		t.Errorf("got %+v", sim.topo.Node(nodeID(1)).Suspension)
	}
}

func TestSuspension_StuckDiskYieldsToASlowOne(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 6, 2, 2)
	sim.impair(0, topology.ImpairmentDiskSlow)
	sim.impair(1, topology.ImpairmentDiskStuck)
	sim.converge()
	sim.wantPrimaries([]int{0, 1}, 6, 0)
}

func TestSuspension_OnlyTimeWithEvidenceCounts(t *testing.T) {
	t.Parallel()
	const step = 100 * time.Millisecond
	for name, test := range map[string]struct {
		holds, period time.Duration
		want          bool
	}{
		"a firewall reloads every 8 s": {1500 * time.Millisecond, 8 * time.Second, false},
		"a firewall reloads every 4 s": {time.Second, 4 * time.Second, false},
		"the link fails half the time": {time.Second, 2 * time.Second, true},
		"the link flaps quickly":       {2 * step, 5 * step, true},
	} {
		sim, got := newBalancedCluster(t, 3, 3, 3), false
		for elapsed := time.Duration(0); elapsed < 30*time.Second; elapsed += step {
			var accused []int
			if elapsed%test.period < test.holds {
				accused = []int{1}
			}
			sim.accuse(0, topology.ProblemDisconnected, accused...)
			sim.accuse(2, topology.ProblemDisconnected, accused...)
			sim.converge()
			got = got || sim.hasSuspension()
			sim.advance(step)
			sim.converge()
		}
		if got != test.want {
			t.Errorf("%s: the node was suspended: %v, want %v", name, got, test.want)
		}
	}
}

// The last node to stop has no quorum to record that, so it is still active when the others return.
func TestSuspension_WaitsUntilASilentNodeRenewsItsLease(t *testing.T) {
	t.Parallel()
	sim := newOwnStoreCluster(t, 8, 3)
	process := sim.topo.Node(nodeID(2)).Process()
	sim.leases[process] = Lease{Remaining: 2 * time.Second}
	sim.missWrites(2, nodeID(0), nodeID(1))
	sim.plan()
	sim.advance(time.Second)
	if sim.apply(sim.plan().Commands...); sim.hasSuspension() {
		t.Fatalf("got %+v for a node that may not be running", sim.topo.Node(nodeID(2)).Suspension)
	}
	sim.leases[process] = Lease{Renewing: true}
	if sim.apply(sim.plan().Commands...); !sim.hasSuspension() {
		t.Error("a running node has missed writes, and is not suspended")
	}
}
