package membership

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Of the voters a, b and c, node a is stopping and b has stopped. The cases differ in c. Node d runs and does not vote.
func TestObservePeers(t *testing.T) {
	for _, test := range []struct {
		name        string
		state       topology.NodeState
		gossip      fsm.MemberState
		incarnation uint64 // in gossip; the topology has 2
		wantRunning int
		wantGone    bool
	}{
		{"runs", topology.NodeActive, fsm.MemberAlive, 2, 2, false},
		{"has left, which no commit shows", topology.NodeActive, fsm.MemberLeft, 2, 1, true},
		{"has left in an earlier run", topology.NodeActive, fsm.MemberLeft, 1, 2, false},
		{"has crashed, which no commit shows", topology.NodeActive, fsm.MemberDead, 2, 2, false},
		{"is recorded as down", topology.NodeDown, fsm.MemberDead, 2, 1, true},
		{"has restarted, and is not registered yet", topology.NodeDown, fsm.MemberAlive, 3, 1, false},
	} {
		topo := &topology.Topology{Nodes: []*topology.Node{
			{ID: "a", UUID: "u-a", State: topology.NodeActive},
			{ID: "b", UUID: "u-b", State: topology.NodeDown},
			{ID: "c", UUID: "u-c", State: test.state, Incarnation: 2},
			{ID: "d", UUID: "u-d", State: topology.NodeActive},
		}}
		gossiped := []fsm.Member{{UUID: "u-c", State: test.gossip, Incarnation: test.incarnation}}

		got := ObservePeers(topo, gossiped, []string{"u-a", "u-b", "u-c"}, "a")

		if len(got.Running) != test.wantRunning || got.QuorumIsGone != test.wantGone {
			t.Errorf("c %s: got %d running peers and QuorumIsGone %v, want %d and %v",
				test.name, len(got.Running), got.QuorumIsGone, test.wantRunning, test.wantGone)
		}
	}
}
