package rebalance

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// newTableCluster returns a balanced cluster with tables, 64 partitions and three replicas. It is past its formation.
func newTableCluster(t *testing.T, nodes int) *simCluster {
	sim := newSimCluster(t, 64, 3, nodes, topology.TableStore)
	sim.converge()
	sim.advance(time.Hour)
	sim.converge()
	return sim
}

func (sim *simCluster) killTogether(nodes ...int) {
	for _, i := range nodes {
		sim.setGossipState(i, fsm.MemberDead, fsm.EvidenceCrash)
	}
}

// The clock stands still in these tests, so the planner cannot wait for anything.
func TestOutage_HealsImmediately(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*simCluster){
		"mass failure": func(sim *simCluster) { sim.killTogether(3, 4) },
		"while a node joins": func(sim *simCluster) {
			sim.join(5)
			sim.killTogether(3, 4)
		},
		"announced restarts": func(sim *simCluster) {
			sim.apply(fsm.ExpectRestart{Node: nodeID(3), TTL: time.Hour})
			sim.apply(fsm.ExpectRestart{Node: nodeID(4), TTL: time.Hour})
			sim.killTogether(3, 4)
		},
		"minimum of three": func(sim *simCluster) {
			sim.apply(fsm.Configure{Settings: topology.Settings{MinInSyncReplicas: 3}})
			sim.killTogether(4)
		},
		"full disks": func(sim *simCluster) {
			for _, id := range []string{nodeID(3), nodeID(4)} {
				sim.apply(fsm.ReportImpairment{Node: id, Incarnation: 1, Impairment: topology.ImpairmentDiskFull})
			}
			sim.converge()
			for i, p := range sim.topo.Partitions {
				for _, r := range p.Replicas {
					if sim.topo.Node(r.Node).Impaired() {
						sim.apply(fsm.MarkReplica{Partition: i, Epoch: p.Epoch, Node: r.Node, Session: r.Session})
					}
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sim := newTableCluster(t, 5)
			fault(sim)
			sim.apply(sim.plan().Commands...)
			if sim.topo.BelowMinInSync() == 0 {
				t.Fatal("the fault has caused no outage")
			}
			sim.converge()
			if below := sim.topo.BelowMinInSync(); below != 0 {
				t.Errorf("%d partitions still refuse writes", below)
			}
		})
	}
}

func TestOutage_CopiesOnlyWhatWritesNeed(t *testing.T) {
	t.Parallel()
	sim := newTableCluster(t, 5)
	sim.killTogether(3, 4)
	sim.apply(sim.plan().Commands...)
	below := sim.topo.BelowMinInSync()
	sim.copies = 0
	sim.converge()
	if sim.copies != below || sim.topo.Pause == nil {
		t.Errorf("got %d copies and the pause %+v, want %d copies during a pause", sim.copies, sim.topo.Pause, below)
	}
}

func TestOutage_WaitsForAnOperator(t *testing.T) {
	t.Parallel()
	for name, stopHealing := range map[string]func(*simCluster){
		"pause": func(sim *simCluster) {
			sim.apply(fsm.PauseMoves{Pause: topology.Pause{Reason: topology.PauseOperator}})
		},
		"healing is off": func(sim *simCluster) { sim.settings.HealAfter = -1 },
	} {
		sim := newTableCluster(t, 5)
		stopHealing(sim)
		sim.killTogether(3, 4)
		sim.copies = 0
		sim.converge()
		if below := sim.topo.BelowMinInSync(); sim.copies != 0 || below == 0 {
			t.Errorf("%s: got %d copies, and %d partitions that refuse writes", name, sim.copies, below)
		}
	}
}

func TestOutage_DoesNotWaitForOtherCopies(t *testing.T) {
	t.Parallel()
	sim := newTableCluster(t, 7)
	sim.settings.ClusterCopies = 1
	sim.apply(fsm.SetWeight{Node: nodeID(1), Weight: 4})
	sim.apply(sim.plan().Commands...) // This copy takes the only slot, and does not finish.
	sim.killTogether(5, 6)
	sim.apply(sim.plan().Commands...)
	sim.copies = 0
	for range 5 {
		sim.apply(sim.plan().Commands...)
	}
	if sim.copies != 1 {
		t.Errorf("got %d copies for %d partitions that refuse writes, want 1", sim.copies, sim.topo.BelowMinInSync())
	}
}

func TestExpiry_NeverLowersTheMinimum(t *testing.T) {
	t.Parallel()
	sim := newTableCluster(t, 4)
	sim.apply(fsm.SetIntent{Node: nodeID(2), Intent: topology.IntentDrain})
	sim.converge()
	sim.apply(fsm.SetIntent{Node: nodeID(3), Intent: topology.IntentDrain})
	sim.converge()
	sim.killTogether(2, 3)
	for range 2 {
		sim.converge()
		sim.advance(2 * markedNodeRetention)
	}
	sim.converge()
	if nodes, minimum := len(sim.topo.Nodes), sim.topo.MinInSyncReplicas(); nodes != 3 || minimum != 2 {
		t.Fatalf("got %d records and a minimum of %d, want 3 and 2", nodes, minimum)
	}
	sim.apply(fsm.RemoveNode{Node: sim.topo.Nodes[2].ID})
	if minimum := sim.topo.MinInSyncReplicas(); minimum != 1 {
		t.Errorf("got a minimum of %d after an operator's removal, want 1", minimum)
	}
}
