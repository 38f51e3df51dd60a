package rebalance

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// makeLag makes all in-sync followers on a node lagging.
func (sim *simCluster) makeLag(node string) {
	for _, p := range sim.topo.Partitions {
		if r := p.Replica(node); r != nil && r.State == topology.ReplicaInSync && node != p.Primary {
			sim.apply(fsm.MarkLagging{
				Partition: p.Index, Epoch: p.Epoch, Node: node, LogSession: r.LogSession(), Transient: true,
			})
		}
	}
}

// readmitLagging returns all lagging replicas to their in-sync sets.
func (sim *simCluster) readmitLagging() {
	for _, p := range sim.topo.Partitions {
		for _, r := range p.Replicas {
			if r.State == topology.ReplicaLagging {
				sim.apply(fsm.MarkReplica{
					Partition: p.Index, Epoch: p.Epoch, Node: r.Node, Session: r.LogSession(), InSync: true,
				})
			}
		}
	}
}

func TestLaggingReplicas_DoNotBlockMoves(t *testing.T) {
	t.Parallel()
	for name, remove := range map[string]func(*simCluster){
		"drain": func(sim *simCluster) { sim.apply(fsm.SetIntent{Node: nodeID(1), Intent: topology.IntentDrain}) },
		"heal":  func(sim *simCluster) { sim.setGossipState(1, topology.MemberDead, topology.EvidenceCrash) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sim := newBalancedCluster(t, 32, 3, 4)
			sim.makeLag(nodeID(2))
			remove(sim)
			for range 3 {
				sim.converge()
				sim.advance(time.Minute)
			}
			if sim.topo.HasReplicas(nodeID(1)) || !sim.topo.HasLaggingReplica() {
				t.Errorf("%s still has replicas, or no replica is lagging", nodeID(1))
			}
		})
	}
}

func TestLaggingReplicas_DoNotTimeOutOrBlockBalancing(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 32, 3, 3)
	sim.makeLag(nodeID(2))
	sim.plan()
	sim.advance(2 * topology.Settings{}.WithDefaults().CopyTimeout)
	if out := sim.plan(); len(out.Commands) != 0 {
		t.Fatalf("got %+v, want no commands", out.Commands)
	}
	sim.join(3)
	sim.plan()
	sim.advance(time.Minute)
	sim.converge()
	if _, replicas := sim.topo.ReplicaCounts(nodeID(3)); replicas != 24 {
		t.Errorf("the new node has %d replicas, want 24", replicas)
	}
}

func TestSplit_WaitsLongerForALaggingReplica(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 4, 3, 3)
	sim.makeLag(nodeID(2))
	sim.apply(fsm.Split{Count: 8, CapableNodes: map[string]uint64{nodeID(0): 1, nodeID(1): 1, nodeID(2): 1}})
	sim.plan()
	sim.advance(storeSplitTimeout - time.Millisecond)
	if sim.apply(sim.plan().Commands...); sim.topo.Splitting == nil {
		t.Fatal("the split was refused, or aborted before its timeout")
	}
	sim.advance(time.Millisecond)
	if sim.apply(sim.plan().Commands...); sim.topo.Splitting != nil {
		t.Error("the split still blocks writes after its timeout")
	}
}
