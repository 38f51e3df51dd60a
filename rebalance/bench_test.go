package rebalance

import (
	"fmt"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// steadyStateInput returns the input of a long-standing leader in a balanced cluster. It avoids
// simCluster, whose checks are too slow for large clusters.
func steadyStateInput(tb testing.TB, partitions, nodes int) Input {
	tb.Helper()
	var owners ownerCache
	in := Input{
		Topology: &topology.Topology{}, Self: "u-n0000", Now: time.Hour, Ideal: owners.get,
		Leases: map[Incarnation]Lease{},
	}
	cmds := []fsm.Command{fsm.Bootstrap{
		ClusterID: "c", Hash: "xxhash64",
		Config: topology.Config{ClusterName: "c", PartitionCount: partitions, ReplicationFactor: 3},
	}}
	for i := range nodes {
		n := topology.Node{ID: fmt.Sprintf("n%04d", i), UUID: fmt.Sprintf("u-n%04d", i), Incarnation: 1, Weight: 1}
		cmds = append(cmds, fsm.RegisterNode{Node: n})
		in.Members = append(in.Members, topology.Member{
			NodeID: n.ID, UUID: n.UUID, Incarnation: 1, State: topology.MemberAlive,
		})
	}
	in.Topology, _ = fsm.Apply(in.Topology, 1, fsm.Entry{Commands: cmds})
	for range 4 {
		out := Plan(in)
		d := dryRun{topo: in.Topology, index: in.Topology.Version}
		d.apply(out.Commands...)
		d.acknowledge()
		in.Topology, in.Applied = d.topo, d.topo.Version
	}
	in.Memory = Observe(nil, in.Topology, 0)
	if out := Plan(in); len(out.Commands) != 0 {
		tb.Fatalf("got %d commands, want none in the steady state", len(out.Commands))
	}
	return in
}

// afterCommands returns the input that the loop observes after cmds are applied.
func (in Input) afterCommands(cmds ...fsm.Command) Input {
	in.Topology, _ = fsm.Apply(in.Topology, in.Topology.Version+1, fsm.Entry{Commands: cmds})
	in.Memory = Observe(in.Memory, in.Topology, 0)
	return in
}

// BenchmarkPlan measures one Observe and one Plan with cached ideal owners, as in the loop.
func BenchmarkPlan(b *testing.B) {
	for _, size := range []struct{ partitions, nodes int }{{4096, 100}, {65536, 1000}} {
		steady := steadyStateInput(b, size.partitions, size.nodes)
		joiner := topology.Node{ID: "x", UUID: "u-x", Incarnation: 1}
		crash := fsm.FailNode{Node: "n0007", UUID: "u-n0007", Incarnation: 1, Reason: topology.DownCrash}
		for _, c := range []struct {
			name string
			in   Input
		}{
			{"rest", steady},
			{"join", steady.afterCommands(fsm.RegisterNode{Node: joiner})},
			{"crash", steady.afterCommands(crash)},
			{"drain", steady.afterCommands(fsm.SetIntent{Node: "n0007", Intent: topology.IntentDrain})},
			{"weight", steady.afterCommands(fsm.SetWeight{Node: "n0007", Weight: 3})},
		} {
			b.Run(fmt.Sprintf("%dx%d/%s", size.partitions, size.nodes, c.name), func(b *testing.B) {
				Plan(c.in) // fills the cache of ideal owners
				b.ReportAllocs()
				for b.Loop() {
					c.in.Memory = Observe(c.in.Memory, c.in.Topology, c.in.Now)
					Plan(c.in)
				}
			})
		}
	}
}

// BenchmarkPreview measures a dry run that drains a tenth of the nodes.
func BenchmarkPreview(b *testing.B) {
	for _, size := range []struct{ partitions, nodes int }{{1024, 10}, {4096, 100}} {
		in := steadyStateInput(b, size.partitions, size.nodes)
		var s topology.Scenario
		for i := range size.nodes / 10 {
			s.Remove = append(s.Remove, fmt.Sprintf("n%04d", 10*i))
		}
		b.Run(fmt.Sprintf("%dx%d", size.partitions, size.nodes), func(b *testing.B) {
			for b.Loop() {
				if _, err := Preview(in.Topology, s, topology.Settings{}); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
