package rebalance

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// moveByHand makes a manual move, and lets the planner react to it.
func (sim *simCluster) moveByHand(partition int, from, to string) {
	sim.t.Helper()
	move, err := ManualMove(sim.topo, topology.PartitionID(partition), from, to)
	if err != nil {
		sim.t.Fatal(err)
	}
	sim.apply(move)
	sim.converge()
}

// pinPrimary makes node i the pinned primary of a partition that another node leads, and returns that partition.
func (sim *simCluster) pinPrimary(i int) (partition int) {
	sim.t.Helper()
	partition = slices.IndexFunc(sim.topo.Partitions, func(p *topology.Partition) bool {
		return p.Primary != nodeID(i) && p.PinnedPrimary() == nil
	})
	sim.moveByHand(partition, "", nodeID(i))
	return partition
}

// moveFollower moves an unpinned follower of a partition to a node that has no replica of it, and returns that node.
func (sim *simCluster) moveFollower(partition int) string {
	sim.t.Helper()
	p := sim.topo.Partitions[partition]
	from := slices.IndexFunc(p.Replicas, func(r topology.Replica) bool {
		return r.Node != p.Primary && r.Pin == topology.PinNone
	})
	lacksReplica := func(n *topology.Node) bool { return p.Replica(n.ID) == nil }
	to := sim.topo.Nodes[slices.IndexFunc(sim.topo.Nodes, lacksReplica)]
	sim.moveByHand(partition, p.Replicas[from].Node, to.ID)
	return to.ID
}

func (sim *simCluster) checkPinnedPrimary(partition int, node, when string) {
	sim.t.Helper()
	if p := sim.topo.Partitions[partition]; p.Primary != node || !hasPinnedPrimary(p) {
		sim.t.Errorf("%s: %s has primary %s and replicas %+v, want it pinned on %s",
			when, p.ID, p.Primary, p.Replicas, node)
	}
}

func TestPin_EveryManualMoveStaysAndOthersRestoreTheBalance(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 16, 3, 4)
	balanced := sim.topo
	for _, p := range balanced.Partitions {
		for _, n := range balanced.Nodes {
			if n.ID == p.Primary {
				continue
			}
			sim.topo = balanced
			sim.moveByHand(p.Index, "", n.ID)
			sim.checkPinnedPrimary(p.Index, n.ID, "after the move")
			sim.checkHealthy(t, fmt.Sprintf("after moving %s to %s", p.ID, n.ID))
		}
		sim.topo = balanced
		if to := sim.moveFollower(p.Index); sim.topo.Partitions[p.Index].Replica(to) == nil {
			t.Errorf("the planner has taken the follower of %s off %s again", p.ID, to)
		}
	}
}

func TestPin_OutweighsTheShareUntilItIsReleased(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 8, 1, 4)
	for range 5 {
		sim.pinPrimary(1)
	}
	if got := sim.load(1).Primaries; got != 5 {
		t.Errorf("the node leads %d partitions, want only its 5 pinned ones", got)
	}
	if preview, err := Preview(sim.topo, topology.Scenario{}, sim.settings); err != nil || len(preview.Moves) > 0 {
		t.Errorf("Preview = %+v, %v, want no moves", preview.Moves, err)
	}
	for i := range sim.topo.Partitions {
		sim.apply(fsm.Unpin{Partition: i})
	}
	sim.converge()
	sim.checkHealthy(t, "after the release")
}

func TestPin_RoleLeavesWhileTheNodeCannotServeAndReturns(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		begin, end func(sim *simCluster, partition int)
	}{
		"graceful restart": {
			func(sim *simCluster, _ int) {
				sim.apply(fsm.ExpectRestart{Node: nodeID(1), TTL: time.Minute})
				sim.converge()
				sim.setGossipState(1, topology.MemberLeft, topology.EvidenceNone)
			},
			func(sim *simCluster, _ int) { sim.join(1) },
		},
		"slow disk": {
			func(sim *simCluster, _ int) { sim.impair(1, topology.ImpairmentDiskSlow) },
			func(sim *simCluster, _ int) { sim.impair(1, topology.ImpairmentNone) },
		},
		"damage": {
			func(sim *simCluster, partition int) { sim.setDamaged(partition, nodeID(1), true) },
			func(sim *simCluster, _ int) { sim.repairAll() },
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sim := newBalancedCluster(t, 64, 3, 4)
			pinned := []int{sim.pinPrimary(1), sim.pinPrimary(1), sim.pinPrimary(1)}
			c.begin(sim, pinned[0])
			sim.converge()
			if primary := sim.topo.Partitions[pinned[0]].Primary; primary == nodeID(1) || primary == "" {
				t.Errorf("the primary is %q, want another node", primary)
			}
			c.end(sim, pinned[0])
			sim.runWith(onNodes(), 2*time.Second)
			for _, partition := range pinned {
				sim.checkPinnedPrimary(partition, nodeID(1), "after the node has recovered")
			}
			sim.checkHealthy(t, "after the node has recovered")
		})
	}
}

func TestPin_DoesNotDelayHealingOrADrain(t *testing.T) {
	t.Parallel()
	for name, event := range map[string]func(*simCluster){
		"stop without a return": func(sim *simCluster) {
			sim.setGossipState(1, topology.MemberLeft, topology.EvidenceNone)
		},
		"drain": func(sim *simCluster) {
			sim.apply(fsm.SetIntent{Node: nodeID(1), Intent: topology.IntentDrain})
		},
	} {
		sim := newBalancedCluster(t, 16, 3, 4)
		partition := sim.pinPrimary(1)
		event(sim)
		sim.converge()
		sim.advance(sim.settings.WithDefaults().HealAfter)
		sim.converge()
		if p := sim.topo.Partitions[partition]; p.Replica(nodeID(1)) != nil || p.InSync() != 3 {
			t.Errorf("%s: got replicas %+v, want three on other nodes", name, p.Replicas)
		}
	}
}

func TestPin_LowerReplicationFactorKeepsThePinnedPrimary(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 16, 3, 5)
	partition := sim.pinPrimary(4)
	sim.moveFollower(partition)
	sim.moveFollower(partition)
	sim.apply(fsm.Configure{Settings: topology.Settings{ReplicationFactor: 1}})
	sim.converge()
	sim.checkPinnedPrimary(partition, nodeID(4), "with one replica")
	if replicas := sim.topo.Partitions[partition].Replicas; len(replicas) != 1 {
		t.Errorf("got replicas %+v, want one", replicas)
	}
}

func TestPin_FullDiskGivesUpPinnedReplicasLast(t *testing.T) {
	t.Parallel()
	sim := newDiskCluster(t, 4)
	partition := sim.pinPrimary(3)
	sim.setSize(partition, 50)
	sim.setCapacity(3, 100)
	sim.converge()
	sim.checkPinnedPrimary(partition, nodeID(3), "while smaller replicas can make room")

	sim.setSize(partition, 500)
	sim.converge()
	if p := sim.topo.Partitions[partition]; p.Replica(nodeID(3)) != nil || p.PinnedPrimary() != nil {
		t.Errorf("got replicas %+v, want none on the node that the partition has outgrown, and no pin", p.Replicas)
	}
}

func TestPin_EndsWhenItsNodeReturnsAsForwardOnly(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 8, 3, 4)
	partition := sim.pinPrimary(1)
	sim.apply(fsm.ExpectRestart{Node: nodeID(1), TTL: time.Minute})
	sim.converge()
	restarted := *sim.topo.Node(nodeID(1))
	restarted.Incarnation++
	restarted.ForwardOnly = true
	sim.apply(fsm.RegisterNode{Node: restarted})
	if r := sim.topo.Partitions[partition].PinnedPrimary(); r != nil {
		t.Errorf("the role is still pinned on %s", r.Node)
	}
}

func TestPin_OnAFollowerLeavesASingletonWithTheWorkers(t *testing.T) {
	t.Parallel()
	sim := newWorkCluster(t, 16, 3, 8, rooms)
	workers := []string{nodeID(1), nodeID(2), nodeID(3)}
	for i := range workers {
		sim.declare(i+1, billing)
	}
	sim.settle()
	home := sim.topo.PartitionsOf(billing)[0].Index
	to := sim.moveFollower(home)
	sim.settle()
	if p := sim.topo.Partitions[home]; !slices.Contains(workers, p.Primary) || p.Replica(to) == nil {
		t.Errorf("the primary is %s and the replicas are %+v, want a worker and a replica on %s",
			p.Primary, p.Replicas, to)
	}
	if got := Conflicts(sim.topo); len(got) > 0 {
		t.Errorf("the conflicts are %q, want none", got)
	}
}

func TestPin_ConflictsShowAlthoughTheNodesDeclareDifferentWork(t *testing.T) {
	t.Parallel()
	wantConflict := func(sim *simCluster, text string) {
		t.Helper()
		sim.declare(1, importJob)
		sim.settle()
		if got := Conflicts(sim.topo); !strings.Contains(strings.Join(got, "\n"), text) {
			t.Errorf("the conflicts are %q, want one with %q", got, text)
		}
	}
	uneven := newWorkCluster(t, 8, 1, 4)
	for range 5 {
		uneven.pinPrimary(2)
	}
	wantConflict(uneven, "it holds 5")

	zoned := newWorkCluster(t, 8, 2, 6)
	pinned := []string{zoned.moveFollower(0)}
	p := zoned.topo.Partitions[0]
	pinned = append(pinned, zoned.topo.Nodes[slices.IndexFunc(zoned.topo.Nodes, func(n *topology.Node) bool {
		return p.Replica(n.ID) == nil
	})].ID)
	unpinned := slices.IndexFunc(p.Replicas, func(r topology.Replica) bool { return r.Pin == topology.PinNone })
	zoned.moveByHand(0, p.Replicas[unpinned].Node, pinned[1])
	for i := range 6 {
		zoned.editNode(i, func(n *topology.Node) {
			if n.Zone = "zone-of-" + n.ID; slices.Contains(pinned, n.ID) {
				n.Zone = "shared"
			}
		})
	}
	wantConflict(zoned, "2 are pinned there")
}
