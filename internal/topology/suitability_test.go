package topology

import (
	"slices"
	"testing"
)

func TestSuitability_CountsWhatANodeCannotDo(t *testing.T) {
	t.Parallel()
	route, job := Workload{Kind: WorkloadRoute, Name: "rooms"}, Workload{Kind: WorkloadJob, Name: "import"}
	both := []Workload{route, job}
	billing := Singleton{Name: "billing", Home: 1}
	singleton := []Workload{billing.Workload()}
	in := func(phase SuspensionPhase, partitions ...int) Node {
		return Node{Workloads: both, Suspension: Suspension{Phase: phase, Partitions: partitions}}
	}
	for name, test := range map[string]struct {
		node, other Node
		want        []Penalty // of node, by partition
	}{
		"the same work in another order": {
			Node{Workloads: both}, Node{Workloads: []Workload{job, route}}, []Penalty{0, 0},
		},
		"a missing job": {
			Node{Workloads: both[:1]}, Node{Workloads: both}, []Penalty{0, 0},
		},
		"a missing singleton": {
			Node{}, Node{Workloads: singleton}, []Penalty{0, undeclaredSingleton},
		},
		"a singleton of a node that is down": {Node{}, Node{Workloads: singleton, State: NodeDown}, []Penalty{0, 0}},
		"a missing table":                    {Node{}, Node{Tables: []string{"users"}}, []Penalty{0, 0}},
		"a missing state machine": {
			Node{}, Node{Tables: []string{"ledger"}}, []Penalty{0, 0},
		},
		"a suspension": {
			in(PhaseFailing), Node{}, []Penalty{suspended, suspended},
		},
		"a singleton of a node that only forwards": {
			Node{}, Node{Workloads: singleton, ForwardOnly: true}, []Penalty{0, 0},
		},
		"a suspension in one partition": {in(PhaseWaiting, 1), Node{}, []Penalty{0, suspended}},
		"a suspension that has ended":   {in(PhaseProbation), Node{}, []Penalty{0, 0}},
		"a trial":                       {in(PhaseTrial), Node{}, []Penalty{0, suspended}},
	} {
		test.node.ID, test.node.State, test.other.ID = "a", NodeActive, "b"
		if test.other.State != NodeDown {
			test.other.State = NodeActive
		}
		ledger := &Table{Name: "ledger"}
		ledger.Options.StateMachine = true
		topo := &Topology{
			Nodes: []*Node{&test.node, &test.other}, Partitions: []*Partition{{Index: 0}, {Index: 1}},
			Tables: []*Table{ledger, {Name: "users"}}, Singletons: []Singleton{billing},
		}
		var got []Penalty
		for _, p := range topo.Partitions {
			got = append(got, topo.Penalty(p, &test.node))
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

// Every failover rates the nodes.
func TestSuitability_AllocatesNothingForEqualNodes(t *testing.T) {
	topo := &Topology{}
	for _, id := range []string{"a", "b", "c"} {
		workloads := []Workload{{Kind: WorkloadJob, Name: "import"}}
		topo.Nodes = append(topo.Nodes, &Node{ID: id, State: NodeActive, Workloads: workloads})
	}
	p := &Partition{}
	if allocations := testing.AllocsPerRun(10, func() { topo.Penalty(p, topo.Nodes[0]) }); allocations > 0 {
		t.Errorf("got %v allocations", allocations)
	}
}
