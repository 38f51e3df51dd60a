package rebalance

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// newTableCluster returns a balanced cluster with tables, 64 partitions and three replicas. It is past its formation.
func newTableCluster(t *testing.T, nodes int) *simCluster {
	sim := newSimClusterWith(t, 64, 3, nodes, withTables)
	sim.converge()
	sim.advance(time.Hour)
	sim.converge()
	return sim
}

func (sim *simCluster) killTogether(nodes ...int) {
	for _, i := range nodes {
		sim.setGossipState(i, topology.MemberDead, topology.EvidenceCrash)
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
	nodes, minimum := len(sim.topo.Nodes), sim.topo.EffectiveSettings().MinInSyncReplicas
	if nodes != 3 || minimum != 2 {
		t.Fatalf("got %d records and a minimum of %d, want 3 and 2", nodes, minimum)
	}
	sim.apply(fsm.RemoveNode{Node: sim.topo.Nodes[2].ID})
	if minimum := sim.topo.EffectiveSettings().MinInSyncReplicas; minimum != 1 {
		t.Errorf("got a minimum of %d after an operator's removal, want 1", minimum)
	}
}

// runUntil plans and completes copies, one round at a time, until the condition holds. The clock stands still.
func (sim *simCluster) runUntil(what string, condition func() bool) {
	sim.t.Helper()
	for round := 0; !condition(); round++ {
		if round == 1000 {
			sim.t.Fatalf("the cluster never reaches this state: %s", what)
		}
		sim.ackHooks()
		sim.apply(sim.plan().Commands...)
	}
}

// Each old node announces its stop as soon as its successor is ready. It exits immediately, or only after the rollout.
func TestNewcomer_RolloutNeverStopsANeededNode(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ nodes, factor, zones int }{
		{1, 3, 1}, {2, 2, 1}, {2, 3, 1}, {3, 2, 1}, {3, 3, 1}, {3, 3, 2}, {3, 3, 3}, {4, 3, 3}, {5, 3, 3}, {5, 5, 1},
	} {
		for _, exits := range []bool{false, true} {
			t.Run(fmt.Sprintf("%+v/exits=%t", test, exits), func(t *testing.T) {
				sim := newSimClusterWith(t, 16, test.factor, 0, withTables)
				sim.customize = func(i int, n *topology.Node) { n.Zone = fmt.Sprint(i % test.zones) }
				for i := range test.nodes {
					sim.join(i)
				}
				for range 2 {
					sim.converge()
					sim.advance(time.Hour)
				}
				for old := range 3 * test.nodes {
					sim.join(test.nodes + old)
					sim.runUntil("the new node is ready", func() bool {
						return !slices.ContainsFunc(sim.topo.Partitions, sim.topo.LacksRedundancy)
					})
					for _, p := range sim.topo.Partitions {
						if need := sim.topo.Needs(p, nodeID(old), topology.AbsenceStop); need != topology.NeedNone {
							t.Fatalf("without %s, %s %s", nodeID(old), p.ID, need)
						}
					}
					sim.announceStop(old)
					if exits {
						sim.failTogether(topology.DownStopped, old)
					}
				}
			})
		}
	}
}

func TestNewcomer_DoesNotHurryALaterRestart(t *testing.T) {
	t.Parallel()
	sim := newTableCluster(t, 4)
	sim.join(4)
	for range 2 {
		sim.converge()
		sim.advance(time.Minute)
	}
	sim.copies = 0
	sim.announceStop(1)
	sim.converge()
	sim.failTogether(topology.DownStopped, 1)
	sim.converge()
	if sim.copies != 0 {
		t.Errorf("a restart has caused %d copies", sim.copies)
	}
}

func TestMinimum_RisesOnlyOnceItIsMet(t *testing.T) {
	t.Parallel()
	sim := newTableCluster(t, 3)
	for _, step := range []struct{ factor, want int }{{3, 2}, {1, 1}, {3, 2}, {2, 1}} {
		sim.apply(fsm.Configure{Settings: topology.Settings{ReplicationFactor: step.factor}})
		sim.runUntil("the factor applies", func() bool {
			if below := sim.topo.BelowMinInSync(); below > 0 {
				t.Fatalf("%d partitions refuse writes on the way to a factor of %d", below, step.factor)
			}
			differs := func(p *topology.Partition) bool { return p.InSync() != step.factor }
			return !slices.ContainsFunc(sim.topo.Partitions, differs)
		})
		for _, p := range sim.topo.Partitions {
			if got := sim.topo.MinInSyncReplicas(p); got != step.want {
				t.Fatalf("with a factor of %d, %s has the minimum %d, want %d", step.factor, p.ID, got, step.want)
			}
		}
	}
}

func TestMinimum_SurvivesASplitWithTwoReplicas(t *testing.T) {
	t.Parallel()
	sim := newTableCluster(t, 3)
	sim.apply(fsm.SetIntent{Node: nodeID(2), Intent: topology.IntentDrain})
	sim.converge()
	sim.apply(fsm.Split{Count: 128, CapableNodes: map[string]uint64{nodeID(0): 1, nodeID(1): 1, nodeID(2): 1}})
	sim.converge()
	if child := sim.topo.Partitions[127]; child.InSync() != 2 || sim.topo.MinInSyncReplicas(child) != 2 {
		t.Errorf("got the child %+v, want two replicas and a minimum of 2", child)
	}
}

// After a power failure, nodes return a few seconds apart. The first to return needs only a moment to catch up.
func TestHealing_CountsAReplicaThatHasJustReturned(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 64, 3, 5)
	sim.failTogether(topology.DownSilence, 3, 4)
	sim.copies = 0
	sim.converge()
	sim.join(3)
	sim.converge()
	if sim.copies != 0 {
		t.Errorf("got %d copies before HealAfter, want none", sim.copies)
	}
}
