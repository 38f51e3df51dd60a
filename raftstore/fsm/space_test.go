package fsm

import (
	"slices"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestReportSpace_OnlyThePrimarySetsASize(t *testing.T) {
	topo := &topology.Topology{}
	apply := func(commands ...Command) OutcomeKind {
		var outcomes []Outcome
		topo, outcomes = Apply(topo, topo.Version+1, Entry{Commands: commands})
		if err := Check(topo); err != nil {
			t.Fatal(err)
		}
		return outcomes[0].Kind
	}
	config := topology.Config{ClusterName: "c", PartitionCount: 1, ReplicationFactor: 1}
	apply(Bootstrap{ClusterID: "c", Config: config, Hash: "xxhash64"},
		RegisterNode{Node: topology.Node{ID: "a", UUID: "a", Incarnation: 1}},
		RegisterNode{Node: topology.Node{ID: "b", UUID: "b", Incarnation: 1}},
		Place{Replicas: []string{"a"}})
	for _, step := range []struct {
		report ReportSpace
		want   OutcomeKind
	}{
		{ReportSpace{"a", 1, 100, map[int]int64{0: 10, 7: 1}}, OutcomeChanged},
		{ReportSpace{"b", 1, 0, map[int]int64{0: 20}}, OutcomeUnchanged},
		{ReportSpace{"a", 2, 100, nil}, OutcomeConflict},
		{ReportSpace{"a", 1, -1, nil}, OutcomeInvalid},
		{ReportSpace{"a", 1, 100, map[int]int64{0: -1}}, OutcomeInvalid},
	} {
		if got := apply(step.report); got != step.want {
			t.Errorf("%+v: got %v, want %v", step.report, got, step.want)
		}
	}
	apply(Split{Count: 2, CapableNodes: map[string]uint64{"a": 1, "b": 1}})
	apply(Ack{Node: "a", Incarnation: 1, Session: topo.Version, Step: AckRevoked})
	if !slices.Equal(topo.PartitionBytes, []int64{5, 5}) {
		t.Errorf("got the sizes %v after a split, want two halves", topo.PartitionBytes)
	}
}
