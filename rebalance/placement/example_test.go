package placement_test

import (
	"fmt"

	"github.com/skshohagmiah/clusterkit/rebalance/placement"
)

// Two nodes hold six partitions, and a third node joins.
func ExampleReplicas() {
	got := placement.Replicas(placement.Problem{
		ReplicationFactor: 2,
		Nodes: []placement.Node{
			{Key: "node-1", Weight: 1},
			{Key: "node-2", Weight: 1},
			{Key: "node-3", Weight: 1},
		},
		Replicas: [][]int32{{0, 1}, {0, 1}, {1, 0}, {1, 0}, {0, 1}, {1, 0}},
		Primary:  []int32{0, 0, 1, 1, 0, 1},
	})
	load := make([]int, 3)
	for _, row := range got.Replicas {
		for _, n := range row {
			load[n]++
		}
	}
	fmt.Println("replicas per node:", load)
	fmt.Println("copies:", got.Copies)
	// Output:
	// replicas per node: [4 4 4]
	// copies: 4
}

func ExampleReplicas_degraded() {
	got := placement.Replicas(placement.Problem{
		ReplicationFactor: 3,
		Nodes:             []placement.Node{{Key: "node-1", Weight: 1}, {Key: "node-2", Weight: 1}},
		Replicas:          make([][]int32, 2),
	})
	fmt.Println(len(got.Replicas[0]), got.Conflicts)
	// Output: 2 [3 replicas wanted, but the nodes allow only 2]
}
