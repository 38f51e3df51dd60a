package fsm

import (
	"fmt"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// largeTopology returns the largest cluster for which the planner is benchmarked: 65,536 partitions with three
// replicas each, on 1,000 nodes.
func largeTopology(tb testing.TB) *topology.Topology {
	tb.Helper()
	const nodes = 1000
	t := &topology.Topology{}
	commands := []Command{
		Bootstrap{ClusterID: "c", Hash: "xxhash64", Config: topology.Config{
			ClusterName: "large", PartitionCount: topology.MaxPartitions, ReplicationFactor: 3,
		}},
	}
	id := func(i int) string { return fmt.Sprintf("node-%d", i%nodes) }
	for i := range nodes {
		commands = append(commands, RegisterNode{Node: topology.Node{ID: id(i), UUID: "u-" + id(i), Incarnation: 1}})
	}
	for p := range topology.MaxPartitions {
		commands = append(commands, Place{
			Partition: p, Replicas: []string{id(p), id(p + p/nodes + 1), id(p + 2*(p/nodes) + 400)},
		})
	}
	for p := range topology.MaxPartitions {
		commands = append(commands, Ack{
			Partition: p, Node: id(p + p/nodes + 1), Incarnation: 1, Session: 1, Step: AckCopied,
		})
	}
	t, outcomes := Apply(t, 1, Entry{Commands: commands})
	for i, o := range outcomes {
		if !o.Changed() {
			tb.Fatalf("%+v: %s", commands[i], o.Reason)
		}
	}
	return t
}

func BenchmarkApplyFailNode(b *testing.B) {
	t := largeTopology(b)
	b.ReportAllocs()
	for b.Loop() {
		Apply(t, 2, Entry{
			Commands: []Command{FailNode{Node: "node-1", UUID: "u-node-1", Incarnation: 1, Reason: topology.DownCrash}},
		})
	}
}

// BenchmarkApplyFailNodes fails a third of the cluster in one entry.
func BenchmarkApplyFailNodes(b *testing.B) {
	t := largeTopology(b)
	var e Entry
	for i := range 333 {
		id := fmt.Sprintf("node-%d", i)
		e.Commands = append(e.Commands, FailNode{Node: id, UUID: "u-" + id, Incarnation: 1, Reason: topology.DownCrash})
	}
	b.ReportAllocs()
	for b.Loop() {
		Apply(t, 2, e)
	}
}

func BenchmarkApplyAck(b *testing.B) {
	t := largeTopology(b)
	ack := Ack{Partition: 1, Node: "node-401", Incarnation: 1, Session: 1, Step: AckCopied}
	if _, outcomes := Apply(t, 2, Entry{Commands: []Command{ack}}); !outcomes[0].Changed() {
		b.Fatal(outcomes[0].Reason)
	}
	b.ReportAllocs()
	for b.Loop() {
		Apply(t, 2, Entry{ID: "e", Commands: []Command{ack}})
	}
}

func BenchmarkDiff(b *testing.B) {
	t := largeTopology(b)
	after, _ := Apply(t, 2, Entry{
		Commands: []Command{FailNode{Node: "node-1", UUID: "u-node-1", Incarnation: 1, Reason: topology.DownCrash}},
	})
	b.ReportAllocs()
	for b.Loop() {
		topology.Diff(t, after)
	}
}

func BenchmarkCheck(b *testing.B) {
	t := largeTopology(b)
	for b.Loop() {
		if err := Check(t); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkEncodeSnapshot(b *testing.B) {
	t := largeTopology(b)
	for b.Loop() {
		if _, err := EncodeSnapshot(t); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkDecodeSnapshot(b *testing.B) {
	snapshot, err := EncodeSnapshot(largeTopology(b))
	if err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(float64(len(snapshot)), "bytes")
	for b.Loop() {
		if _, err := DecodeSnapshot(snapshot); err != nil {
			b.Fatal(err)
		}
	}
}
