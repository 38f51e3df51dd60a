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

func (sim *simCluster) setDamaged(partition int, node string, damaged bool) {
	sim.apply(fsm.ReportDamage{
		Node: node, Incarnation: sim.topo.Node(node).Incarnation, Damaged: map[int]bool{partition: damaged},
	})
}

func (sim *simCluster) setMismatch(partition int, mismatch bool) {
	sim.apply(fsm.MarkMismatch{Partition: partition, Epoch: sim.topo.Partitions[partition].Epoch, Mismatch: mismatch})
}

// repairAll ends every mismatch, and reports the repair of every damaged replica on an active node.
func (sim *simCluster) repairAll() {
	for _, p := range sim.topo.Partitions {
		sim.setMismatch(p.Index, false)
		for _, r := range p.Replicas {
			if r.Damaged() {
				sim.setDamaged(p.Index, r.Node, false)
			}
		}
	}
}

func TestDamage_PrimaryHandsOverInOnePlanDuringAPause(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 8, 3, 3)
	sim.apply(fsm.PauseMoves{Pause: topology.Pause{Reason: topology.PauseOperator}})
	damaged := sim.topo.Partitions[0].Primary
	sim.setDamaged(0, damaged, true)
	commands := sim.plan().Commands
	sim.apply(commands...)
	sim.ackHooks()
	if r := sim.topo.Partitions[0].Replica(damaged); len(commands) != 1 || r.State != topology.ReplicaLearner {
		t.Errorf("got %+v after %+v, want a learner after one handover", r, commands)
	}
}

func TestDamage_LowerReplicationFactorWaitsForTheRepair(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 8, 3, 3)
	for i := range 3 {
		sim.setDamaged(0, nodeID(i), true)
	}
	sim.apply(fsm.Configure{Settings: topology.Settings{ReplicationFactor: 1}})
	sim.converge()
	damaged, other := len(sim.topo.Partitions[0].Replicas), len(sim.topo.Partitions[1].Replicas)
	if damaged != 3 || other != 1 {
		t.Errorf("got %d replicas of the damaged partition and %d of another, want 3 and 1", damaged, other)
	}
	sim.repairAll()
	sim.converge()
	sim.checkHealthy(t, "after the repair")
}

func TestMismatch_KeepsEveryReplicaUntilItEnds(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*simCluster){
		"join":  func(*simCluster) {},
		"drain": func(sim *simCluster) { sim.apply(fsm.SetIntent{Node: nodeID(1), Intent: topology.IntentDrain}) },
		"crash": func(sim *simCluster) { sim.setGossipState(1, topology.MemberDead, topology.EvidenceCrash) },
		"lower replication factor": func(sim *simCluster) {
			sim.apply(fsm.Configure{Settings: topology.Settings{ReplicationFactor: 1}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			sim := newBalancedCluster(t, 8, 3, 3)
			for i := range sim.topo.Partitions {
				sim.setMismatch(i, true)
			}
			sim.join(3)
			change(sim)
			sim.converge()
			sim.advance(time.Hour)
			sim.converge()
			for i := range 3 {
				lacksNode := func(p *topology.Partition) bool { return p.Replica(nodeID(i)) == nil }
				if slices.ContainsFunc(sim.topo.Partitions, lacksNode) {
					t.Errorf("%s has lost a replica that may be the only correct one", nodeID(i))
				}
			}
			sim.repairAll()
			sim.converge()
			for _, p := range sim.topo.Partitions {
				if want := sim.topo.Config.ReplicationFactor; len(p.Replicas) != want {
					t.Errorf("got %+v after the mismatch, want %d replicas", p.Replicas, want)
				}
			}
		})
	}
}

// Damage stays until the end of each history. The planner must converge regardless.
func TestDamage_ConvergesAfterRandomOperations(t *testing.T) {
	t.Parallel()
	for seed := range uint64(200) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			h := &randomHistory{rng: rand.New(rand.NewPCG(seed, 3)), failing: make(map[int]bool), nodes: 4}
			h.simCluster = newBalancedCluster(t, 1+h.rng.IntN(12), 1+h.rng.IntN(3), h.nodes)
			for range 30 {
				h.randomEvent()
				h.randomDamage()
				h.apply(h.plan().Commands...)
				if h.rng.IntN(3) == 0 {
					h.convergeWithFaults()
					h.checkIntactReplicasLead()
				}
			}
			h.recoverAndCheck()
		})
	}
}

func (h *randomHistory) randomDamage() {
	p := h.topo.Partitions[h.rng.IntN(len(h.topo.Partitions))]
	if len(p.Replicas) > 0 {
		h.setDamaged(p.Index, p.Replicas[h.rng.IntN(len(p.Replicas))].Node, h.rng.IntN(3) > 0)
	}
	if h.rng.IntN(5) == 0 {
		h.setMismatch(p.Index, !p.Mismatch)
	}
}

func (h *randomHistory) checkIntactReplicasLead() {
	for _, p := range h.topo.Partitions {
		if hasDamagedPrimary(p) && !p.NoIntactReplica() {
			h.t.Fatalf("the primary is damaged, although a replica is intact: %+v", p)
		}
	}
}

func TestDamage_PrimaryDoesNotWaitForAnotherMove(t *testing.T) {
	t.Parallel()
	for _, stage := range []topology.MoveStage{topology.StagePrepare, topology.StageSettle} {
		sim := newBalancedCluster(t, 1, 3, 3)
		sim.join(3)
		p := sim.topo.Partitions[0]
		follower := slices.IndexFunc(p.Replicas, func(r topology.Replica) bool { return r.Node != p.Primary })
		sim.apply(replicaMove(p, p.Replicas[follower].Node, nodeID(3), topology.ReasonManual))
		if stage == topology.StageSettle {
			sim.ackHooks()
		}
		sim.setDamaged(0, p.Primary, true)
		for range 2 {
			in := &Input{Topology: sim.topo} // No node has applied the move.
			sim.apply(append(advanceMoves(in, &Output{}), planHandovers(in)...)...)
		}
		if move := sim.topo.Partitions[0].Move; move == nil || !move.RoleOnly {
			t.Errorf("%s: got the move %+v, want a handover", stage, move)
		}
	}
}
