package lifecycle

import (
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestPendingReplicaWork_FirstNodeWaitsUntilItCanWrite(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		self       topology.Node
		isNewOwner bool
		waits      bool
	}{
		"tables":       {topology.Node{HasTables: true}, true, true},
		"OnTransition": {topology.Node{Hooks: topology.HookTransition}, true, true},
		"StoreUsesWrite": {
			topology.Node{Hooks: topology.HookPartitionChange, StoreUsesWrite: true}, true, true,
		},
		"only OnPartitionChange": {topology.Node{Hooks: topology.HookPartitionChange}, true, false},
		"no store":               {topology.Node{}, true, false},
		"a restart":              {topology.Node{HasTables: true}, false, false},
	} {
		test.self.ID, test.self.State = "a", topology.NodeActive
		topo := &topology.Topology{
			Config: topology.Config{ReplicationFactor: 3}, Nodes: []*topology.Node{&test.self},
			UnseenMembers: []string{"b", "c"},
			Partitions: []*topology.Partition{{
				Epoch: 1, Primary: "a", ReachedThreeReplicas: true,
				Replicas: []topology.Replica{{Node: "a", State: topology.ReplicaInSync}},
			}},
		}
		got := PendingReplicaWork(topo, "a", test.isNewOwner)
		if (got != "") != test.waits || strings.Contains(got, "start one of b, c") != test.waits {
			t.Errorf("%s: the node waits for %q, want a wait for b or c: %v", name, got, test.waits)
		}
	}
}

// The first node registers in one entry, and gets the partitions in the next. If it were ready between the two, it
// would never wait for its first writes.
func TestPendingReplicaWork_FirstNodeWaitsForItsPartitions(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		self      topology.Node
		partition topology.Partition
		waits     bool
	}{
		"a new partition":  {waits: true},
		"a lost partition": {partition: topology.Partition{Epoch: 3}},
		"ForwardOnly":      {self: topology.Node{ForwardOnly: true}},
		"a full disk":      {self: topology.Node{Impairment: topology.ImpairmentDiskFull}},
	} {
		test.self.ID, test.self.State = "a", topology.NodeActive
		topo := &topology.Topology{
			Config: topology.Config{ReplicationFactor: 3}, Nodes: []*topology.Node{&test.self},
			Partitions: []*topology.Partition{&test.partition},
		}
		if got := PendingReplicaWork(topo, "a", !test.self.ForwardOnly); (got != "") != test.waits {
			t.Errorf("%s: the node waits for %q, want a wait: %v", name, got, test.waits)
		}
	}
}
