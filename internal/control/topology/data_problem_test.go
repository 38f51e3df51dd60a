package topology_test

import (
	"fmt"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

func ExampleTopology_DataProblems() {
	t := &topology.Topology{}
	for i := range 5 {
		t.Partitions = append(t.Partitions, &topology.Partition{
			ID: topology.PartitionID(i), Replicas: []topology.Replica{
				{Node: "node-1", State: topology.ReplicaInSync},
				{Node: "node-2", State: topology.ReplicaLearner, FallingBehind: i < 2},
			},
		})
	}
	t.Partitions[4].Replicas[0].Integrity = topology.IntegrityDamaged
	for _, problem := range t.DataProblems() {
		fmt.Printf("%s %q %v\n", problem.Kind, problem.Node, problem.Partitions)
	}
	// Output:
	// no_intact_replica "" [partition-4]
	// damaged "node-1" [partition-4]
	// falling_behind "node-2" [partition-0 partition-1]
}
