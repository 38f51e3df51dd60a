package rebalance

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// setStorage gives the nodes a kind of storage.
func (sim *simCluster) setStorage(storage topology.Storage, nodes ...int) {
	for _, i := range nodes {
		sim.editNode(i, withStorage(storage))
	}
}

// withStorage returns a change that gives a record a kind of storage, and a store unless that is StorageNone.
func withStorage(storage topology.Storage) func(*topology.Node) {
	return func(n *topology.Node) {
		n.Storage, n.Hooks = storage, topology.HookTransition
		if storage == topology.StorageNone {
			n.Hooks = 0
		}
	}
}

func (sim *simCluster) announceStop(nodes ...int) {
	for _, i := range nodes {
		sim.apply(fsm.ExpectRestart{Node: nodeID(i), TTL: time.Hour})
	}
}

// failTogether commits the nodes as down in one entry.
func (sim *simCluster) failTogether(reason topology.DownReason, nodes ...int) {
	var failures fsm.FailNodes
	for _, i := range nodes {
		n := sim.topo.Node(nodeID(i))
		failures.Nodes = append(failures.Nodes,
			fsm.FailNode{Node: n.ID, UUID: n.UUID, Incarnation: n.Incarnation, Reason: reason})
		sim.setGossipState(i, topology.MemberDead, topology.EvidenceSilence)
	}
	sim.apply(failures)
}

// In each case, nodes 0 to 2 have all the data, and nodes 3 to 5 have just joined.
func TestStop_CopiesOnlyPartitionsThatWouldStopToo(t *testing.T) {
	t.Parallel()
	const all = 12 // partitions
	blue := []int{0, 1, 2}
	const none, volatile, durable = topology.StorageNone, topology.StorageVolatile, topology.StorageDurable
	for name, test := range map[string]struct {
		storage, newStorage        topology.Storage
		replicas                   int
		stopped, crashed, stopping []int
		paused                     bool
		copies                     int
	}{
		"blue/green":           {storage: durable, replicas: 3, stopping: blue, copies: all},
		"paused":               {storage: durable, replicas: 3, stopping: blue, paused: true, copies: all},
		"staggered":            {storage: durable, replicas: 3, stopped: []int{1, 2}, stopping: []int{0}, copies: all},
		"whole cluster":        {storage: volatile, replicas: 3, stopping: []int{0, 1, 2, 3, 4, 5}},
		"rolling restart":      {storage: volatile, replicas: 2, stopping: []int{0}},
		"one replica remains":  {storage: volatile, replicas: 3, stopping: []int{0, 1}, copies: all},
		"only copy on disk":    {storage: durable, replicas: 1, stopping: []int{0}},
		"only copy in memory":  {storage: volatile, replicas: 1, stopping: []int{0}, copies: all / 3},
		"no data":              {storage: none, replicas: 1, stopping: []int{0}, copies: all / 3},
		"survivor on disk":     {storage: durable, replicas: 3, crashed: []int{1, 2}, stopping: []int{0}, copies: all},
		"survivor in memory":   {storage: volatile, replicas: 3, crashed: []int{1, 2}, stopping: []int{0}, copies: all},
		"stateless successors": {storage: durable, newStorage: none, replicas: 3, stopping: blue},
	} {
		t.Run(name, func(t *testing.T) {
			sim := newBalancedCluster(t, all, test.replicas, 3)
			sim.advance(time.Minute)
			for i := 3; i < 6; i++ {
				sim.join(i)
				sim.topo.Node(nodeID(i)).Newcomer = false // Only the stop may cause copies.
			}
			sim.setStorage(test.storage, 0, 1, 2)
			sim.setStorage(cmp.Or(test.newStorage, test.storage), 3, 4, 5)
			if test.paused {
				sim.apply(fsm.PauseMoves{Pause: topology.Pause{Reason: topology.PauseOperator}})
			}
			sim.failTogether(topology.DownStopped, test.stopped...)
			sim.failTogether(topology.DownCrash, test.crashed...)
			sim.announceStop(test.stopping...)
			sim.copies = 0
			sim.converge()

			// Healing and balancing copy too, but the stop does not wait for them.
			if test.copies == 0 && sim.stopCopies != 0 || sim.copies < test.copies {
				t.Errorf("got %d copies, %d of them for the stop, want %d", sim.copies, sim.stopCopies, test.copies)
			}
			sim.failTogether(topology.DownStopped, test.stopping...)
			for _, p := range sim.topo.Partitions {
				if test.copies > 0 && (p.Primary == "" || p.Losses > 0) {
					t.Errorf("after the stop: %+v", p)
				}
			}
		})
	}
}

func TestStop_CopiesWhatWritesNeed(t *testing.T) {
	t.Parallel()
	sim := newTableCluster(t, 5)
	sim.announceStop(3, 4)
	sim.converge()
	sim.failTogether(topology.DownStopped, 3, 4)
	if below := sim.topo.BelowMinInSync(); below > 0 {
		t.Errorf("%d partitions refuse writes after the stop", below)
	}

	sim = newTableCluster(t, 3)
	sim.announceStop(1, 2)
	if source := fsm.HandoverSource(sim.topo, sim.topo.Partitions[0]); source != nil {
		t.Errorf("%s waits for a copy that no staying node can take", source.ID)
	}
}

func TestStop_LastNodeToAnnounceKeepsAllSuccessorsBusy(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 12, 3, 3)
	sim.settings.NodeCopies = 2
	sim.announceStop(0, 1)
	sim.converge() // Node 2 gets all primary roles.
	for i := 3; i < 6; i++ {
		sim.join(i)
	}
	sim.announceStop(2)
	if got := len(sim.plan().Commands); got != 6 {
		t.Errorf("got %d copies, want 2 for each of 3 successors", got)
	}
}

func TestStop_AbortsCopiesToNodesThatStopToo(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 12, 3, 3)
	sim.join(3)
	sim.announceStop(0, 1, 2)
	sim.apply(sim.plan().Commands...)
	if !slices.ContainsFunc(sim.topo.Partitions, hasMove) {
		t.Fatal("no copy has started")
	}
	sim.announceStop(3)
	sim.apply(sim.plan().Commands...)
	if slices.ContainsFunc(sim.topo.Partitions, hasMove) {
		t.Error("a replica is still moving to the stopping node")
	}
}

func TestDrain_CopiesEveryPartitionOnceBeforeAnyTwice(t *testing.T) {
	t.Parallel()
	const partitions = 12
	sim := newBalancedCluster(t, partitions, 3, 3)
	sim.settings.ClusterCopies = 1 // one copy at a time
	for i := range 3 {
		sim.join(3 + i)
		sim.apply(fsm.SetIntent{Node: nodeID(i), Intent: topology.IntentLeave})
	}
	sim.copies = 0
	for round := 0; sim.copies < partitions && round < 100*partitions; round++ {
		sim.apply(sim.plan().Commands...)
		sim.ackHooks()
	}
	for _, p := range sim.topo.Partitions {
		if p.Replica(nodeID(3)) == nil && p.Replica(nodeID(4)) == nil && p.Replica(nodeID(5)) == nil {
			t.Errorf("after %d copies, %s is only on leaving nodes", sim.copies, p.ID)
		}
	}
}
