package membership

import (
	"slices"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestRecallTargets(t *testing.T) {
	up := topology.Node{ID: "x", UUID: "x", RaftAddr: "x:1", State: topology.NodeActive}
	down := topology.Node{ID: "x", UUID: "x", RaftAddr: "x:1", State: topology.NodeDown, Reason: topology.DownStopped}
	x := topology.NodeAddress{ID: "x", RaftAddr: "x:1"}
	former := topology.NodeAddress{ID: "former", RaftAddr: "former:1"}
	for _, tc := range []struct {
		name                     string
		node                     topology.Node
		alive, votes, hasReplica bool
		bootstrap, want          topology.NodeAddress
	}{
		{name: "present", node: up, alive: true, bootstrap: x},
		{name: "active but unreachable", node: up, want: x},
		{name: "down with a replica", node: down, hasReplica: true, want: x},
		{name: "retired", node: down},
		{name: "retired voter", node: down, votes: true, want: x},
		{name: "retired bootstrap node", node: down, bootstrap: x, want: x},
		{name: "former bootstrap node", node: up, alive: true, bootstrap: former, want: former},
		{name: "a member has its address", node: up, alive: true,
			bootstrap: topology.NodeAddress{ID: "former", RaftAddr: "x:1"}},
	} {
		topo := &topology.Topology{Nodes: []*topology.Node{&tc.node}, BootstrapNode: tc.bootstrap}
		if tc.hasReplica {
			topo.Partitions = []*topology.Partition{{Replicas: []topology.Replica{{Node: "x"}}}}
		}
		var voters []string
		if tc.votes {
			voters = []string{"x"}
		}
		got := RecallTargets(topo, func(string) bool { return tc.alive }, voters)
		var want []topology.NodeAddress
		if tc.want.ID != "" {
			want = append(want, tc.want)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", tc.name, got, want)
		}
	}
}
