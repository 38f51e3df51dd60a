package fsm_test

import (
	"fmt"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// The case in the package comment.
func Example() {
	t, _ := fsm.Apply(exampleCluster(), 2, fsm.Entry{Commands: []fsm.Command{
		fsm.RegisterNode{Node: topology.Node{ID: "c", UUID: "u-c", Incarnation: 1}},
	}})
	for i, command := range []fsm.Command{
		fsm.MoveStart{Version: t.Partitions[0].Version, From: "b", To: "c"},
		fsm.FailNode{Node: "a", UUID: "u-a", Incarnation: 1, Reason: topology.DownCrash},
		fsm.Ack{Node: "c", Incarnation: 1, Session: 10, Step: fsm.AckCopied},
		fsm.Ack{Node: "c", Incarnation: 1, Session: 11, Step: fsm.AckCopied},
		fsm.Ack{Node: "b", Incarnation: 1, Session: 10, Step: fsm.AckRevoked},
	} {
		var outcomes []fsm.Outcome
		t, outcomes = fsm.Apply(t, uint64(10+i), fsm.Entry{Commands: []fsm.Command{command}})
		p := t.Partitions[0]
		b, c := p.Replica("b"), p.Replica("c")
		fmt.Printf("%d changed=%t: %q serves epoch %d, b is %s, c is %s in session %d\n",
			10+i, outcomes[0].Changed(), p.Serving(), p.Epoch, b.State, c.State, c.Session)
	}
	// Output:
	// 10 changed=true: "a" serves epoch 1, b is in_sync, c is learner in session 10
	// 11 changed=true: "b" serves epoch 2, b is in_sync, c is learner in session 11
	// 12 changed=false: "b" serves epoch 2, b is in_sync, c is learner in session 11
	// 13 changed=true: "" serves epoch 2, b is in_sync, c is in_sync in session 11
	// 14 changed=true: "c" serves epoch 3, b is in_sync, c is in_sync in session 11
}

func ExampleApply() {
	t := exampleCluster()
	failure := fsm.FailNode{Node: "a", UUID: "u-a", Incarnation: 1, Reason: topology.DownCrash}

	next, outcomes := fsm.Apply(t, 2, fsm.Entry{Commands: []fsm.Command{failure, failure}})
	p := next.Partitions[0]
	fmt.Println(p.Primary, p.Epoch, p.State(2))
	fmt.Println(outcomes[0].Changed(), outcomes[1].Reason)
	fmt.Println("before:", t.Partitions[0].Primary)
	// Output:
	// b 2 degraded
	// true already down
	// before: a
}

func ExampleFindReceipt() {
	e := fsm.Entry{ID: "fail-a", Commands: []fsm.Command{
		fsm.FailNode{Node: "a", UUID: "u-a", Incarnation: 1, Reason: topology.DownCrash},
	}}
	t, _ := fsm.Apply(exampleCluster(), 2, e)

	// The caller did not receive the result, so it retries the entry.
	t, outcomes := fsm.Apply(t, 3, e)
	r, known := fsm.FindReceipt(t, "fail-a")
	fmt.Println(outcomes[0].Reason)
	fmt.Println(known, r.Index, r.Changed)
	// Output:
	// the entry was already applied at index 2
	// true 2 true
}

func ExampleEncodeEntry() {
	b, err := fsm.EncodeEntry(fsm.Entry{
		ID: "e-1", Commands: []fsm.Command{fsm.MoveSettle{Partition: 3, Session: 42}},
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	e, err := fsm.DecodeEntry(b)
	fmt.Println(b[0], string(b[1:]))
	fmt.Printf("%+v %v\n", e.Commands[0], err)
	// Output:
	// 13 {"id":"e-1","commands":[{"kind":"move_settle","body":{"Partition":3,"Session":42}}]}
	// {Partition:3 Session:42} <nil>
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
