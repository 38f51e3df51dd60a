package fsm

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

var testWorkloads = []topology.Workload{{Kind: topology.WorkloadSingleton, Name: "billing"}}

func TestMove_PrimaryWithWorkloadsServesUntilItHasReleased(t *testing.T) {
	register := func(id string, workloads []topology.Workload) Command {
		return RegisterNode{Node: topology.Node{ID: id, UUID: id, Incarnation: 1, Workloads: workloads}}
	}
	config := topology.Config{ClusterName: "c", PartitionCount: 1, ReplicationFactor: 2}
	topo, _ := Apply(&topology.Topology{}, 1, Entry{Commands: []Command{
		Bootstrap{ClusterID: "c", Config: config, Hash: "xxhash64"},
		register("a", nil), register("b", nil), Place{Replicas: []string{"a", "b"}},
		Ack{Node: "b", Incarnation: 1, Session: 1, Step: AckCopied},
	}})
	const firstIndex, session = 2, 4
	for i, step := range []struct {
		command Command
		want    OutcomeKind
		serving string
	}{
		{register("a", testWorkloads), OutcomeChanged, "a"},
		{register("a", nil), OutcomeUnchanged, "a"}, // a delayed duplicate
		{MoveStart{From: "a", To: "b", RoleOnly: true, Version: 1}, OutcomeChanged, "a"},
		{Ack{Node: "a", Incarnation: 1, Session: session, Step: AckRevoked}, OutcomeConflict, "a"},
		{Ack{Node: "a", Incarnation: 1, Session: session - 1, Step: AckReleased}, OutcomeConflict, "a"},
		{Ack{Node: "b", Incarnation: 1, Session: session, Step: AckReleased}, OutcomeConflict, "a"},
		{Ack{Node: "a", Incarnation: 1, Session: session, Step: AckReleased}, OutcomeChanged, ""},
		{Ack{Node: "a", Incarnation: 1, Session: session, Step: AckReleased}, OutcomeUnchanged, ""},
		{Ack{Node: "a", Incarnation: 1, Session: session, Step: AckRevoked}, OutcomeChanged, "b"},
		{MoveStart{From: "b", To: "a", RoleOnly: true, Version: 10}, OutcomeChanged, ""}, // b has no workloads
	} {
		var outcomes []Outcome
		topo, outcomes = Apply(topo, uint64(firstIndex+i), Entry{Commands: []Command{step.command}})
		serving := topo.Partitions[0].Serving()
		if err := Check(topo); err != nil || outcomes[0].Kind != step.want || serving != step.serving {
			t.Fatalf("%+v: got %+v, and %q serves: %v", step, outcomes[0], serving, err)
		}
	}
}
