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

func TestSplit_RevokesNoPrimaryUntilAllJobsHaveEnded(t *testing.T) {
	const session = 2
	startSplit := func(hooks topology.HookSet, workloads []topology.Workload) *topology.Topology {
		node := topology.Node{ID: "a", UUID: "a", Incarnation: 1, Hooks: hooks, Workloads: workloads}
		config := topology.Config{ClusterName: "c", PartitionCount: 2, ReplicationFactor: 1}
		topo, _ := Apply(&topology.Topology{}, 1, Entry{Commands: []Command{
			Bootstrap{ClusterID: "c", Config: config, Hash: "xxhash64"}, RegisterNode{Node: node},
			Place{Replicas: []string{"a"}}, Place{Partition: 1, Replicas: []string{"a"}},
		}})
		split := Split{Count: 4, CapableNodes: map[string]uint64{"a": 1}}
		topo, _ = Apply(topo, session, Entry{Commands: []Command{split}})
		return topo
	}
	routes := []topology.Workload{{Kind: topology.WorkloadRoute, Name: "rooms"}}
	withoutHook, withoutJob := startSplit(0, testWorkloads), startSplit(topology.HookTransition, routes)
	for _, topo := range []*topology.Topology{withoutHook, withoutJob} {
		if !topo.Partitions[0].Move.HasRevoked() {
			t.Errorf("the split waits for %+v", topo.Nodes[0])
		}
	}

	topo := startSplit(topology.HookTransition, testWorkloads)
	for i, step := range []struct {
		partition int
		ack       AckStep
		want      OutcomeKind
		serving   string
	}{
		{0, AckReleased, OutcomeChanged, "a"},
		{0, AckReleased, OutcomeUnchanged, "a"},
		{0, AckRevoked, OutcomeConflict, "a"},
		{1, AckReleased, OutcomeChanged, ""},
		{1, AckReleased, OutcomeUnchanged, ""},
		{0, AckRevoked, OutcomeChanged, ""},
		{1, AckRevoked, OutcomeChanged, "a"},
	} {
		ack := Ack{Partition: step.partition, Node: "a", Incarnation: 1, Session: session, Step: step.ack}
		var outcomes []Outcome
		topo, outcomes = Apply(topo, uint64(session+1+i), Entry{Commands: []Command{ack}})
		serving := topo.Partitions[0].Serving()
		if err := Check(topo); err != nil || outcomes[0].Kind != step.want || serving != step.serving {
			t.Fatalf("%+v: got %+v, and %q serves: %v", step, outcomes[0], serving, err)
		}
	}
}
