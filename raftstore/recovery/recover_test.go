package recovery

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// wantError checks that err contains a text.
func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got the error %v, want one with %q", err, text)
	}
}

func TestRecoveryPlan_ValidatesSurvivors(t *testing.T) {
	t.Parallel()
	node := func(id string) *topology.Node {
		return &topology.Node{ID: id, UUID: "uuid-" + id, RaftAddr: id + ":9001", State: topology.NodeActive}
	}
	partition := func(i int, replicas ...topology.Replica) *topology.Partition {
		return &topology.Partition{ID: topology.PartitionID(i), Index: i, Epoch: 1, Replicas: replicas}
	}
	inSync := func(id string) topology.Replica { return topology.Replica{Node: id, State: topology.ReplicaInSync} }
	learner := func(id string) topology.Replica { return topology.Replica{Node: id, State: topology.ReplicaLearner} }
	state := StoredState{NodeID: "a", UUID: "uuid-a"}
	state.Topology = &topology.Topology{
		Nodes: []*topology.Node{node("a"), node("b"), node("c")},
		Partitions: []*topology.Partition{
			partition(0, inSync("a"), inSync("b")), partition(1, inSync("b"), inSync("c")),
			partition(2, learner("a"), inSync("c")), partition(3),
			{ID: topology.PartitionID(4), Index: 4}, // never placed
		},
	}
	removed := state
	removed.UUID = "uuid-old"
	tests := map[string]struct {
		state StoredState
		keep  []Survivor
		want  string // the plan's summary, or a substring of the error
	}{
		"alone":        {state, nil, "[a:9001] gone b, c offline [1 2 3]"},
		"alone, moved": {state, []Survivor{{"a", "new:1"}}, "[new:1] gone b, c offline [1 2 3]"},
		"two":          {state, []Survivor{{"b", "b:1"}, {"a", "a:1"}}, "[a:1 b:1] gone c offline [2 3]"},
		"all": {
			state, []Survivor{{"b", "b:1"}, {"a", "a:1"}, {"c", "c:1"}}, "a stale one could win the election",
		},
		"without self":  {state, []Survivor{{"b", "b:1"}}, "does not list this node, a"},
		"unknown":       {state, []Survivor{{"a", "a:1"}, {"x", "x:1"}}, "has a, b, c"},
		"twice":         {state, []Survivor{{"a", "a:1"}, {"a", "a:2"}}, "every node once"},
		"same address":  {state, []Survivor{{"a", "a:1"}, {"b", "a:1"}}, "different address"},
		"no port":       {state, []Survivor{{"a", "a"}}, "the last known was a:9001"},
		"no host":       {state, []Survivor{{"a", ":1"}}, "host:port"},
		"removed since": {removed, nil, "not in the topology"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			plan, err := tt.state.PlanRecovery(tt.keep)
			if err != nil {
				wantError(t, err, tt.want)
				return
			}
			var addrs []string
			for i, v := range plan.Voters {
				if v.UUID != plan.Survivors[i].UUID {
					t.Errorf("voter %+v for %s", v, plan.Survivors[i].ID)
				}
				addrs = append(addrs, v.Address)
			}
			var offline []int
			for _, p := range plan.Offline {
				offline = append(offline, p.Index)
			}
			if got := fmt.Sprintf("%v gone %s offline %v", addrs, nodeIDs(plan.Lost), offline); got != tt.want {
				t.Errorf("got  %s\nwant %s", got, tt.want)
			}
		})
	}
}

func TestVerifyRecovery_DetectsMismatch(t *testing.T) {
	t.Parallel()
	voters := []Server{{UUID: "a", Address: "a:1"}}
	before := StoredState{State: State{LastIndex: 4, LastTerm: 2}}
	after := StoredState{
		State: State{LastIndex: 7, LastTerm: 2, Topology: &topology.Topology{Version: 7}}, Servers: voters,
	}
	if err := verifyRecovery(before, after, 7, voters); err != nil {
		t.Error(err)
	}
	wrongIndex, wrongTerm, wrongVersion, wrongServers := after, after, after, after
	wrongIndex.LastIndex = 6
	wrongTerm.LastTerm = 1
	wrongVersion.Topology = &topology.Topology{Version: 5}
	wrongServers.Servers = []Server{{UUID: "b", Address: "a:1"}}
	for want, mismatched := range map[string]StoredState{
		"6 of term 2": wrongIndex, "7 of term 1": wrongTerm, "version 5": wrongVersion, "voters": wrongServers,
	} {
		wantError(t, verifyRecovery(before, mismatched, 7, voters), want)
	}
}
