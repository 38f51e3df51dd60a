package rebalance

import (
	"fmt"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// newStatelessCluster returns four stateless nodes. Its only partition is in-sync on nodes 1 to replicas.
func newStatelessCluster(t *testing.T, replicas int) *simCluster {
	sim := newSimCluster(t, 1, replicas, 4)
	sim.setStorage(topology.StorageNone, 0, 1, 2, 3)
	sim.apply(fsm.Place{Partition: 0, Replicas: []string{nodeID(1), nodeID(2), nodeID(3)}[:replicas]})
	sim.ackHooks()
	return sim
}

// restartAs registers the next incarnation of node i, with a changed record.
func (sim *simCluster) restartAs(i int, change func(*topology.Node)) {
	n := *sim.topo.Node(nodeID(i))
	n.Incarnation++
	change(&n)
	sim.members["u-"+n.ID] = topology.Member{
		NodeID: n.ID, UUID: n.UUID, Incarnation: n.Incarnation, State: topology.MemberAlive,
	}
	sim.leases[n.Process()] = Lease{Renewing: true}
	sim.apply(fsm.RegisterNode{Node: n})
}

func TestStateless_PartitionStartsOnAnyNodeWithoutLoss(t *testing.T) {
	t.Parallel()
	for replicas := 1; replicas <= 3; replicas++ {
		for _, reason := range []topology.DownReason{topology.DownStopped, topology.DownCrash, topology.DownSilence} {
			t.Run(fmt.Sprint(replicas, "/", reason), func(t *testing.T) {
				sim := newStatelessCluster(t, replicas)
				sim.failTogether(reason, 1, 2, 3)
				sim.converge()
				if p := sim.topo.Partitions[0]; p.Primary != nodeID(0) || p.Epoch != 2 || p.Losses != 0 {
					t.Errorf("got %+v, want it on node 0 in epoch 2, without a loss", p)
				}
			})
		}
	}
}

func TestStateless_PartitionWaitsForTheOldLease(t *testing.T) {
	t.Parallel()
	sim := newStatelessCluster(t, 1)
	sim.apply(fsm.PauseMoves{Pause: topology.Pause{Reason: topology.PauseOperator}})
	sim.setGossipState(1, topology.MemberDead, topology.EvidenceSilence)
	for _, lease := range []Lease{{Remaining: time.Second}, {Expired: true}} {
		sim.leases[sim.topo.Node(nodeID(1)).Process()] = lease
		sim.converge()
		if p := sim.topo.Partitions[0]; p.Primary == "" || (p.Primary != nodeID(1)) != lease.Expired {
			t.Errorf("with the lease %+v, the primary is %q", lease, p.Primary)
		}
	}
}

// A failover does not wait to learn whether the nodes without replicas have failed too.
func TestStateless_PartitionAvoidsSilentNodesWithoutReplicas(t *testing.T) {
	t.Parallel()
	for _, survivor := range []int{0, 2, 3} {
		sim := newStatelessCluster(t, 1)
		sim.failTogether(topology.DownSilence, 1)
		for _, n := range sim.topo.Nodes {
			sim.leases[n.Process()] = Lease{Remaining: time.Second, Renewing: n.ID == nodeID(survivor)}
		}
		sim.apply(sim.plan().Commands...)
		if got := sim.topo.Partitions[0].Primary; got != nodeID(survivor) {
			t.Errorf("the primary is %q, want %s, which alone renews its lease", got, nodeID(survivor))
		}
	}
}

func TestStateless_NewDataDirTakesOverWithoutLoss(t *testing.T) {
	t.Parallel()
	sim := newStatelessCluster(t, 1)
	sim.failTogether(topology.DownCrash, 1)
	sim.restartAs(1, func(n *topology.Node) { n.UUID = "new" })
	if p := sim.topo.Partitions[0]; p.Primary != nodeID(1) || p.Epoch != 2 || p.Losses != 0 {
		t.Errorf("got %+v, want it on node 1 in epoch 2, without a loss", p)
	}
}

func TestStateless_OtherProgramsWaitForTheirDisks(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*topology.Node){
		"a store": withStorage(topology.StorageDurable),
		"only a singleton": func(n *topology.Node) {
			n.Storage, n.Workloads = topology.StorageDurable, []topology.Workload{billing}
		},
	} {
		t.Run(name, func(t *testing.T) {
			sim := newStatelessCluster(t, 1)
			sim.restartAs(1, change)
			sim.failTogether(topology.DownCrash, 1)
			for range 2 {
				sim.converge()
				sim.advance(time.Hour)
			}
			if p := sim.topo.Partitions[0]; p.Primary != "" || p.Replica(nodeID(1)) == nil {
				t.Errorf("got %+v, want it to wait for node 1", p)
			}
		})
	}
}

// The canary fails first, so the last in-sync replica has no data, and the only disk is out of sync.
func TestStateless_PartitionResumesFromTheDiskOfACanary(t *testing.T) {
	t.Parallel()
	sim := newStatelessCluster(t, 2)
	sim.setStorage(topology.StorageDurable, 1)
	sim.failTogether(topology.DownCrash, 1)
	sim.failTogether(topology.DownCrash, 2)
	sim.converge()
	sim.advance(time.Hour)
	sim.converge()
	if p := sim.topo.Partitions[0]; p.Primary != "" {
		t.Fatalf("got %+v, want it to wait for the canary", p)
	}
	sim.restartAs(1, func(*topology.Node) {})
	sim.apply(sim.plan().Commands...)
	if p := sim.topo.Partitions[0]; p.Primary != nodeID(1) {
		t.Errorf("got %+v, want it on the canary", p)
	}
}

// Thirty nodes without storage need one round of moves for each replica of a partition, and few for the primary roles.
func TestStateless_FormationCopiesNothing(t *testing.T) {
	t.Parallel()
	sim := newSimCluster(t, 256, 3, 0)
	sim.customize = func(_ int, n *topology.Node) { n.Storage = topology.StorageNone }
	sim.join(0)
	sim.converge()
	for i := range 29 {
		sim.join(i + 1)
	}
	sim.plan()
	before := sim.index
	sim.converge()
	sim.checkHealthy(t, "thirty nodes")
	if entries := sim.index - before; entries > 20 {
		t.Errorf("balancing took %d log entries, want at most 20", entries)
	}
}

// A move skips the copy only if no node of the partition can have data. It never skips the handover of a primary.
func TestStateless_MoveSkipsOnlyTheCopy(t *testing.T) {
	t.Parallel()
	const stateless, stateful = topology.StorageNone, topology.StorageDurable
	route := []topology.Workload{{Kind: topology.WorkloadRoute, Name: "api"}}
	for _, tc := range []struct {
		name      string
		storage   [3]topology.Storage // of the primary, the other replica and the target
		workloads []topology.Workload
		from      int
		want      topology.MoveStage
	}{
		{"replica", [3]topology.Storage{stateless, stateless, stateless}, route, 1, topology.StageSettle},
		{"primary", [3]topology.Storage{stateless, stateless, stateless}, nil, 0, topology.StageRevoke},
		{"primary with a route", [3]topology.Storage{stateless, stateless, stateless}, route, 0, topology.StageRelease},
		{"target with a hook", [3]topology.Storage{stateless, stateless, stateful}, nil, 1, topology.StagePrepare},
		{"holder with a hook", [3]topology.Storage{stateful, stateless, stateless}, nil, 1, topology.StagePrepare},
	} {
		t.Run(tc.name, func(t *testing.T) {
			sim := newSimCluster(t, 1, 2, 0)
			sim.customize = func(i int, n *topology.Node) { n.Storage, n.Workloads = tc.storage[i], tc.workloads }
			for i := range tc.storage {
				sim.join(i)
			}
			sim.apply(fsm.Place{Partition: 0, Replicas: []string{nodeID(0), nodeID(1)}})
			sim.ackHooks()
			sim.apply(replicaMove(sim.topo.Partitions[0], nodeID(tc.from), nodeID(2), topology.ReasonBalance))
			if p := sim.topo.Partitions[0]; p.Move == nil || p.Move.Stage != tc.want || p.Primary != nodeID(0) {
				t.Errorf("got the move %+v and the primary %s, want %v and node 0", p.Move, p.Primary, tc.want)
			}
		})
	}
}

func TestStateless_RestartCannotKeepTheReplicasOfAStore(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		replicas    int
		stores      []int
		wantRefused bool
	}{
		"all nodes have the store":      {2, []int{0, 1, 2, 3}, true},
		"the node has the only replica": {1, []int{0, 1, 2, 3}, true},
		"a canary is rolled back":       {1, []int{1}, false},
		"two canaries are rolled back":  {3, []int{1, 2}, false},
	} {
		sim := newStatelessCluster(t, test.replicas)
		sim.setStorage(topology.StorageDurable, test.stores...)
		restarted := *sim.topo.Node(nodeID(1))
		withStorage(topology.StorageNone)(&restarted)
		if _, err := fsm.CheckStores(sim.topo, &restarted); (err != nil) != test.wantRefused {
			t.Errorf("%s: got %v, want refused = %t", name, err, test.wantRefused)
		}
	}
}

func TestStateless_OnlyAStoreTakesOverFromAStore(t *testing.T) {
	t.Parallel()
	store, none := topology.Node{Hooks: topology.HookTransition}, topology.Node{Storage: topology.StorageNone}
	onlyRoutes := topology.Node{Workloads: []topology.Workload{rooms}}
	for name, test := range map[string]struct {
		stopping, successor topology.Node
		want                bool
	}{
		"the same program":           {store, store, true},
		"a canary has StorageNone":   {store, none, false},
		"a canary lacks the store":   {store, onlyRoutes, false},
		"a rollout adds StorageNone": {onlyRoutes, none, true},
	} {
		test.successor.State = topology.NodeActive
		if got := fsm.CanTakeOverFrom(&test.successor, &test.stopping); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}
