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
