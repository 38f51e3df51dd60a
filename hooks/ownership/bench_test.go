package ownership

import (
	"fmt"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// placedTopology returns a cluster in which every partition has three in-sync replicas.
func placedTopology(nodes, partitions int) *topology.Topology {
	id := func(i int) string { return fmt.Sprintf("node-%d", i%nodes) }
	commands := []fsm.Command{fsm.Bootstrap{ClusterID: "c", Hash: "xxhash64", Config: topology.Config{
		ClusterName: "c", PartitionCount: partitions, ReplicationFactor: 3,
	}}}
	for i := range nodes {
		commands = append(commands, fsm.RegisterNode{Node: topology.Node{ID: id(i), UUID: id(i), Incarnation: 1}})
	}
	for p := range partitions {
		commands = append(commands, fsm.Place{Partition: p, Replicas: []string{id(p), id(p + 1), id(p + 2)}})
		for _, node := range []string{id(p + 1), id(p + 2)} {
			ack := fsm.Ack{Partition: p, Node: node, Incarnation: 1, Session: 1, Step: fsm.AckCopied}
			commands = append(commands, ack)
		}
	}
	t, _ := fsm.Apply(&topology.Topology{}, 1, fsm.Entry{Commands: commands})
	return t
}

// BenchmarkApplyAndPublish measures what one log entry costs each node until its lookups show the change.
func BenchmarkApplyAndPublish(b *testing.B) {
	crash := fsm.FailNode{Node: "node-1", UUID: "node-1", Incarnation: 1, Reason: topology.DownCrash}
	removal := fsm.MarkReplica{Partition: 0, Epoch: 1, Node: "node-1", Session: 1}
	for _, c := range []struct {
		name              string
		nodes, partitions int
		command           fsm.Command
	}{
		{"failover", 100, 256, crash},
		{"one partition", 100, 256, removal},
		{"one partition", 4, 16384, removal},
		{"no partition", 4, 16384, fsm.PutData{Key: "flag", Value: []byte("on")}},
	} {
		b.Run(fmt.Sprintf("%dx%d/%s", c.nodes, c.partitions, c.name), func(b *testing.B) {
			process := Process{Incarnation: 1}
			before, err := newView(placedTopology(c.nodes, c.partitions), nil, "node-0", process)
			if err != nil {
				b.Fatal(err)
			}
			b.ReportAllocs()
			for b.Loop() {
				t, outcomes := fsm.Apply(before.topology, 2, fsm.Entry{Commands: []fsm.Command{c.command}})
				if _, err := newView(t, before, "node-0", process); err != nil || !outcomes[0].Changed() {
					b.Fatal(err, outcomes)
				}
			}
		})
	}
}
