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
	suspended := func(s Suspension) Node {
		s.Workload = job
		return Node{Workloads: both, Suspensions: []Suspension{s}}
	}
	for name, test := range map[string]struct {
		node, other Node
		want        []Shortfall // of node, by partition
	}{
		"the same work in another order": {
			Node{Workloads: both}, Node{Workloads: []Workload{job, route}}, []Shortfall{0, 0},
		},
		"a missing job": {
			Node{Workloads: both[:1]}, Node{Workloads: both}, []Shortfall{0, 0},
		},
		"a missing singleton": {
			Node{}, Node{Workloads: singleton}, []Shortfall{0, undeclaredSingleton},
		},
		"a singleton of a node that is down": {Node{}, Node{Workloads: singleton, State: NodeDown}, []Shortfall{0, 0}},
		"a missing table":                    {Node{}, Node{Tables: []string{"users"}}, []Shortfall{0, 0}},
		"a missing state machine": {
			Node{}, Node{Tables: []string{"ledger"}}, []Shortfall{0, 0},
		},
		"a suspension": {
			suspended(Suspension{AllPartitions: true}), Node{}, []Shortfall{suspendedJob, suspendedJob},
		},
		"a singleton of a node that only forwards": {
			Node{}, Node{Workloads: singleton, ForwardOnly: true}, []Shortfall{0, 0},
		},
		"a suspension in one partition": {suspended(Suspension{Partition: 1}), Node{}, []Shortfall{0, suspendedJob}},
		"a suspension that has ended":   {suspended(Suspension{IsLifted: true}), Node{}, []Shortfall{0, 0}},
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
		var got []Shortfall
		for _, p := range topo.Partitions {
			got = append(got, topo.Suitability().Shortfall(p, &test.node))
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
	if allocations := testing.AllocsPerRun(10, func() { topo.Suitability() }); allocations > 0 {
		t.Errorf("got %v allocations", allocations)
	}
}
