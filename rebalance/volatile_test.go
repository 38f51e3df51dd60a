package rebalance

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

func TestVolatile_LostPartitionStartsEmpty(t *testing.T) {
	t.Parallel()
	const healAfter, never = time.Minute, 2 * time.Hour
	for name, test := range map[string]struct {
		reason            topology.DownReason
		durable, replaced bool
		after             time.Duration
	}{
		"stopped":              {reason: topology.DownStopped, after: promotionDelay},
		"crashed":              {reason: topology.DownCrash, after: promotionDelay},
		"silent":               {reason: topology.DownSilence, after: never},
		"replaced":             {reason: topology.DownSilence, replaced: true},
		"durable":              {reason: topology.DownCrash, durable: true, after: never},
		"durable and replaced": {reason: topology.DownCrash, durable: true, replaced: true, after: never},
	} {
		t.Run(name, func(t *testing.T) {
			sim := newSimCluster(t, 2, 1, 2)
			if !test.durable {
				sim.setStorage(topology.StorageVolatile, 1)
			}
			sim.apply(fsm.Place{Partition: 0, Replicas: []string{nodeID(1)}})
			n := *sim.topo.Node(nodeID(1))
			sim.apply(fsm.FailNode{Node: n.ID, UUID: n.UUID, Incarnation: 1, Reason: test.reason})
			sim.setGossipState(1, topology.MemberDead, topology.EvidenceSilence)
			if test.replaced {
				n.UUID = "new"
				sim.apply(fsm.RegisterNode{Node: n})
			}
			for _, sim.now = range []time.Duration{0, promotionDelay, healAfter, time.Hour} {
				sim.converge()
				p := sim.topo.Partitions[0]
				restarted := p.Primary != "" && p.Losses == 1 && p.Epoch > 1
				if restarted != (sim.now >= test.after) {
					t.Fatalf("after %v: %+v", sim.now, p)
				}
			}
		})
	}
}

// newVolatileCluster returns two nodes. The only replica of partition 0 has 900 bytes, and is on the volatile node 1.
func newVolatileCluster(t *testing.T) *simCluster {
	sim := newSimCluster(t, 2, 1, 2)
	sim.editNode(1, func(n *topology.Node) { n.Storage = topology.StorageVolatile })
	sim.apply(fsm.Place{Partition: 0, Replicas: []string{nodeID(1)}})
	sim.setSize(0, 900)
	return sim
}

func TestVolatile_NewerGossipOverridesTheDownReason(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		reason topology.DownReason
		member topology.Member
		losses int
	}{
		"refuted crash":    {topology.DownCrash, topology.Member{Incarnation: 1, State: topology.MemberAlive}, 0},
		"forgotten crash":  {topology.DownCrash, topology.Member{}, 1},
		"silent then left": {topology.DownSilence, topology.Member{Incarnation: 1, State: topology.MemberLeft}, 1},
		"failed restart":   {topology.DownRestarted, topology.Member{Incarnation: 2, LastExited: 1}, 1},
		"possible clone":   {topology.DownRestarted, topology.Member{Incarnation: 2, State: topology.MemberLeft}, 0},
	} {
		sim := newVolatileCluster(t)
		n := sim.topo.Node(nodeID(1))
		sim.apply(fsm.FailNode{Node: n.ID, UUID: n.UUID, Incarnation: 1, Reason: test.reason})
		test.member.UUID = n.UUID
		sim.members[n.UUID] = test.member
		sim.convergeAfterDelays()
		if got := int(sim.topo.Partitions[0].Losses); got != test.losses {
			t.Errorf("%s: got %d losses, want %d", name, got, test.losses)
		}
	}
}

func TestVolatile_LostPartitionTakesNoSpace(t *testing.T) {
	t.Parallel()
	sim := newVolatileCluster(t)
	sim.setGossipState(1, topology.MemberDead, topology.EvidenceCrash)
	sim.convergeAfterDelays()
	if p := sim.topo.Partitions[0]; p.Primary == "" || sim.topo.SizeOf(p) != 0 {
		t.Errorf("got primary %q and %d bytes, want an empty partition", p.Primary, sim.topo.SizeOf(p))
	}
}

func TestVolatile_EmptyReplicaWaitsForASilentOneWithOlderData(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 1, 2, 2)
	sim.setStorage(topology.StorageVolatile, 0, 1)
	silent := sim.topo.Node(nodeID(1))
	sim.apply(fsm.FailNode{Node: silent.ID, UUID: silent.UUID, Incarnation: 1, Reason: topology.DownSilence})
	sim.setGossipState(1, topology.MemberDead, topology.EvidenceSilence)
	restarted := *sim.topo.Node(nodeID(0))
	restarted.Incarnation++
	restarted.Hooks = topology.HookTransition
	sim.apply(fsm.RegisterNode{Node: restarted})
	for _, want := range []string{"", "", restarted.ID} {
		sim.converge()
		if got := sim.topo.Partitions[0].Primary; got != want {
			t.Fatalf("at %v: got primary %q, want %q", sim.now, got, want)
		}
		sim.advance(40 * time.Second)
	}
}
