package rebalance

import (
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// newZonedCluster returns a cluster with tables, and a node for each letter of zones.
func newZonedCluster(t *testing.T, zones string) *simCluster {
	sim := newSimClusterWith(t, 16, 3, 0, withTables)
	sim.customize = func(i int, n *topology.Node) { n.Zone = zones[i : i+1] }
	for i := range zones {
		sim.join(i)
	}
	sim.convergeAfterDelays()
	sim.copies = 0
	return sim
}

// runWithSlowNode lets the primaries continue without node i wherever the zones allow that. It catches up every 10 s.
// The result is the number of partitions whose writes wait for it in the end.
func (sim *simCluster) runWithSlowNode(i int, duration time.Duration) (waiting int) {
	for end := sim.now + duration; sim.now < end; sim.advance(time.Second) {
		if sim.now%(10*time.Second) < time.Second {
			sim.readmitLagging()
			sim.converge()
		}
		waiting = 0
		for _, p := range sim.topo.Partitions {
			switch r := p.Replica(nodeID(i)); {
			case r == nil || r.State != topology.ReplicaInSync:
			case p.Primary == r.Node || sim.topo.IsLastOutsideZone(p, r.Node, nil):
				waiting++
			default:
				sim.apply(fsm.MarkLagging{Partition: p.Index, Epoch: p.Epoch, Node: r.Node, LogSession: r.LogSession()})
			}
		}
		sim.converge()
	}
	return waiting
}

func TestUnfit_ReplicaThatItsZoneKeepsInSyncIsReplacedThere(t *testing.T) {
	t.Parallel()
	for _, zones := range []string{"AABB", "AAABBB"} {
		sim, slow := newZonedCluster(t, zones), len(zones)-1
		if waiting := sim.runWithSlowNode(slow, 59*time.Second); waiting == 0 || sim.copies > 0 {
			t.Fatalf("%s: before HealAfter, %d partitions wait, and %d were copied", zones, waiting, sim.copies)
		}
		if waiting := sim.runWithSlowNode(slow, 20*time.Second); waiting > 0 {
			t.Errorf("%s: after HealAfter, %d partitions still wait", zones, waiting)
		}
		sim.copies = 0
		if waiting := sim.runWithSlowNode(slow, 2*time.Minute); waiting > 0 || sim.copies > 0 {
			t.Errorf("%s: later, %d partitions wait, and %d more were copied", zones, waiting, sim.copies)
		}
		for _, p := range sim.topo.Partitions {
			isInOtherZone := func(r topology.Replica) bool { return sim.topo.InDifferentZones(p.Primary, r.Node) }
			if !slices.ContainsFunc(p.Replicas, isInOtherZone) {
				t.Errorf("%s: %s has all its replicas in one zone", zones, p.ID)
			}
		}
		sim.readmitLagging()
		sim.runFor(time.Minute, -1)
		if got, want := sim.load(slow).Replicas, 48/len(zones); got != want {
			t.Errorf("%s: the node has %d replicas after its repair, want %d", zones, got, want)
		}
	}
}

func TestUnfit_ReplicaStaysWithoutASoundPeerOrWithoutHealing(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(*simCluster){
		"cordoned peer": func(sim *simCluster) {
			sim.apply(fsm.SetIntent{Node: nodeID(2), Intent: topology.IntentCordon})
		},
		"no healing": func(sim *simCluster) { sim.settings.HealAfter = -1 },
	} {
		sim := newZonedCluster(t, "AABB")
		prepare(sim)
		if sim.runWithSlowNode(3, 90*time.Second); sim.copies > 0 {
			t.Errorf("%s: got %d copies, want none", name, sim.copies)
		}
	}
}
