package fsm

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestMoveStart_ChecksEachKindOfMove(t *testing.T) {
	t.Parallel()
	p := &topology.Partition{ID: "partition-0", Primary: "primary", Replicas: []topology.Replica{
		{Node: "primary", State: topology.ReplicaInSync},
		{Node: "follower", State: topology.ReplicaInSync},
		{Node: "learner", State: topology.ReplicaLearner},
		{Node: "stopped", State: topology.ReplicaInSync, MachineStopped: true},
		{Node: "down", State: topology.ReplicaInSync},
	}}
	topo := &topology.Topology{Config: topology.Config{ReplicationFactor: 2}, Partitions: []*topology.Partition{p}}
	for _, id := range []string{"down", "empty", "follower", "forwards", "learner", "primary", "stopped"} {
		topo.Nodes = append(topo.Nodes, &topology.Node{ID: id, State: topology.NodeActive})
	}
	topo.Node("down").State = topology.NodeDown
	topo.Node("forwards").ForwardOnly = true
	roleMove := func(from, to string) MoveStart { return MoveStart{From: from, To: to, RoleOnly: true} }

	for _, test := range []struct {
		move MoveStart
		want Outcome
	}{
		{roleMove("primary", "follower"), changed()},
		{roleMove("follower", "primary"), conflict("the source is not the primary")},
		{roleMove("primary", "learner"), conflict("the target is not an in-sync replica")},
		{roleMove("primary", "stopped"), conflict("the target is damaged: wait for its repair")},
		{roleMove("primary", "down"), conflict("the target is not active")},

		// Removals
		{MoveStart{From: "stopped"}, changed()},
		{MoveStart{From: "empty"}, invalid("the source holds no replica")},
		{MoveStart{From: "primary"}, invalid("the primary cannot be removed: move its role first")},
		{MoveStart{From: "follower"}, conflict("partition-0 " + string(topology.NeedRepair))},

		// Copies
		{MoveStart{To: "empty"}, changed()},
		{MoveStart{From: "follower", To: "empty"}, changed()},
		{MoveStart{To: "empty", Reason: topology.ReasonManual}, invalid("From is empty: name the replica to move")},
		{MoveStart{To: "learner"}, invalid("the target already holds a replica")},
		{MoveStart{To: "unknown"}, conflict("the target is not active")},
		{MoveStart{To: "forwards"}, conflict(reasonForwardOnly("forwards"))},
	} {
		if got := test.move.checkSourceAndTarget(topo, p); got != test.want {
			t.Errorf("%+v: got %v, want %v", test.move, got, test.want)
		}
	}
}
