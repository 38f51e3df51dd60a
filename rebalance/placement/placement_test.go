package placement_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/rebalance/placement"
)

func TestPlace_InitialPlacementIsBalanced(t *testing.T) {
	t.Parallel()
	for _, partitions := range []int{1, 16, 64, 271, 1024} {
		for nodes := 1; nodes <= 30; nodes++ {
			for _, rf := range []int{1, 2, 3, 5} {
				s := newTestCluster(t, partitions, nodes, 1, rf)
				got := placement.Replicas(s.Problem)
				checkValid(t, s.Problem, got)
				if replicas := loads(nodes, got); spread(replicas) > 1 {
					t.Fatalf("P=%d N=%d RF=%d: replicas %v", partitions, nodes, rf, replicas)
				}
				if wantConflict := rf > nodes; wantConflict != (len(got.Conflicts) > 0) {
					t.Fatalf("P=%d N=%d RF=%d: conflicts %v", partitions, nodes, rf, got.Conflicts)
				}
			}
		}
	}
}

func TestPlace_InitialPlacementPrefersIdealOwners(t *testing.T) {
	t.Parallel()
	s := newTestCluster(t, 1024, 8, 1, 3)
	got := placement.Replicas(s.Problem)
	onIdealOwner := 0
	for p, row := range got.Replicas {
		if slices.Contains(row, s.Ideal[p]) {
			onIdealOwner++
		}
	}
	if onIdealOwner < 1000 {
		t.Fatalf("only %d of 1024 partitions have a replica on their ideal owner", onIdealOwner)
	}
}

// runChurn applies random joins and leaves. It returns the number of copies made and their lower bound.
func runChurn(t *testing.T, seed uint64, zones, steps int) (copies, bound int) {
	t.Helper()
	rng := rand.New(rand.NewPCG(seed, 0))
	s := newTestCluster(t, 1024, 9, zones, 3).solved(t)
	for step := range steps {
		if n := len(s.Nodes); n <= 6 || (n < 24 && rng.IntN(2) == 0) {
			n := newNode(fmt.Sprintf("late-%d", step), 1)
			if zones > 1 {
				n.Zone = fmt.Sprintf("zone-%d", rng.IntN(zones))
			}
			s = s.join(n)
		} else {
			s = s.leave(rng.IntN(n))
		}
		got := placement.Replicas(s.Problem)
		checkValid(t, s.Problem, got)
		replicas := loads(len(s.Nodes), got)
		lo, hi := evenQuotas(s.Problem)
		if len(got.Conflicts) > 0 || zones > 1 {
			// Zones constrain the loads, so use the final loads as the targets.
			lo, hi = replicas, replicas
		} else if spread(replicas) > 1 {
			t.Fatalf("step %d: replicas = %v, want a difference of at most 1", step, replicas)
		}
		minCopies := copiesLowerBound(s.Problem, lo, hi)
		copies += got.Copies
		bound += minCopies
		if zones == 1 && got.Copies != minCopies {
			t.Fatalf("step %d: got %d copies, want %d", step, got.Copies, minCopies)
		}
		s = s.withPlacement(got)
		again := placement.Replicas(s.Problem)
		if again.Copies != 0 {
			t.Fatalf("step %d: second run made %d copies, want none", step, again.Copies)
		}
	}
	return copies, bound
}

func TestPlace_MinimalCopiesUnderChurn(t *testing.T) {
	t.Parallel()
	for seed := range uint64(2) {
		copies, bound := runChurn(t, seed, 1, 300)
		t.Logf("seed %d: %d copies, bound %d", seed, copies, bound)
	}
}

func TestZones_MinimalCopiesUnderChurn(t *testing.T) {
	t.Parallel()
	for seed := range uint64(2) {
		copies, bound := runChurn(t, seed, 3, 300)
		t.Logf("seed %d: %d copies, bound %d", seed, copies, bound)
		if copies*100 > bound*101 {
			t.Errorf("seed %d: got %d copies, want at most 1.01 times the lower bound %d", seed, copies, bound)
		}
	}
}

// After a weight change, the only copies are the replicas that nodes gain.
func TestWeights_MinimalCopiesAfterChange(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(7, 7))
	s := newTestCluster(t, 1024, 12, 1, 3).solved(t)
	for step := range 150 {
		s.Nodes = slices.Clone(s.Nodes)
		s.Nodes[rng.IntN(len(s.Nodes))].Weight = 1 + rng.IntN(4)
		before := loads(len(s.Nodes), placement.Placement{Replicas: s.Replicas})
		got := placement.Replicas(s.Problem)
		checkValid(t, s.Problem, got)
		after := loads(len(s.Nodes), got)
		if len(got.Conflicts) > 0 {
			t.Fatalf("step %d: conflicts = %v, want none", step, got.Conflicts)
		}
		checkWithinShare(t, s.Nodes, 1024*3, after)
		gained := 0
		for n := range after {
			gained += max(0, after[n]-before[n])
		}
		if got.Copies != gained {
			t.Fatalf("step %d: got %d copies, want %d", step, got.Copies, gained)
		}
		s = s.withPlacement(got)
	}
}

// checkWithinShare fails unless each load is the node's weighted share, rounded down or up.
func checkWithinShare(t tester, nodes []placement.Node, total int, load []int) {
	t.Helper()
	sum := 0
	for _, n := range nodes {
		sum += n.Weight
	}
	for i, n := range nodes {
		lo := total * n.Weight / sum
		hi := (total*n.Weight + sum - 1) / sum
		if load[i] < lo || load[i] > hi {
			t.Fatalf("node %s of weight %d carries %d, want %d to %d", n.Key, n.Weight, load[i], lo, hi)
		}
	}
}

func TestPlace_JoinCopiesOnlyToNewNode(t *testing.T) {
	t.Parallel()
	s := newTestCluster(t, 1024, 10, 1, 3).solved(t).join(newNode("joiner", 1))
	got := placement.Replicas(s.Problem)
	replicas := loads(11, got)
	if got.Copies != replicas[10] || got.Copies != 1024*3/11 {
		t.Errorf("%d copies for a joiner with %d replicas, want %d", got.Copies, replicas[10], 1024*3/11)
	}
	for p, row := range got.Replicas {
		if !slices.Contains(row, s.Primary[p]) {
			t.Errorf("the primary of partition %d lost its replica, although others could move", p)
		}
	}
}

func TestPlace_HealingCopiesOnlyTheLostReplicas(t *testing.T) {
	t.Parallel()
	const nodes = 10
	s := newTestCluster(t, 1024, nodes, 1, 3).solved(t)
	for dead := range nodes {
		survivors := s.leave(dead)
		healed := placement.Replicas(survivors.Problem)
		held := loads(nodes, placement.Placement{Replicas: s.Replicas})
		if healed.Copies != held[dead] {
			t.Errorf("healing after the loss of node %d made %d copies, want %d", dead, healed.Copies, held[dead])
		}
	}
}

// Every pair of nodes shares partitions, so that every peer can take over.
func TestPlace_AllNodePairsSharePartitions(t *testing.T) {
	t.Parallel()
	const nodes = 20
	got := placement.Replicas(newTestCluster(t, 1024, nodes, 1, 3).Problem)
	var together [nodes][nodes]int
	for _, row := range got.Replicas {
		for _, a := range row {
			for _, b := range row {
				together[a][b]++
			}
		}
	}
	for a := range nodes {
		for b := range nodes {
			if a != b && (together[a][b] < 4 || together[a][b] > 40) {
				t.Errorf("nodes %d and %d share %d partitions, want about 16", a, b, together[a][b])
			}
		}
	}
}

// drawProblem draws an arbitrary problem with zones, weights and cordons.
func drawProblem(t *rapid.T) placement.Problem {
	nodes := rapid.IntRange(1, 14).Draw(t, "nodes")
	partitions := rapid.IntRange(1, 60).Draw(t, "partitions")
	p := placement.Problem{
		ReplicationFactor: rapid.IntRange(1, 5).Draw(t, "rf"),
		Replicas:          make([][]int32, partitions),
		Primary:           make([]int32, partitions),
		Ideal:             make([]int32, partitions),
	}
	zones := rapid.IntRange(1, 4).Draw(t, "zones")
	maxWeight := rapid.SampledFrom([]int{1, 4, 1000}).Draw(t, "heaviest")
	flags := rapid.Bool().Draw(t, "flags")
	rng := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))
	for i := range nodes {
		p.Nodes = append(p.Nodes, placement.Node{
			Key:      fmt.Sprintf("n%d", i),
			Zone:     []string{"", "z1", "z2", "z3"}[rng.IntN(zones)],
			Weight:   1 + rng.IntN(maxWeight),
			Cordoned: flags && rng.IntN(4) == 0,
		})
	}
	maxHolders := min(nodes, rapid.IntRange(0, 6).Draw(t, "most"))
	for i := range p.Replicas {
		for _, n := range rng.Perm(nodes)[:rng.IntN(maxHolders+1)] {
			p.Replicas[i] = append(p.Replicas[i], int32(n))
		}
		p.Primary[i] = int32(rng.IntN(nodes+1) - 1)
		p.Ideal[i] = int32(rng.IntN(nodes+1) - 1)
	}
	return p
}

func TestPlace_ResultIsValid(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		p := drawProblem(t)
		checkValidWithCordons(t, p, placement.Replicas(p))
	})
}

// checkValidWithCordons is checkValid for problems that may have cordoned nodes.
func checkValidWithCordons(t tester, p placement.Problem, got placement.Placement) {
	t.Helper()
	if !slices.ContainsFunc(p.Nodes, func(n placement.Node) bool { return n.Cordoned }) {
		checkValid(t, p, got)
		return
	}
	for i, row := range got.Replicas {
		allowedNodes := 0
		for n, node := range p.Nodes {
			held := slices.Contains(p.Replicas[i], int32(n))
			if !node.Cordoned || held {
				allowedNodes++
			}
			if node.Cordoned && !held && slices.Contains(row, int32(n)) {
				t.Fatalf("partition %d is new on %s, which is cordoned", i, node.Key)
			}
		}
		if want := min(p.ReplicationFactor, allowedNodes); len(row) != want {
			t.Fatalf("partition %d has %d replicas, want %d", i, len(row), want)
		}
		if sorted := slices.Compact(slices.Sorted(slices.Values(row))); len(sorted) != len(row) {
			t.Fatalf("partition %d is on a node twice: %v", i, row)
		}
	}
}

func TestPlace_IsIdempotent(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		p := drawProblem(t)
		s := testCluster{p}.solved(t)
		again := placement.Replicas(s.Problem)
		if again.Copies != 0 || !slices.EqualFunc(again.Replicas, s.Replicas, slices.Equal) {
			t.Fatalf("%d copies on the second run: %+v\n%v", again.Copies, p, again.Conflicts)
		}
	})
}

func TestPlace_IndependentOfNodeOrder(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		p := drawProblem(t)
		order := make([]int, len(p.Nodes))
		for i := range order {
			order[i] = i
		}
		order = rapid.Permutation(order).Draw(t, "order")
		q := testCluster{p}.reorder(order).Problem
		if a, b := formatByKey(p, placement.Replicas(p)), formatByKey(q, placement.Replicas(q)); a != b {
			t.Fatalf("the order of nodes changed the plan:\n%s\n%s", a, b)
		}
	})
}

// formatByKey formats a placement with node keys instead of indexes.
func formatByKey(p placement.Problem, got placement.Placement) string {
	var b strings.Builder
	for i, row := range got.Replicas {
		keys := make([]string, len(row))
		for k, n := range row {
			keys[k] = p.Nodes[n].Key
		}
		fmt.Fprintln(&b, i, keys)
	}
	fmt.Fprintln(&b, got.Copies, got.Conflicts)
	return b.String()
}

func TestPlace_DoesNotModifyInput(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		p := drawProblem(t)
		before := fmt.Sprintf("%+v", p)
		placement.Replicas(p)
		if after := fmt.Sprintf("%+v", p); after != before {
			t.Fatalf("the problem changed:\n%s\n%s", before, after)
		}
	})
}
