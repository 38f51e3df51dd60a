package membership

import (
	"slices"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// stoppingTopology returns one partition with in-sync replicas on a and b. Node a is its primary in epoch 3, and is
// stopping. Node c is empty.
func stoppingTopology() *topology.Topology {
	return &topology.Topology{
		Config: topology.Config{PartitionCount: 1, ReplicationFactor: 2},
		Nodes: []*topology.Node{
			{ID: "a", State: topology.NodeActive, RestartTTL: 1},
			{ID: "b", State: topology.NodeActive},
			{ID: "c", State: topology.NodeActive},
		},
		Partitions: []*topology.Partition{{ID: "partition-0", Epoch: 3, Primary: "a", Replicas: []topology.Replica{
			{Node: "a", State: topology.ReplicaInSync}, {Node: "b", State: topology.ReplicaInSync},
		}}},
	}
}

// observe returns the observation of node a while no other node has left gossip.
func observe(t *topology.Topology) HandoverObservation {
	return HandoverObservation{Topology: t, Peers: ObservePeers(t, nil, nil, "a"), HasLease: true}
}

// An aborted move gives the primary a new epoch, which may end before the node looks at the topology again.
func TestHandover_AcceptsAReleaseInALaterEpoch(t *testing.T) {
	before, after := stoppingTopology(), stoppingTopology()
	after.Partitions[0].Primary, after.Partitions[0].Epoch = "b", 5
	h := NewHandover(before, before.Node("a"))
	for epoch, want := range map[uint64][]string{2: {"partition-0"}, 3: nil, 4: nil} {
		observation := observe(after)
		observation.Releases = map[int]Release{0: {Epoch: epoch}}
		if got := h.Unreleased(observation); !slices.Equal(got, want) {
			t.Errorf("with a release in epoch %d, got %v, want %v", epoch, got, want)
		}
	}
}

func TestHandover_LeavesTheCopyToANodeThatStopsLater(t *testing.T) {
	onlyA, both := stoppingTopology(), stoppingTopology()
	onlyA.Partitions[0].Primary, both.Partitions[0].Primary = "b", "b"
	both.Node("b").RestartTTL = 1

	waiting := NewHandover(both, both.Node("a"))
	action := waiting.Next(observe(both))
	if uncopied := waiting.Uncopied(observe(both)); action != HandoverWait || len(uncopied) != 1 {
		t.Errorf("when both stop: got action %v and uncopied %v, want to wait for the partition", action, uncopied)
	}

	finished := NewHandover(onlyA, onlyA.Node("a"))
	action = finished.Next(observe(onlyA))
	if uncopied := finished.Uncopied(observe(both)); action != HandoverEnd || len(uncopied) != 0 {
		t.Errorf("when b stops later: got action %v and uncopied %v, want a complete handover", action, uncopied)
	}
}

func TestHandover_AfterTheQuorumIsGone(t *testing.T) {
	bothStop := func(t *topology.Topology) { t.Node("b").RestartTTL = 1 }
	revoked := func(t *topology.Topology) {
		t.Partitions[0].Move = &topology.Move{From: "a", To: "b", Stage: topology.StageRevoke, Session: 7}
	}
	releasing := func(t *topology.Topology) {
		t.Partitions[0].Move = &topology.Move{From: "a", To: "b", Stage: topology.StageRelease, Session: 7}
	}
	for _, test := range []struct {
		name         string
		change       func(*topology.Topology)
		running      string
		releases     map[int]Release
		want         HandoverAction
		wantUncopied int
	}{
		{name: "a role could have moved", change: func(*topology.Topology) {}, running: "b", want: HandoverEnd},
		{name: "the hooks would need another commit to begin", change: releasing, running: "b", want: HandoverEnd},
		{name: "a release has begun", change: revoked, running: "b", want: HandoverWait},
		{
			name: "a release has finished", change: revoked, running: "b", want: HandoverEnd,
			releases: map[int]Release{0: {Epoch: 3, Session: 7}},
		},
		{name: "the target of a copy remains", change: bothStop, running: "c", want: HandoverEnd, wantUncopied: 1},
		{name: "the target of a copy has left gossip", change: bothStop, running: "b", want: HandoverEnd},
	} {
		topo := stoppingTopology()
		test.change(topo)
		observation := observe(topo)
		observation.Peers = Peers{Running: []*topology.Node{topo.Node(test.running)}, QuorumIsGone: true}
		observation.Releases = test.releases
		h := NewHandover(topo, topo.Node("a"))
		action := h.Next(observation)
		if uncopied := h.Uncopied(observation); action != test.want || len(uncopied) != test.wantUncopied {
			t.Errorf("%s: got action %v and uncopied %v, want %v and %d of them",
				test.name, action, uncopied, test.want, test.wantUncopied)
		}
	}
}
