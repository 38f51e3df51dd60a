package rebalance

import (
	"cmp"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/tenants"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
	"github.com/skshohagmiah/clusterkit/ring"
)

// loadedCluster is a simCluster whose partitions get requests.
type loadedCluster struct {
	*simCluster
	roleMoves int
}

// newLoadedCluster returns a balanced cluster with three replicas of each partition, which has grown from one node.
func newLoadedCluster(t testing.TB, partitions, nodes int) *loadedCluster {
	c := &loadedCluster{simCluster: newSimCluster(t, partitions, 3, 1)}
	c.converge()
	for i := 1; i < nodes; i++ {
		c.join(i)
	}
	c.settle()
	c.copies, c.roleMoves = 0, 0
	return c
}

// settle lets the planner finish its work, including that which waits for the end of a series of joins.
func (c *loadedCluster) settle() {
	c.countMoves(func() {
		c.converge()
		c.advance(joinSeriesLimit)
		c.converge()
	})
}

func (c *loadedCluster) countMoves(change func()) {
	before := c.topo
	change()
	for i, p := range before.Partitions {
		c.roleMoves += int(c.topo.Partitions[i].Epoch - p.Epoch) //#nosec G115 -- a few
	}
}

// serve lets the leader take samples of constant rates, in requests a second by partition, and act on them.
func (c *loadedCluster) serve(d time.Duration, rates []float64) {
	for range d / load.SampleInterval {
		c.advance(load.SampleInterval)
		c.sample(rates)
		c.countMoves(c.converge)
	}
}

// sample adds one interval of the rates, in requests a second by partition, to the leader's estimate.
func (sim *simCluster) sample(rates []float64) {
	samples := make(map[string]load.Sample)
	for _, n := range sim.topo.Nodes {
		samples[n.ID] = load.Sample{
			Period: load.SampleInterval, PartitionCount: len(sim.topo.Partitions), Costs: make(map[int]float64),
			Latency: cmp.Or(sim.latencies[n.ID], 10*time.Millisecond), Active: sim.active,
		}
	}
	for i, rate := range rates {
		if primary := sim.topo.Partitions[i].Primary; primary != "" {
			samples[primary].Costs[i] = rate * load.SampleInterval.Seconds()
		}
	}
	if sim.estimate == nil {
		sim.estimate = new(load.Estimate)
	}
	sim.estimate = sim.estimate.Next(sim.topo, samples, load.SampleInterval)
}

// shares returns the load of each active node over its share, by node ID.
func (c *loadedCluster) shares(rates []float64) map[string]float64 {
	shares, total, weight := make(map[string]float64), 0.0, 0.0
	for i, rate := range rates {
		shares[c.topo.Partitions[i].Primary] += rate
		total += rate
	}
	for _, n := range c.topo.Nodes {
		if n.State == topology.NodeActive {
			weight += float64(n.Weight)
		}
	}
	for id := range shares {
		shares[id] /= total * float64(c.topo.Node(id).Weight) / weight
	}
	return shares
}

func (c *loadedCluster) hottest(rates []float64) (peak float64) {
	for _, share := range c.shares(rates) {
		peak = max(peak, share)
	}
	return peak
}

// skewedTo returns 10 requests a second for each partition, and factor times as many for those of one primary.
func (c *loadedCluster) skewedTo(node int, factor float64) []float64 {
	rates := slices.Repeat([]float64{10}, len(c.topo.Partitions))
	for i, p := range c.topo.Partitions {
		if p.Primary == nodeID(node) {
			rates[i] *= factor
		}
	}
	return rates
}

// onlyOn divides a rate among the partitions of one primary.
func (c *loadedCluster) onlyOn(node int, rate float64) []float64 {
	rates := make([]float64, len(c.topo.Partitions))
	for i, p := range c.topo.Partitions {
		if p.Primary == nodeID(node) {
			rates[i] = rate / float64(fsm.PrimaryCounts(c.topo)[p.Primary])
		}
	}
	return rates
}

func (c *loadedCluster) wantMoves(want int, when string) {
	c.t.Helper()
	if c.roleMoves != want {
		c.t.Fatalf("%s: got %d role moves, want %d", when, c.roleMoves, want)
	}
}

// newRelievedCluster returns a cluster that has moved roles because node-01 had three times the load of the others.
func newRelievedCluster(t *testing.T) (c *loadedCluster, rates []float64) {
	c = newLoadedCluster(t, 64, 5)
	rates = c.skewedTo(1, 3)
	c.serve(15*time.Minute, rates)
	if peak := c.hottest(rates); peak > 1.12 || !c.topo.PrimariesFollowLoad || c.copies != 0 {
		t.Fatalf("the hottest node has %.2f times its share after %d copies, and PrimariesFollowLoad is %t",
			peak, c.copies, c.topo.PrimariesFollowLoad)
	}
	c.roleMoves = 0
	return c, rates
}

func TestLoad_WaitsAMinuteAndGivesItsReason(t *testing.T) {
	t.Parallel()
	c := newLoadedCluster(t, 64, 5)
	rates := c.skewedTo(1, 3)
	c.serve(50*time.Second, rates)
	c.wantMoves(0, "after 50 s")
	c.serve(10*time.Second, rates)
	if c.roleMoves == 0 || c.topo.Rebalance.Trigger != topology.ReasonLoad || !c.topo.Rebalance.Done {
		t.Fatalf("got %d moves in %+v, want a finished rebalance because of load", c.roleMoves, c.topo.Rebalance)
	}
}

func TestLoad_MovesNothing(t *testing.T) {
	t.Parallel()
	for name, play := range map[string]func(c *loadedCluster){
		"for an even load":      func(c *loadedCluster) { c.serve(time.Hour, c.skewedTo(1, 1)) },
		"within the tolerance":  func(c *loadedCluster) { c.serve(time.Hour, c.skewedTo(1, 1.09)) },
		"for very few requests": func(c *loadedCluster) { c.serve(time.Hour, []float64{1, 1, 1, 1}) },
		"for a light load": func(c *loadedCluster) {
			c.latencies = map[string]time.Duration{nodeID(1): time.Millisecond}
			c.serve(time.Hour, c.onlyOn(1, 90))
		},
		"for a few slow requests": func(c *loadedCluster) {
			c.latencies = map[string]time.Duration{nodeID(1): 30 * time.Second}
			c.serve(time.Hour, c.onlyOn(1, 9))
		},
		"for one hot partition after another": func(c *loadedCluster) {
			for partition := range 30 {
				c.serve(2*time.Minute, append(make([]float64, partition), 1000))
			}
		},
		"for a burst": func(c *loadedCluster) {
			c.serve(time.Minute, nil)
			c.serve(30*time.Second, c.skewedTo(1, 100))
			c.serve(time.Hour, nil)
		},
		"for a burst on a node that is slightly above its share": func(c *loadedCluster) {
			c.serve(15*time.Minute, c.skewedTo(1, 1.05))
			c.serve(30*time.Second, c.skewedTo(1, 100))
			c.serve(time.Hour, c.skewedTo(1, 1.05))
		},
		"if the setting is off": func(c *loadedCluster) {
			c.settings.BalanceBy = topology.BalanceByCount
			c.serve(time.Hour, c.skewedTo(1, 3))
		},
		"during a pause": func(c *loadedCluster) {
			c.apply(fsm.PauseMoves{Pause: topology.Pause{Reason: topology.PauseOperator}})
			c.serve(time.Hour, c.skewedTo(1, 3))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newLoadedCluster(t, 64, 5)
			play(c)
			c.wantMoves(0, "at the end")
		})
	}
}

func TestLoad_PassesOverASlowNodeUntilItRecovers(t *testing.T) {
	t.Parallel()
	c := newLoadedCluster(t, 64, 5)
	c.latencies = map[string]time.Duration{nodeID(1): 50 * time.Millisecond}
	rates, before := c.skewedTo(1, 0.01), fsm.PrimaryCounts(c.topo)[nodeID(1)] // The node is almost idle.
	c.serve(time.Hour, rates)
	if got := fsm.PrimaryCounts(c.topo)[nodeID(1)]; got > before {
		t.Fatalf("the slow node has %d roles, want at most %d", got, before)
	}
	c.latencies = nil
	c.serve(15*time.Minute, rates)
	if c.hottest(rates) > 1.12 {
		t.Fatalf("got the shares %v after the recovery, want at most 1.12", c.shares(rates))
	}
}

// After the moves, no node is busy. Even counts would make one busy again.
func TestLoad_DoesNotOscillateAtTheThreshold(t *testing.T) {
	t.Parallel()
	c := newLoadedCluster(t, 64, 5)
	above, below := c.onlyOn(1, 22), c.onlyOn(1, 15)
	c.serve(15*time.Minute, above)
	if c.roleMoves == 0 {
		t.Fatal("the busy node has kept its roles")
	}
	c.roleMoves = 0
	c.serve(time.Hour, below)
	c.serve(time.Hour, above)
	c.wantMoves(0, "at the end")
}

// One of three nodes has six of 16 roles, which is 1.125 times its share. Noise must not pass the sixth role around.
func TestLoad_IgnoresChance(t *testing.T) {
	t.Parallel()
	for _, rate := range []float64{0.25, 4, 1000} {
		c, random := newLoadedCluster(t, 16, 3), rand.New(rand.NewPCG(1, 2))
		c.active = 2 * time.Second // Every node has a queue.
		for range 3 * time.Hour / load.SampleInterval {
			rates := make([]float64, 16)
			for i := range rates { // A count of n independent requests has a standard deviation of √n.
				rates[i] = rate + random.NormFloat64()*math.Sqrt(rate/load.SampleInterval.Seconds())
			}
			c.serve(load.SampleInterval, rates)
		}
		if c.roleMoves >= 3 {
			t.Errorf("%v requests/s for each partition: got %d moves, want less than one an hour", rate, c.roleMoves)
		}
	}
}

func TestLoad_NewLeaderKeepsTheBalance(t *testing.T) {
	t.Parallel()
	c, rates := newRelievedCluster(t)
	c.memory, c.estimate = nil, nil
	c.settle()
	c.wantMoves(0, "before the first sample")
	c.serve(time.Hour, rates)
	c.wantMoves(0, "after an hour")
	if preview, err := Preview(c.topo, topology.Scenario{}, c.settings); err != nil || len(preview.Moves) > 0 {
		t.Fatalf("Preview: got %v and %v, want no moves", preview.Moves, err)
	}
}

// A node with one hot partition has few roles. It must not look like a node that has just returned.
func TestLoad_NewLeaderThatSeesNoLoadGivesAHotNodeNoRoles(t *testing.T) {
	t.Parallel()
	c := newLoadedCluster(t, 64, 5)
	rates := slices.Repeat([]float64{10}, 64)
	rates[0] = 150
	c.serve(15*time.Minute, rates)
	if roles := fsm.PrimaryCounts(c.topo)[c.topo.Partitions[0].Primary]; roles > 5 {
		t.Fatalf("the hot node has %d roles, want less than half of its share", roles)
	}
	c.memory, c.estimate, c.roleMoves = nil, nil, 0
	c.serve(load.SampleInterval, nil)
	c.serve(time.Hour, rates)
	c.wantMoves(0, "after an hour")
}

func TestLoad_CountsReturn(t *testing.T) {
	t.Parallel()
	for name, play := range map[string]func(c *loadedCluster){
		"in an idle cluster": func(c *loadedCluster) {
			c.serve(idleTimeout-load.SampleInterval, nil)
			c.wantMoves(0, "before the timeout")
			c.serve(load.SampleInterval, nil)
		},
		"when the setting is turned off": func(c *loadedCluster) {
			c.settings.BalanceBy = topology.BalanceByCount
			c.settle()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, _ := newRelievedCluster(t)
			play(c)
			if primaries, _ := c.spread(); primaries > 1 || c.topo.PrimariesFollowLoad {
				t.Fatalf("the primary counts differ by %d, want at most 1", primaries)
			}
		})
	}
}

// The replicas depend on the order in which the nodes have joined. In some of these clusters, the hot partitions have
// replicas on only three nodes, which must first pass their own roles on.
func TestLoad_RelievesANodeInAnyPlacement(t *testing.T) {
	t.Parallel()
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 1))
		c := &loadedCluster{simCluster: newSimCluster(t, 64, 3, 1)}
		c.converge()
		for _, i := range random.Perm(4) {
			c.join(i + 1)
			if random.IntN(2) == 0 {
				c.settle()
			}
		}
		c.settle()
		rates := c.skewedTo(random.IntN(5), 3)
		c.serve(3*time.Minute, rates)
		if c.hottest(rates) > 1.15 {
			t.Errorf("seed %d: got the shares %v, want at most 1.15", seed, c.shares(rates))
		}
	}
}

func TestLoad_RespectsWeights(t *testing.T) {
	t.Parallel()
	c := newLoadedCluster(t, 128, 6)
	c.apply(fsm.SetWeight{Node: nodeID(2), Weight: 2})
	c.settle()
	rates := c.skewedTo(1, 3)
	c.serve(30*time.Minute, rates)
	if shares := c.shares(rates); c.hottest(rates) > 1.12 || shares[nodeID(2)] < 0.8 {
		t.Fatalf("got the shares %v, want all near 1", shares)
	}
}

func TestLoad_MovesOneHotPartitionToALargerNode(t *testing.T) {
	t.Parallel()
	c := newLoadedCluster(t, 6, 3)
	c.apply(fsm.SetWeight{Node: nodeID(2), Weight: 4})
	c.settle()
	rates := c.onlyOn(1, 1000)
	c.serve(5*time.Minute, rates)
	if shares := c.shares(rates); shares[nodeID(2)] < 1 {
		t.Fatalf("got the shares %v, want all load on the large node", shares)
	}
	c.roleMoves = 0
	c.serve(time.Hour, rates)
	c.wantMoves(0, "afterwards")
}

func TestLoad_GivesNothingToACordonedNode(t *testing.T) {
	t.Parallel()
	c := newLoadedCluster(t, 64, 5)
	c.apply(fsm.SetIntent{Node: nodeID(2), Intent: topology.IntentCordon})
	before := c.topo
	c.serve(30*time.Minute, c.skewedTo(1, 3))
	for i, p := range c.topo.Partitions {
		if p.Primary == nodeID(2) && before.Partitions[i].Primary != nodeID(2) {
			t.Errorf("%s has moved to the cordoned node", p.ID)
		}
	}
	if c.roleMoves == 0 {
		t.Error("no role has moved to another node either")
	}
}

// A node that returns gets its share without a new sample, although the others may be within the tolerance.
func TestLoad_FillsANodeThatReturns(t *testing.T) {
	t.Parallel()
	c := newLoadedCluster(t, 256, 16)
	rates := c.skewedTo(1, 2)
	c.serve(15*time.Minute, rates)
	c.setGossipState(3, topology.MemberLeft, "")
	c.converge()
	c.serve(30*time.Second, rates)
	c.join(3)
	c.converge()
	if share := c.shares(rates)[nodeID(3)]; share < 0.85 || share > 1.15 || !c.topo.PrimariesFollowLoad {
		t.Fatalf("the node has %.2f times its share, want about 1", share)
	}
}

// A node that returns gets a role even if two partitions have all the load. A dry run must then promise no more
// moves, or those who wait for an empty plan would wait forever.
func TestLoad_LeavesNoNodeEmpty(t *testing.T) {
	t.Parallel()
	c := newLoadedCluster(t, 6, 5)
	rates := make([]float64, 6)
	for i, p := range c.topo.Partitions {
		if fsm.PrimaryCounts(c.topo)[p.Primary] > 1 {
			rates[i] = 1000
		}
	}
	c.serve(15*time.Minute, rates)
	for node := range 5 {
		c.setGossipState(node, topology.MemberLeft, "")
		c.converge()
		c.join(node)
		c.serve(15*time.Minute, rates)
		if fsm.PrimaryCounts(c.topo)[nodeID(node)] == 0 {
			t.Errorf("node %d has returned to no role", node)
		}
		if preview, err := Preview(c.topo, topology.Scenario{}, c.settings); err != nil || len(preview.Moves) > 0 {
			t.Fatalf("after the return of node %d: got %v and %v, want no moves", node, preview.Moves, err)
		}
	}
}

func TestLoad_PreviewFillsAnAddedNode(t *testing.T) {
	t.Parallel()
	c, _ := newRelievedCluster(t)
	preview, err := Preview(c.topo, topology.Scenario{Add: []topology.Node{{ID: "new", Weight: 1}}}, c.settings)
	if got := preview.After["new"].Primaries; err != nil || got < 8 {
		t.Fatalf("got %d of 64 primaries on the sixth node and %v, want at least 8", got, err)
	}
}

func TestLoad_MovedRoleCoolsDown(t *testing.T) {
	t.Parallel()
	c := newLoadedCluster(t, 64, 5)
	lastMove := make(map[int]time.Duration)
	for minute := range 120 {
		rates, before := c.skewedTo(minute/3%5, 20), c.topo
		c.serve(time.Minute, rates)
		for i, p := range c.topo.Partitions {
			if p.Epoch == before.Partitions[i].Epoch || c.topo.Rebalance.Trigger != topology.ReasonLoad {
				continue
			}
			if at, ok := lastMove[i]; ok && c.now-at < loadCooldown-time.Minute {
				t.Fatalf("%s has moved again after %v", p.ID, c.now-at)
			}
			lastMove[i] = c.now
		}
	}
	if len(lastMove) < 10 {
		t.Fatalf("only %d partitions have moved", len(lastMove))
	}
}

func TestLoad_SurvivesASplit(t *testing.T) {
	t.Parallel()
	c, rates := newRelievedCluster(t)
	split := fsm.Split{Count: 128, CapableNodes: make(map[string]uint64)}
	for _, n := range c.topo.Nodes {
		split.CapableNodes[n.ID] = n.Incarnation
	}
	c.apply(split)
	c.converge() // The estimate is still that of 64 partitions.
	var halves []float64
	for _, rate := range slices.Concat(rates, rates) {
		halves = append(halves, rate/2)
	}
	c.serve(time.Hour, halves)
	c.wantMoves(0, "after the split")
}

// tenantResult describes the hours of a simulation after the first two.
type tenantResult struct{ hottest, movesPerHour float64 }

// simulateTenants serves about 1,000 requests a second for each node, and returns the mean over five seeds. It judges
// each minute's placement by that minute's load, which the planner has not seen yet.
func simulateTenants(t *testing.T, kind tenants.Kind, partitions, nodes int) tenantResult {
	const seeds, hours, warmUpHours = 5, 24, 2
	locator, err := ring.NewLocator(ring.XXHash64, partitions)
	if err != nil {
		t.Fatal(err)
	}
	var result tenantResult
	for seed := range uint64(seeds) {
		c, source := newLoadedCluster(t, partitions, nodes), tenants.New(kind, seed)
		partitionOf := make([]int, tenants.Count)
		for tenant := range partitionOf {
			partitionOf[tenant] = locator.Locate(source.Key(tenant))
		}
		var onHottest, mean float64
		for minute := range hours * 60 {
			if minute == warmUpHours*60 {
				c.roleMoves, onHottest, mean = 0, 0, 0
			}
			rates, total := make([]float64, partitions), 0.0
			for tenant, share := range source.NextMinute() {
				rates[partitionOf[tenant]] += share * 100 * float64(nodes)
				total += share
			}
			onHottest, mean = onHottest+c.hottest(rates)*total, mean+total
			c.serve(time.Minute, rates)
		}
		if c.copies != 0 {
			t.Errorf("seed %d: balancing has copied %d replicas", seed, c.copies)
		}
		result.hottest += onHottest / mean / seeds
		result.movesPerHour += float64(c.roleMoves) / float64(hours-warmUpHours) / seeds
	}
	return result
}

var allLoads = flag.Bool("all-loads", false, "run every row of TestLoad_SkewedTenants, which takes a minute")

// TestLoad_SkewedTenants runs the planner and the state machine on a day of the load of 10,000 tenants.
// It logs its results, and make test-long runs all rows.
func TestLoad_SkewedTenants(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name              string
		kind              tenants.Kind
		partitions, nodes int
		limit             tenantResult
	}{
		{"shifting", tenants.Shifting, 64, 5, tenantResult{hottest: 1.15, movesPerHour: 15}},
		{"shifting", tenants.Shifting, 256, 10, tenantResult{hottest: 1.40, movesPerHour: 15}},
		{"steady", tenants.Steady, 64, 5, tenantResult{hottest: 1.15, movesPerHour: 1}},
		{"steady", tenants.Steady, 256, 10, tenantResult{hottest: 1.40, movesPerHour: 1}},
	}
	if !*allLoads {
		tests = tests[:1]
	}
	for _, test := range tests {
		t.Run(fmt.Sprintf("%s/%dx%d", test.name, test.partitions, test.nodes), func(t *testing.T) {
			t.Parallel()
			got := simulateTenants(t, test.kind, test.partitions, test.nodes)
			t.Logf("the hottest node has %.3f times the mean load, with %.2f role moves an hour",
				got.hottest, got.movesPerHour)
			if got.hottest > test.limit.hottest || got.movesPerHour >= test.limit.movesPerHour {
				t.Errorf("got %+v, want less than %+v", got, test.limit)
			}
		})
	}
}
