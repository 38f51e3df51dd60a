package rebalance

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/status/health"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// A dry run predicts the number of copies and the final loads of the real rebalance.
func TestPreview_MatchesRealRebalance(t *testing.T) {
	t.Parallel()
	for seed := range uint64(60) {
		rng := rand.New(rand.NewPCG(seed, 4))
		nodes := 3 + rng.IntN(5)
		sim := newBalancedCluster(t, 1+rng.IntN(80), 1+rng.IntN(3), nodes)
		sim.settings.NodeCopies, sim.settings.ClusterCopies = len(sim.topo.Partitions), 100
		var scenario topology.Scenario
		switch rng.IntN(4) {
		case 0:
			scenario.Add = []topology.Node{{ID: nodeID(nodes), Weight: 1}}
		case 1:
			scenario.Remove = []string{nodeID(rng.IntN(nodes))}
		case 2:
			scenario.Weights = map[string]int{nodeID(rng.IntN(nodes)): 1 + rng.IntN(4)}
		default:
			scenario.Add = []topology.Node{{ID: nodeID(nodes), Weight: 2}}
			scenario.Remove = []string{nodeID(rng.IntN(nodes))}
		}
		if rng.IntN(3) == 0 {
			sim.apply(fsm.PauseMoves{Pause: topology.Pause{Reason: topology.PauseOperator}}) // Preview ignores pauses.
		}
		want, err := Preview(sim.topo, scenario, sim.settings)
		if err != nil {
			t.Fatal(err)
		}
		sim.apply(fsm.ResumeMoves{})
		for _, n := range scenario.Add {
			sim.join(nodes)
			sim.apply(fsm.SetWeight{Node: n.ID, Weight: n.Weight})
		}
		for _, id := range scenario.Remove {
			sim.apply(fsm.SetIntent{Node: id, Intent: topology.IntentDrain})
		}
		for id, weight := range scenario.Weights {
			sim.apply(fsm.SetWeight{Node: id, Weight: weight})
		}
		sim.plan()
		sim.advance(10 * time.Second)
		sim.converge()
		if want.Copies != sim.copies {
			t.Errorf("seed %d: %+v: %d copies predicted, %d made", seed, scenario, want.Copies, sim.copies)
		}
		for node, got := range sim.topo.Public().Loads() {
			// The order of the moves decides which node gets a remainder, so allow a difference of 1.
			predicted := want.After[node]
			if diff := got.Replicas - predicted.Replicas; diff < -1 || diff > 1 || got.Weight != predicted.Weight {
				t.Errorf("seed %d: %+v: %s holds %+v, predicted %+v", seed, scenario, node, got, predicted)
			}
			if diff := got.Primaries - predicted.Primaries; diff < -1 || diff > 1 {
				t.Errorf("seed %d: %+v: %s leads %+v, predicted %+v", seed, scenario, node, got, predicted)
			}
		}
		transfers, deletions := 0, 0
		for _, m := range want.Moves {
			if m.RoleOnly {
				transfers++
			} else if m.To == "" {
				deletions++ // It moves a role only if it deletes the primary's replica.
			}
		}
		isInRange := transfers <= want.RoleMoves && want.RoleMoves <= transfers+deletions
		if !isInRange || want.Copies != len(want.Moves)-transfers-deletions {
			t.Errorf("seed %d: Copies = %d and RoleMoves = %d for %d moves with %d transfers and %d deletions",
				seed, want.Copies, want.RoleMoves, len(want.Moves), transfers, deletions)
		}
	}
}

// Preview reports the rules that a scenario violates.
func TestPreview_ReportsViolations(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 16, 3, 3)
	for _, tc := range []struct {
		scenario topology.Scenario
		want     string // a part of a violation
	}{
		{topology.Scenario{Remove: []string{nodeID(2)}}, "3 replicas wanted"},
		{topology.Scenario{Add: []topology.Node{{ID: "heavy", Weight: 100}}}, `node "heavy" should hold`},
	} {
		p, err := Preview(sim.topo, tc.scenario, topology.Settings{})
		if err != nil || !strings.Contains(fmt.Sprint(p.Violations), tc.want) {
			t.Errorf("%+v: %v, violations %v, want %q", tc.scenario, err, p.Violations, tc.want)
		}
	}
	if _, err := Preview(sim.topo, topology.Scenario{Remove: []string{nodeID(0), nodeID(1), nodeID(2)}},
		topology.Settings{}); err == nil || !strings.Contains(err.Error(), "no other node") {
		t.Errorf("removing all nodes: got error %v", err)
	}
	if p, err := Preview(sim.topo, topology.Scenario{}, topology.Settings{}); err != nil ||
		len(p.Moves)+len(p.Violations) != 0 || !reflect.DeepEqual(p.Before, p.After) {
		t.Errorf("empty scenario: got %+v, %v; want no change", p, err)
	}
}

func TestPreview_AddedNodeSupportsTheClusterVersion(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 8, 2, 3)
	for _, n := range sim.topo.Nodes {
		updated := *n
		updated.MaxClusterVersion = sim.topo.ClusterVersion + 1
		sim.apply(fsm.RegisterNode{Node: updated})
	}
	sim.apply(fsm.RaiseClusterVersion{To: sim.topo.ClusterVersion + 1})
	p, err := Preview(sim.topo, topology.Scenario{Add: []topology.Node{{ID: "new", Weight: 1}}}, topology.Settings{})
	if err != nil || len(p.Moves) == 0 {
		t.Errorf("got %+v, %v; want moves to the new node", p, err)
	}
}

// A simulated node gets the same stores as the existing nodes, so it can register.
func TestPreview_AddedNodeInheritsStores(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 8, 2, 3)
	for _, n := range sim.topo.Nodes {
		updated := *n
		updated.HasTables = true
		sim.apply(fsm.RegisterNode{Node: updated})
	}
	p, err := Preview(sim.topo, topology.Scenario{Add: []topology.Node{{ID: nodeID(3)}}}, sim.settings)
	if err != nil || p.Copies == 0 {
		t.Errorf("got %d copies and error %v, want some copies and no error", p.Copies, err)
	}
}

// A manual move completes, and the primary role moves with the primary's replica.
func TestManualMove_Completes(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 8, 2, 4)
	p := sim.topo.Partitions[5]
	nonHolder := ""
	for i := range 4 {
		if p.Replica(nodeID(i)) == nil {
			nonHolder = nodeID(i)
		}
	}
	m, err := ManualMove(sim.topo, p.ID, "", nonHolder)
	if err != nil {
		t.Fatal(err)
	}
	sim.apply(m)
	if q := sim.topo.Partitions[5]; q.Move == nil || q.Move.Reason != topology.ReasonManual {
		t.Fatalf("got %+v, want a manual move in flight", q)
	}
	sim.ackHooks()
	sim.ackHooks()
	if q := sim.topo.Partitions[5]; q.Primary != nonHolder || q.Epoch != p.Epoch+1 {
		t.Errorf("got %+v, want the target as primary in the next epoch", q)
	}
	if _, err := ManualMove(sim.topo, p.ID, "", p.Primary); err == nil ||
		!strings.Contains(err.Error(), "being moved already") {
		t.Errorf("move during another move: got error %v", err)
	}
	sim.converge()
	sim.checkHealthy(t, "moved")
	// A node that is about to restart must not become primary, because it would lose the role immediately.
	p = sim.topo.Partitions[5]
	for _, r := range p.Replicas {
		if r.Node != p.Primary {
			sim.apply(fsm.ExpectRestart{Node: r.Node, TTL: time.Minute})
			if _, err := ManualMove(sim.topo, p.ID, "", r.Node); err == nil ||
				!strings.Contains(err.Error(), "cannot become primary") {
				t.Errorf("move to a node that is about to restart: got error %v", err)
			}
		}
	}
	sim.setGossipState(3, topology.MemberDead, topology.EvidenceCrash)
	sim.converge()
	if _, err := ManualMove(sim.topo, p.ID, "", nodeID(3)); err == nil || !strings.Contains(err.Error(), "is down") {
		t.Errorf("move to a down node: got error %v", err)
	}
}

func TestConflicts_AdviceFitsTheShortage(t *testing.T) {
	t.Parallel()
	const shortage = "3 replicas wanted, but the nodes allow only "
	crash := func(sim *simCluster) {
		sim.setGossipState(2, topology.MemberDead, topology.EvidenceCrash)
		sim.converge()
	}
	drain := func(sim *simCluster) { sim.apply(fsm.SetIntent{Node: nodeID(1), Intent: topology.IntentDrain}) }
	for _, tc := range []struct {
		name   string
		nodes  int
		faults []func(*simCluster)
		want   string
	}{
		{"small cluster", 2, nil, "2: add nodes, or lower the replication factor"},
		{"down", 3, []func(*simCluster){crash}, "2: start " + nodeID(2) + " (down), or add nodes"},
		{"drained", 3, []func(*simCluster){drain}, "2: uncordon " + nodeID(1) + ", or add nodes"},
		{"both", 3, []func(*simCluster){crash, drain},
			"1: start " + nodeID(2) + " (down) and uncordon " + nodeID(1) + ", or add nodes"},
	} {
		sim := newSimCluster(t, 16, 3, tc.nodes)
		sim.converge()
		for _, fault := range tc.faults {
			fault(sim)
		}
		if got := Conflicts(sim.topo); len(got) != 1 || got[0] != shortage+tc.want {
			t.Errorf("%s: got %q, want %q", tc.name, got, shortage+tc.want)
		}
	}
}

// Package health recognizes the shortage by its text, and must find its cause before and after the planner has reacted.
func TestConflicts_AnOutageIsTheOnlyCause(t *testing.T) {
	t.Parallel()
	sim := newSimCluster(t, 16, 3, 3)
	sim.converge()
	n := sim.topo.Node(nodeID(2))
	sim.apply(fsm.FailNode{Node: n.ID, UUID: n.UUID, Incarnation: n.Incarnation, Reason: topology.DownCrash})
	for range 2 {
		var seen health.Observations
		seen.Conflicts = Conflicts(sim.topo)
		got := health.Of(sim.topo, seen).Problems
		if len(got) != 3 || got[0].Subject.Node != n.ID ||
			!got[1].Incident.Consequence || !got[2].Incident.Consequence {
			t.Errorf("got %#v, want the dead node with two consequences", got)
		}
		sim.converge()
	}
}

func TestShortageAdvice_NamesAStoreThatIsDown(t *testing.T) {
	n := &topology.Node{ID: "a", State: topology.NodeActive, Impairment: topology.ImpairmentStoreDown}
	const want = "start the store of a (down), or add nodes"
	if got := shortageAdvice(&topology.Topology{Nodes: []*topology.Node{n}}); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A node whose weight calls for more than one replica per partition is named in a conflict.
func TestConflicts_NamesOverweightNode(t *testing.T) {
	t.Parallel()
	sim := newSimCluster(t, 16, 3, 3)
	sim.converge()
	if got := Conflicts(sim.topo); len(got) > 0 {
		t.Errorf("three equal nodes: got conflicts %q, want none", got)
	}
	sim.apply(fsm.SetWeight{Node: nodeID(1), Weight: 100})
	if got := Conflicts(sim.topo); len(got) != 1 || !strings.Contains(got[0], nodeID(1)) {
		t.Errorf("got conflicts %q, want one that names the heavy node", got)
	}
}

// A lower replication factor deletes one replica of each partition, and that is usually not the primary's.
func TestPreview_CountsOnlyTheRolesThatChange(t *testing.T) {
	t.Parallel()
	sim := newBalancedCluster(t, 16, 3, 3)
	preview, err := Preview(sim.topo, topology.Scenario{ReplicationFactor: 2}, sim.settings)
	if err != nil {
		t.Fatal(err)
	}
	before := sim.topo
	sim.apply(fsm.Configure{Settings: topology.Settings{ReplicationFactor: 2}})
	sim.converge()
	changed := 0
	for i, p := range sim.topo.Partitions {
		if len(p.Replicas) != 2 {
			t.Fatalf("%s has %d replicas, want 2", p.ID, len(p.Replicas))
		}
		if p.Primary != before.Partitions[i].Primary {
			changed++
		}
	}
	if preview.RoleMoves != changed || preview.Copies != 0 {
		t.Errorf("got %d role moves and %d copies, want %d and 0", preview.RoleMoves, preview.Copies, changed)
	}
}
