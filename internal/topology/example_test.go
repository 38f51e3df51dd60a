package topology_test

import (
	"fmt"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

func ExampleDiff() {
	before := exampleCluster()
	after, _ := fsm.Apply(before, 2, fsm.Entry{Commands: []fsm.Command{
		fsm.FailNode{Node: "a", UUID: "u-a", Incarnation: 1, Reason: topology.DownCrash},
	}})
	for _, c := range topology.Diff(before, after) {
		fmt.Println(c.After.ID, c.Before.Primary, "to", c.After.Primary)
	}
	// Output: partition-0 a to b
}

func ExampleTopology_Assignment() {
	t := exampleCluster()
	for _, n := range t.Nodes {
		assignment := t.Assignment(n, t.Partitions[0])
		fmt.Println(n.ID, assignment.Role, assignment.Epoch)
	}
	// Output:
	// a primary 1
	// b replica 1
}

func ExampleTopology_Sources() {
	t := exampleCluster()
	for _, n := range t.Sources(t.Partitions[0], "b") {
		fmt.Println("copy from", n.ID)
	}
	// Output: copy from a
}

func ExampleNode_Validate() {
	fmt.Println(topology.Node{ID: "a/b", UUID: "u", Incarnation: 1}.Validate())
	// Output: node ID "a/b": use 1 to 64 of A-Z a-z 0-9 . _ -, but neither . nor .. alone
}

// exampleCluster returns a cluster with nodes a and b, and one partition whose primary is a.
func exampleCluster() *topology.Topology {
	t, _ := fsm.Apply(new(topology.Topology), 1, fsm.Entry{Commands: []fsm.Command{
		fsm.Bootstrap{ClusterID: "c", Hash: "xxhash64", Config: topology.Config{
			ClusterName: "demo", PartitionCount: 1, ReplicationFactor: 2,
		}},
		fsm.RegisterNode{Node: topology.Node{ID: "a", UUID: "u-a", Incarnation: 1}},
		fsm.RegisterNode{Node: topology.Node{ID: "b", UUID: "u-b", Incarnation: 1}},
		fsm.Place{Partition: 0, Replicas: []string{"a", "b"}},
		fsm.Ack{Partition: 0, Node: "b", Incarnation: 1, Session: 1, Step: fsm.AckCopied},
	}})
	return t
}

func ExampleTopology_Needs() {
	// node-2 has been down for a long time, and no node has replaced it.
	p := &topology.Partition{ID: "partition-0", Primary: "node-1", Replicas: []topology.Replica{
		{Node: "node-1", State: topology.ReplicaInSync},
		{Node: "node-2", State: topology.ReplicaLearner},
	}}
	t := &topology.Topology{
		Config: topology.Config{ReplicationFactor: 2},
		Nodes: []*topology.Node{
			{ID: "node-1", State: topology.NodeActive}, {ID: "node-2", State: topology.NodeDown},
		},
		Partitions: []*topology.Partition{p},
	}
	fmt.Println("stop node-1:", p.ID, t.Needs(p, "node-1", topology.AbsenceStop))
	fmt.Println("unassign node-2:", p.ID, t.Needs(p, "node-2", topology.AbsenceUnassign))
	// Output:
	// stop node-1: partition-0 has no other in-sync replica
	// unassign node-2: partition-0 has no in-sync replacement for the replica
}
