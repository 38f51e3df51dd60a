package membership

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// Of the voters a, b and c, node a is stopping and b has stopped. The cases differ in c. Node d runs and does not vote.
func TestObservePeers(t *testing.T) {
	alive, left := topology.Member{State: topology.MemberAlive}, topology.Member{State: topology.MemberLeft}
	silent := topology.Member{State: topology.MemberDead, Evidence: topology.EvidenceSilence}
	crashed := topology.Member{State: topology.MemberDead, Evidence: topology.EvidenceCrash}
	for _, test := range []struct {
		name        string
		state       topology.NodeState
		gossip      topology.Member
		incarnation uint64 // in gossip; the topology has 2
		wantRunning int
		wantGone    bool
	}{
		{"runs", topology.NodeActive, alive, 2, 2, false},
		{"has left, which no commit shows", topology.NodeActive, left, 2, 1, true},
		{"has left in an earlier run", topology.NodeActive, left, 1, 2, false},
		{"has crashed, which no commit shows", topology.NodeActive, crashed, 2, 1, true},
		{"is silent", topology.NodeActive, silent, 2, 2, false},
		{"is recorded as down", topology.NodeDown, silent, 2, 1, true},
		{"has restarted, and is not registered yet", topology.NodeDown, alive, 3, 1, false},
	} {
		topo := &topology.Topology{Nodes: []*topology.Node{
			{ID: "a", UUID: "u-a", State: topology.NodeActive},
			{ID: "b", UUID: "u-b", State: topology.NodeDown},
			{ID: "c", UUID: "u-c", State: test.state, Incarnation: 2},
			{ID: "d", UUID: "u-d", State: topology.NodeActive},
		}}
		test.gossip.UUID, test.gossip.Incarnation = "u-c", test.incarnation

		got := ObservePeers(topo, []topology.Member{test.gossip}, []string{"u-a", "u-b", "u-c"}, "a")

		if len(got.Running) != test.wantRunning || got.QuorumIsGone != test.wantGone {
			t.Errorf("c %s: got %d running peers and QuorumIsGone %v, want %d and %v",
				test.name, len(got.Running), got.QuorumIsGone, test.wantRunning, test.wantGone)
		}
	}
}
