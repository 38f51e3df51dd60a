package node

import (
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/lease"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// nodeWithTopology returns an unstarted node that has applied a topology of three nodes. It has no lease.
func nodeWithTopology(tb testing.TB, partitions int) *Node {
	tb.Helper()
	topo := &topology.Topology{}
	apply := func(index uint64, cmds ...fsm.Command) {
		topo, _ = fsm.Apply(topo, index, fsm.Entry{Commands: cmds})
	}
	apply(1, fsm.Bootstrap{
		ClusterID: "c", Config: topology.Config{ClusterName: "c", PartitionCount: partitions, ReplicationFactor: 3},
		Hash: "xxhash64",
	})
	for i := 1; i <= 3; i++ {
		apply(uint64(i+1), fsm.RegisterNode{
			Node: topology.Node{
				ID: fmt.Sprintf("node-%d", i), UUID: fmt.Sprint(i), Incarnation: 1, IP: "a:1",
				RaftAddr: fmt.Sprintf("a:%d", i), GossipAddr: "a:3",
			},
		})
	}
	for i := range partitions {
		apply(uint64(i+5), fsm.Place{
			Partition: i, Replicas: []string{
				fmt.Sprintf("node-%d", i%3+1), fmt.Sprintf("node-%d", (i+1)%3+1), fmt.Sprintf("node-%d", (i+2)%3+1),
			},
		})
	}
	node, err := newNode(config.Options{NodeID: "node-1", HTTPAddr: ":0"})
	if err != nil {
		tb.Fatal(err)
	}
	withoutLease := ownership.Process{Incarnation: 1, Leases: new(lease.Leases)}
	if err := node.Ownership.Publish(topo, withoutLease); err != nil {
		tb.Fatal(err)
	}
	return node
}

func TestLookup_DoesNotAllocate(t *testing.T) {
	node := nodeWithTopology(t, 64)
	p, err := node.Ownership.Lookups().GetPartition("user:123")
	if err != nil {
		t.Fatal(err)
	}
	node.Ownership.Lookups().GetNodes(p) // fills the cache for this topology version
	for name, f := range map[string]func(){
		"GetPartition": func() { _, _ = node.Ownership.Lookups().GetPartition("user:123") },
		"GetPrimary":   func() { node.Ownership.Lookups().GetPrimary(p) },
		"GetReplicas":  func() { node.Ownership.Lookups().GetReplicas(p) },
		"GetNodes":     func() { node.Ownership.Lookups().GetNodes(p) },
		"IsPrimary":    func() { node.Ownership.Lookups().IsPrimary(p) },
		"IsReplica":    func() { node.Ownership.Lookups().IsReplica(p) },
	} {
		if n := testing.AllocsPerRun(100, f); n != 0 {
			t.Errorf("%s allocates %v times", name, n)
		}
	}
}

func TestLookup_UnknownPartition(t *testing.T) {
	t.Parallel()
	node, err := newNode(config.Options{NodeID: "node-1", HTTPAddr: ":0"})
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range []*public.Partition{nil, {Index: 3}, {Index: -1}} {
		l := node.Ownership.Lookups()
		if l.GetPrimary(p) != nil || l.GetReplicas(p) != nil || l.GetNodes(p) != nil || l.IsPrimary(p) ||
			l.IsReplica(p) {
			t.Errorf("%+v: a lookup returned a result without a topology", p)
		}
	}
}

// startOwner starts a single node and waits until it owns the key. Every IsPrimary call for that
// key then checks a real lease.
func startOwner(tb testing.TB, key string) (owned func() bool) {
	tb.Helper()
	n, err := newNode(config.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", RaftAddr: "127.0.0.1:0", DataDir: tb.TempDir(),
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		tb.Fatal(err)
	}
	if err := n.Start(); err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = n.Stop() })
	owned = func() bool {
		p, _ := n.Ownership.Lookups().GetPartition(key)
		return n.Ownership.Lookups().IsPrimary(p)
	}
	for deadline := time.Now().Add(30 * time.Second); !owned(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			tb.Fatal("the only node does not own the partition")
		}
	}
	return owned
}

func TestIsPrimary_DoesNotAllocateWithLease(t *testing.T) {
	owned := startOwner(t, "user:123")
	// AllocsPerRun rounds down, so the node's background allocations do not count.
	if n := testing.AllocsPerRun(100_000, func() { owned() }); n != 0 {
		t.Errorf("GetPartition and IsPrimary allocate %v times", n)
	}
}

func benchmarkOwned(b *testing.B) {
	owned := startOwner(b, "user:1234567890a")
	b.ReportAllocs()
	for b.Loop() {
		if !owned() {
			b.Fatal("the only node does not own the partition")
		}
	}
}

func BenchmarkLookup(b *testing.B) {
	for _, partitions := range []int{16, 64, 4096} {
		node := nodeWithTopology(b, partitions)
		key := "user:1234567890a" // 16 bytes
		b.Run(fmt.Sprintf("GetPartition/%d", partitions), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				_, _ = node.Ownership.Lookups().GetPartition(key)
			}
		})
		b.Run(fmt.Sprintf("GetPartition+IsPrimary/%d", partitions), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				p, _ := node.Ownership.Lookups().GetPartition(key)
				node.Ownership.Lookups().IsPrimary(p)
			}
		})
		b.Run(fmt.Sprintf("GetReplicas/%d", partitions), func(b *testing.B) {
			p, _ := node.Ownership.Lookups().GetPartition(key)
			b.ReportAllocs()
			for b.Loop() {
				node.Ownership.Lookups().GetReplicas(p)
			}
		})
	}
	b.Run("GetPartition+IsPrimary/owned", benchmarkOwned)
	b.Run("hash alone", func(b *testing.B) {
		key := "user:1234567890a"
		for b.Loop() {
			xxhash.Sum64String(key)
		}
	})
}
