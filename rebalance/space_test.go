package rebalance

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/status/health"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// newDiskCluster returns a balanced cluster with 16 partitions of 10 bytes, and nodes with a capacity of 10,000.
func newDiskCluster(t *testing.T, nodes int) *simCluster {
	sim := newSimCluster(t, 16, 3, nodes)
	sim.converge()
	for i := range nodes {
		sim.setCapacity(i, 10_000)
	}
	for i := range sim.topo.Partitions {
		sim.setSize(i, 10)
	}
	return sim
}

func (sim *simCluster) setCapacity(i int, bytes int64) {
	n := sim.topo.Node(nodeID(i))
	sim.apply(fsm.ReportSpace{Node: n.ID, Incarnation: n.Incarnation, CapacityBytes: bytes})
}

func (sim *simCluster) setSize(partition int, bytes int64) {
	if n := sim.topo.Node(sim.topo.Partitions[partition].Primary); n != nil {
		sim.apply(fsm.ReportSpace{
			Node: n.ID, Incarnation: n.Incarnation, CapacityBytes: n.CapacityBytes,
			PartitionBytes: map[int]int64{partition: bytes},
		})
	}
}

func (sim *simCluster) editNode(i int, edit func(*topology.Node)) {
	n := *sim.topo.Node(nodeID(i))
	edit(&n)
	sim.apply(fsm.RegisterNode{Node: n})
}

// convergeAfterDelays also lets the short waits of balancing pass.
func (sim *simCluster) convergeAfterDelays() {
	for range 3 {
		sim.converge()
		sim.advance(joinSeriesLimit)
	}
}

func (sim *simCluster) health() public.Health {
	return health.Of(sim.topo, health.Observations{})
}

// checkRoom fails if a copy that plan has started takes its target above a watermark.
func (sim *simCluster) checkRoom(plan []fsm.Command) {
	usage := sim.topo.DiskUsage()
	for _, c := range plan {
		m, ok := c.(fsm.MoveStart)
		if ok && !m.RoleOnly && m.To != "" && usage.Room(sim.topo.Node(m.To), topology.WatermarkHigh) < 0 {
			sim.t.Fatalf("the target of %+v lacks room", m)
		}
	}
}

func TestWatermarks_LargePartitionLeavesAndStaysAway(t *testing.T) {
	t.Parallel()
	sim := newDiskCluster(t, 4)
	large := slices.IndexFunc(sim.topo.Partitions, func(p *topology.Partition) bool { return p.Primary == nodeID(3) })
	sim.setCapacity(3, 200)
	sim.setSize(large, 500)
	if !sim.health().Has(public.ProblemLowSpace) {
		t.Error("health does not show the node")
	}
	sim.converge()
	sim.join(3)
	sim.memory = nil
	sim.convergeAfterDelays()
	sim.checkHealthy(t, "after a restart and a change of leader")
	p := sim.topo.Partitions[large]
	if p.Replica(nodeID(3)) != nil || sim.copies != 2 {
		t.Errorf("got %+v after %d copies, want an exchange for one small partition", p.Replicas, sim.copies)
	}
	if _, err := ManualMove(sim.topo, p.ID, "", nodeID(3)); !errors.Is(err, topology.ErrInvalid) {
		t.Errorf("ManualMove = %v, want ErrInvalid", err)
	}
}

func TestWatermarks_Hysteresis(t *testing.T) {
	t.Parallel()
	sim := newDiskCluster(t, 4)
	for _, step := range []struct{ capacity, want int64 }{{135, 120}, {100, 90}, {120, 90}, {125, 100}, {999, 120}} {
		sim.setCapacity(3, step.capacity)
		sim.converge()
		if got := sim.topo.DiskUsage()[nodeID(3)]; got != step.want {
			t.Errorf("a node with capacity %d holds %d bytes, want %d", step.capacity, got, step.want)
		}
	}
}

func TestWatermarks_NothingMovesWithoutRoom(t *testing.T) {
	t.Parallel()
	sim := newDiskCluster(t, 4)
	for i := range 4 {
		sim.setCapacity(i, 125)
	}
	sim.apply(fsm.SetIntent{Node: nodeID(3), Intent: topology.IntentDrain})
	sim.converge()
	if sim.copies != 0 || sim.topo.DiskUsage()[nodeID(3)] != 120 || !sim.health().Has(public.ProblemNoRoom) {
		t.Fatalf("got %d copies, usage %v and %v", sim.copies, sim.topo.DiskUsage(), sim.health())
	}
	for i := range 4 {
		sim.setCapacity(i, 200)
	}
	sim.converge()
	if sim.topo.HasReplicas(nodeID(3)) || sim.health().Has(public.ProblemNoRoom, public.ProblemLowSpace) {
		t.Errorf("the drain has not finished: %v", sim.health())
	}
}

func TestWatermarks_MissingReplicasMayReachTheHighWatermark(t *testing.T) {
	t.Parallel()
	sim := newDiskCluster(t, 2)
	sim.join(2)
	sim.setCapacity(2, 100)
	sim.convergeAfterDelays()
	if got := sim.topo.DiskUsage()[nodeID(2)]; got != 90 || !sim.health().Has(public.ProblemNoRoom) {
		t.Errorf("got %d bytes and %v, want 90 and a lack of room", got, sim.health())
	}
}

func TestWatermarks_AbortACopyThatNoLongerFits(t *testing.T) {
	t.Parallel()
	sim := newDiskCluster(t, 3)
	sim.join(3)
	sim.apply(replicaMove(sim.topo.Partitions[0], nodeID(0), nodeID(3), topology.ReasonBalance))
	sim.setCapacity(3, 5)
	sim.apply(sim.plan().Commands...)
	if sim.topo.HasReplicas(nodeID(3)) {
		t.Error("the copy continues")
	}
}

func TestWatermarks_KeepZonesApart(t *testing.T) {
	t.Parallel()
	sim := newDiskCluster(t, 4)
	for i, zone := range []string{"a", "a", "b", "c"} {
		sim.editNode(i, func(n *topology.Node) { n.Zone = zone })
	}
	sim.converge()
	sim.setCapacity(3, 170)
	if out := sim.plan(); len(out.Commands) > 0 {
		t.Errorf("replicas leave the only node of a zone: %+v", out.Commands)
	}
}

func TestFullNode_OutOfSyncReplicasAreReplacedAfterHealAfter(t *testing.T) {
	t.Parallel()
	sim := newDiskCluster(t, 4)
	sim.settings.HealAfter = time.Minute
	sim.apply(fsm.ReportImpairment{Node: nodeID(3), Incarnation: 1, Impairment: topology.ImpairmentDiskFull})
	sim.converge()
	for i, p := range sim.topo.Partitions {
		if r := p.Replica(nodeID(3)); r != nil {
			sim.apply(fsm.MarkReplica{Partition: i, Epoch: p.Epoch, Node: r.Node, Session: r.Session})
		}
	}
	sim.converge()
	if sim.copies != 0 {
		t.Fatalf("got %d copies before HealAfter", sim.copies)
	}
	sim.advance(time.Minute)
	sim.converge()
	if sim.copies != 12 || slices.ContainsFunc(sim.topo.Partitions, sim.topo.LacksReplica) {
		t.Errorf("got %d copies and usage %v, want 12 replacements", sim.copies, sim.topo.DiskUsage())
	}
}

func TestWatermarks_ConvergeWithRandomDisks(t *testing.T) {
	t.Parallel()
	for seed := range uint64(25) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 3))
			nodes, zones := 4+rng.IntN(5), 1+rng.IntN(4)
			sim := newDiskCluster(t, nodes)
			for i := range nodes {
				sim.editNode(i, func(n *topology.Node) {
					n.Zone = fmt.Sprint(i % zones)
					n.Weight = 1 + rng.IntN(3)
				})
			}
			for range 20 {
				sim.setCapacity(rng.IntN(nodes), 1+rng.Int64N(600))
				sim.setSize(rng.IntN(16), rng.Int64N(2<<rng.IntN(9)))
				sim.copies = 0
				sim.convergeAfterDelays()
				if sim.copies > 16*3 || slices.ContainsFunc(sim.topo.Partitions, sim.topo.LacksReplica) {
					t.Fatalf("a replica is missing, or %d copies exceed the number of replicas", sim.copies)
				}
				sim.memory = nil
				sim.copies = 0
				sim.convergeAfterDelays()
				if sim.copies > 0 {
					t.Fatalf("a new leader starts %d copies", sim.copies)
				}
			}
		})
	}
}

// A stale replica needs room for its old data and a snapshot. Each attempt fills the disk, and each failure frees it.
func TestFullNode_ReplicaThatKeepsFillingTheDiskIsReplaced(t *testing.T) {
	t.Parallel()
	sim := newDiskCluster(t, 4)
	sim.settings.HealAfter = time.Minute
	report := func(impairment topology.Impairment) {
		sim.apply(fsm.ReportImpairment{Node: nodeID(3), Incarnation: 1, Impairment: impairment})
	}
	report(topology.ImpairmentDiskFull)
	sim.converge()
	i := slices.IndexFunc(sim.topo.Partitions, func(p *topology.Partition) bool { return p.Replica(nodeID(3)) != nil })
	p := sim.topo.Partitions[i]
	sim.apply(fsm.MarkReplica{Partition: i, Epoch: p.Epoch, Node: nodeID(3), Session: p.Replica(nodeID(3)).Session})
	for range 6 {
		report(topology.ImpairmentNone)
		sim.plan()
		sim.advance(10 * time.Second)
		report(topology.ImpairmentDiskFull)
		sim.converge()
	}
	if p = sim.topo.Partitions[i]; p.InSync() != 3 {
		t.Fatalf("the replica was not replaced: %+v", p.Replicas)
	}
	report(topology.ImpairmentNone)
	sim.convergeAfterDelays()
	sim.advance(time.Hour)
	sim.converge()
	sim.checkHealthy(t, "after the node has space again")
	if !isSteadyState(sim.memory) {
		t.Errorf("the leader still remembers %v", sim.memory)
	}
}

// BenchmarkPlanShortOfSpace measures a plan for 1,000 nodes, some of which have filled a percentage of their capacity.
func BenchmarkPlanShortOfSpace(b *testing.B) {
	in := steadyStateInput(b, 8192, 1000)
	for i := range in.Topology.Partitions {
		in.Topology.PartitionBytes = append(in.Topology.PartitionBytes, int64(1000+i%100))
	}
	usage := in.Topology.DiskUsage()
	for _, c := range []struct{ nodes, percent int64 }{{0, 0}, {1, 85}, {500, 85}, {1000, 85}, {1000, 95}} {
		for _, n := range in.Topology.Nodes[:c.nodes] {
			n.CapacityBytes = usage[n.ID] * 100 / c.percent
		}
		b.Run(fmt.Sprintf("%dat%d", c.nodes, c.percent), func(b *testing.B) {
			for b.Loop() {
				Plan(in)
			}
		})
	}
}

// Here the moves change the planner's inputs: a copy lowers the capacity of the other nodes on a shared disk, and each
// primary has its own estimate of a partition's size.
func TestWatermarks_ConvergeWhenMovesChangeTheReports(t *testing.T) {
	t.Parallel()
	for seed := range uint64(15) {
		rng := rand.New(rand.NewPCG(seed, 4))
		nodes := 4 + rng.IntN(3)
		sim := newDiskCluster(t, nodes)
		sizes := rng.Perm(200)[:16]
		sizes[0] *= 1 + rng.IntN(10)
		percent := make(map[string]int)
		for i := range nodes {
			percent[nodeID(i)] = 100 + rng.IntN(30)
		}
		sharing, diskBytes := 1+rng.IntN(nodes), int64(0)
		report := func() {
			for i, p := range sim.topo.Partitions {
				sim.setSize(i, int64(sizes[i]*percent[p.Primary]/100))
			}
			usage, used := sim.topo.DiskUsage(), int64(0)
			for i := range sharing {
				used += usage[nodeID(i)]
			}
			if diskBytes == 0 {
				diskBytes = used + rng.Int64N(200)
			}
			for i := range sharing {
				sim.setCapacity(i, max(1, diskBytes-used+usage[nodeID(i)]))
			}
		}
		for step, version := 0, uint64(0); version != sim.topo.Version; step++ {
			if step == 200 {
				t.Errorf("seed %d: the planner has not finished after %d copies", seed, sim.copies)
				break
			}
			version = sim.topo.Version
			report()
			sim.ackHooks()
			sim.apply(sim.plan().Commands...)
			sim.advance(time.Second)
		}
	}
}
