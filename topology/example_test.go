package topology_test

import (
	"fmt"

	"github.com/skshohagmiah/clusterkit/topology"
)

// A program gets its Topology from ClusterKit.Snapshot. This one is built by hand: node-3 is copying partition-0, and
// will then replace node-2.
func Example() {
	t := &topology.Topology{
		Nodes: []*topology.Node{
			{ID: "node-1", IP: "10.0.0.1:8080", State: topology.NodeActive},
			{ID: "node-2", IP: "10.0.0.2:8080", State: topology.NodeActive, Intent: topology.IntentDrain},
			{ID: "node-3", IP: "10.0.0.3:8080", State: topology.NodeActive},
		},
		Partitions: []*topology.Partition{{
			ID: "partition-0", Epoch: 7, Primary: "node-1",
			Replicas: []topology.Replica{
				{Node: "node-1", State: topology.ReplicaInSync},
				{Node: "node-2", State: topology.ReplicaInSync},
				{Node: "node-3", State: topology.ReplicaLearner},
			},
			Move: &topology.Move{From: "node-2", To: "node-3", Stage: topology.StagePrepare},
		}},
	}

	p := t.Partitions[0]
	fmt.Println(p.ID, "is served by", t.Node(p.Serving()).IP, "in epoch", p.Epoch)
	for _, r := range p.Replicas {
		fmt.Println(r.Node, r.State)
	}
	// Output:
	// partition-0 is served by 10.0.0.1:8080 in epoch 7
	// node-1 in_sync
	// node-2 in_sync
	// node-3 learner
}

func ExampleNode_Service() {
	node := topology.Node{Services: map[string]string{"kv": "10.0.0.1:7000"}}
	fmt.Printf("%q %q\n", node.Service("kv"), node.Service("search"))
	// Output: "10.0.0.1:7000" ""
}
