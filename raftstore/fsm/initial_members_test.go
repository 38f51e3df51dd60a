package fsm

import (
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestBootstrap_InitialMembersSetTheMinimum(t *testing.T) {
	t.Parallel()
	register := func(id string, forwardOnly bool) Command {
		return RegisterNode{Node: topology.Node{
			ID: id, UUID: "u-" + id, Incarnation: 1, RaftAddr: id + ":9001", ForwardOnly: forwardOnly,
			MinClusterVersion: 13, MaxClusterVersion: 14,
		}}
	}
	a, b, c, x := register("a", false), register("b", false), register("c", false), register("x", false)
	leave := func(id string) Command { return SetIntent{Node: id, Intent: topology.IntentLeave} }
	configure := func(s topology.Settings) Command { return Configure{Settings: s} }
	for name, test := range map[string]struct {
		version, replicas int
		members           string
		commands          []Command
		want              int
		wantUnseen        string
	}{
		"no list":             {14, 3, "", []Command{a, b}, 1, ""},
		"a list of one":       {14, 3, "a", []Command{a}, 1, ""},
		"a list of two":       {14, 3, "a b", []Command{a, b}, 1, ""},
		"two replicas":        {14, 2, "a b c", []Command{a, b}, 1, ""},
		"an older version":    {13, 3, "a b c", []Command{a, b}, 1, ""},
		"one of three":        {14, 3, "a b c", []Command{a}, 2, "b c"},
		"two of three":        {14, 3, "a b c", []Command{a, b}, 2, "c"},
		"three of three":      {14, 3, "a b c", []Command{a, b, c}, 2, ""},
		"three of five":       {14, 3, "a b c d e", []Command{a, b, c}, 2, ""},
		"an unlisted third":   {14, 3, "a b c", []Command{a, b, x}, 2, ""},
		"an unlisted gateway": {14, 3, "a b c", []Command{a, register("x", true)}, 2, "b c"},
		"a listed gateway":    {14, 3, "a b c", []Command{a, register("b", true)}, 1, ""},
		"gateways come first": {14, 3, "a b c d e", []Command{a, register("d", true), register("e", true)}, 2, "b c"},
		"the second leaves":   {14, 3, "a b c", []Command{a, b, leave("b")}, 1, ""},
		"the list is over":    {14, 3, "a b c", []Command{a, b, leave("b"), x}, 1, ""},
		"five scale in":       {14, 3, "a b c d e", []Command{a, b, c, leave("c")}, 1, ""},
		"the third goes":      {14, 3, "a b c", []Command{a, b, RemoveNode{Node: "c"}}, 1, ""},
		"the fourth goes":     {14, 3, "a b c d", []Command{a, b, RemoveNode{Node: "d"}}, 2, "c"},
		"a lower factor": {
			14, 3, "a b c", []Command{a, configure(topology.Settings{ReplicationFactor: 2})}, 1, "",
		},
		"an explicit minimum": {
			14, 3, "a b c", []Command{a, configure(topology.Settings{MinInSyncReplicas: 1})}, 1, "b c",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bootstrap := Bootstrap{
				ClusterID: "c", Hash: "xxhash64", ClusterVersion: test.version, Members: strings.Fields(test.members),
				Config: topology.Config{ClusterName: "test", PartitionCount: 1, ReplicationFactor: test.replicas},
			}
			topo := &topology.Topology{}
			for i, command := range slices.Concat([]Command{bootstrap}, test.commands) {
				var outcomes []Outcome
				topo, outcomes = Apply(topo, uint64(i+1), Entry{Commands: []Command{command}})
				if !outcomes[0].Changed() {
					t.Fatalf("%+v: %+v", command, outcomes[0])
				}
			}
			got, unseen := topo.MinInSyncReplicas(topo.Partitions[0]), strings.Join(topo.UnseenMembers, " ")
			if got != test.want || unseen != test.wantUnseen {
				t.Errorf("the minimum is %d with %q unseen, want %d with %q", got, unseen, test.want, test.wantUnseen)
			}
		})
	}
}
