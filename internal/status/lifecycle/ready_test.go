package lifecycle

import (
	"testing"
	"time"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// TestReady_NewNodeWaitsForReplicas checks that a new node is not ready until every partition has
// enough live replicas. A node that restarts with its data does not wait for that.
func TestReady_NewNodeWaitsForReplicas(t *testing.T) {
	t.Parallel()
	topo := &topology.Topology{
		Config: topology.Config{PartitionCount: 1, ReplicationFactor: 2},
		Nodes: []*topology.Node{
			{ID: "back", State: topology.NodeActive}, {ID: "lost", State: topology.NodeDown},
			{ID: "new", State: topology.NodeActive},
		},
		Partitions: []*topology.Partition{{ID: "partition-0", Primary: "back", Replicas: []topology.Replica{
			{Node: "back", State: topology.ReplicaInSync}, {Node: "lost", State: topology.ReplicaInSync},
		}}},
	}
	if reason := PendingReplicaWork(topo, "back", false); reason != "" {
		t.Errorf("a restarted node with its data is not ready: %s", reason)
	}
	if PendingReplicaWork(topo, "new", true) == "" {
		t.Error("a new node is ready while a partition has a single live copy")
	}
	topo.Node("new").Newcomer = true
	if PendingReplicaWork(topo, "new", false) == "" {
		t.Error("a restart has ended the wait of a new node")
	}
	topo.Node("new").Newcomer = false
	topo.Partitions[0].Replicas = append(topo.Partitions[0].Replicas,
		topology.Replica{Node: "new", State: topology.ReplicaLearner})
	const progress = "1 of 1 partitions need a copy before another node may stop: partition-0 is still copying to new"
	if got := PendingReplicaWork(topo, "new", false); got != progress {
		t.Errorf("a node that copies says %q, want %q", got, progress)
	}
	topo.Partitions[0].Replicas[2].State = topology.ReplicaInSync
	if reason := PendingReplicaWork(topo, "new", true); reason != "" {
		t.Errorf("the new node is not ready despite two live replicas: %s", reason)
	}
}

func TestReady_DoesNotWaitIfEveryNodeHasToCatchUp(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		change  func(*topology.Topology)
		isReady bool
	}{
		"every node has to": {func(*topology.Topology) {}, true},
		"c is complete": {
			func(t *topology.Topology) { t.Partitions[2].Replicas[2].State = topology.ReplicaInSync }, false,
		},
		"c is the target of a move": {
			func(t *topology.Topology) { t.Partitions[2].Move = &topology.Move{To: "c"} }, false,
		},
		"writes are refused": {func(t *topology.Topology) { t.Settings.MinInSyncReplicas = 3 }, false},
	} {
		topo := &topology.Topology{Config: topology.Config{PartitionCount: 3, ReplicationFactor: 3}}
		ids := []string{"a", "b", "c"}
		for i, id := range ids {
			topo.Nodes = append(topo.Nodes, &topology.Node{ID: id, State: topology.NodeActive, StoreUsesWrite: true})
			p := &topology.Partition{Index: i, Primary: ids[(i+1)%3]}
			for _, holder := range ids {
				p.Replicas = append(p.Replicas, topology.Replica{Node: holder, State: topology.ReplicaInSync})
			}
			p.Replica(id).State = topology.ReplicaOut
			topo.Partitions = append(topo.Partitions, p)
		}
		tc.change(topo)
		if pending := PendingReplicaWork(topo, "a", false); (pending == "") != tc.isReady {
			t.Errorf("%s: a waits for %q, want ready: %t", name, pending, tc.isReady)
		}
	}
}

// TestReady_NewNodeWaitsForFaultTolerantQuorum checks that a new node is not ready until the quorum
// can survive another failure. Otherwise replacing the next machine could lose the quorum permanently.
func TestReady_NewNodeWaitsForFaultTolerantQuorum(t *testing.T) {
	t.Parallel()
	topo := &topology.Topology{Nodes: []*topology.Node{{ID: "lost", UUID: "lost", State: topology.NodeDown}}}
	for _, id := range []string{"new", "x", "y", "z"} {
		topo.Nodes = append(topo.Nodes, &topology.Node{ID: id, UUID: id, State: topology.NodeActive})
	}
	for _, tc := range []struct {
		voters []string
		waits  bool
	}{
		{[]string{"x", "y"}, true},
		{[]string{"x", "y", "wiped"}, true},
		{[]string{"x", "y", "lost"}, true},
		{[]string{"x", "y", "new"}, false},
		{[]string{"x", "y", "z"}, false},
	} {
		if got := mustWaitForVote(topo, "new", tc.voters); got != tc.waits {
			t.Errorf("voters %v: waits = %v, want %v", tc.voters, got, tc.waits)
		}
	}
	topo.Node("z").RestartTTL = time.Minute
	if !mustWaitForVote(topo, "new", []string{"x", "y", "z"}) {
		t.Error("the node counts on a voter that is stopping")
	}
	topo.Settings.MaxVoters = 1
	if mustWaitForVote(topo, "new", []string{"x"}) {
		t.Error("the node waits to become a voter although MaxVoters is 1")
	}
}

func TestDescribeFailures_ListsOnlyFailingChecks(t *testing.T) {
	t.Parallel()
	got := DescribeFailures([]ckhttp.Check{
		{Name: "a", OK: true, Detail: "fine"}, {Name: "b", Detail: "one\ntwo"}, {Name: "c"},
	})
	if want := "b (one; two), c"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
