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

// withRandomBars bars each partition from a random subset of the nodes that do not hold it.
func withRandomBars(t *rapid.T, p placement.Problem) placement.Problem {
	p.Barred = make([][]int32, len(p.Replicas))
	for i, row := range p.Replicas {
		for n := range int32(len(p.Nodes)) {
			if !slices.Contains(row, n) && rapid.IntRange(0, 2).Draw(t, "bar") == 0 {
				p.Barred[i] = append(p.Barred[i], n)
			}
		}
	}
	return p
}

// checkBarred fails if a replica is on a barred node, or a partition has fewer replicas than its allowed
// nodes permit.
func checkBarred(t tester, p placement.Problem, got placement.Placement) {
	t.Helper()
	for i, row := range got.Replicas {
		for _, n := range row {
			if slices.Contains(p.Barred[i], n) {
				t.Fatalf("partition %d is on %s, which is barred", i, p.Nodes[n].Key)
			}
		}
		if want := min(p.ReplicationFactor, len(p.Nodes)-len(p.Barred[i])); len(row) != want {
			t.Fatalf("partition %d has %d replicas, want %d", i, len(row), want)
		}
	}
}

// No placement with the same final loads needs fewer copies.
func TestBarred_MinimalCopiesByBruteForce(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		p := withRandomBars(t, drawSmallProblem(t, 1))
		got := placement.Replicas(p)
		checkBarred(t, p, got)
		load := loads(len(p.Nodes), got)
		if want := bruteForceCopies(p, load, load, len(p.Nodes)); got.Copies != want {
			t.Fatalf("got %d copies, want the minimum of %d: %+v\n%+v", got.Copies, want, p, got)
		}
	})
}

// Barring a few nodes leaves the loads as balanced as they are without bars.
func TestBarred_KeepsBalance(t *testing.T) {
	t.Parallel()
	for seed := range uint64(50) {
		rng := rand.New(rand.NewPCG(seed, 3))
		s := newTestCluster(t, 16+rng.IntN(200), 5+rng.IntN(20), 1+rng.IntN(3), 1+rng.IntN(3))
		if rng.IntN(2) == 0 {
			s = s.solved(t).join(placement.Node{Key: "joiner", Zone: s.Nodes[0].Zone, Weight: 1})
		}
		s.Ideal = nil
		s.Barred = make([][]int32, len(s.Replicas))
		for i, row := range s.Replicas {
			if n := int32(rng.IntN(len(s.Nodes))); rng.IntN(3) == 0 && !slices.Contains(row, n) {
				s.Barred[i] = append(s.Barred[i], n)
			}
		}
		got := placement.Replicas(s.Problem)
		checkBarred(t, s.Problem, got)
		held := loads(len(s.Nodes), got)
		unbarred := s.Problem
		unbarred.Barred = nil
		// Zones of unequal size make the loads uneven even without bars, so compare with that placement.
		unbarredLoads := loads(len(s.Nodes), placement.Replicas(unbarred))
		if spread(held) > max(1, spread(unbarredLoads)) {
			t.Errorf("seed %d: replicas differ by %d: %v; without bars: %v",
				seed, spread(held), held, unbarredLoads)
		}
		again := s.withPlacement(got)
		if next := placement.Replicas(again.Problem); next.Copies != 0 {
			t.Errorf("seed %d: second run made %d copies, want 0", seed, next.Copies)
		}
	}
}

// A node that is barred from every partition has a target load of zero, so it causes no copies and no conflicts.
func TestBarred_FullyBarredNodeHasNoShare(t *testing.T) {
	t.Parallel()
	s := newTestCluster(t, 60, 4, 1, 3).solved(t).join(placement.Node{Key: "full", Weight: 1})
	s.Ideal, s.Barred = nil, make([][]int32, 60)
	for i := range s.Barred {
		s.Barred[i] = []int32{4}
	}
	got := placement.Replicas(s.Problem)
	if got.Copies != 0 || len(got.Conflicts) != 0 {
		t.Errorf("got %d copies and conflicts %v, want none", got.Copies, got.Conflicts)
	}
}

// The zone cap is raised when bars leave no other node: two replicas in one zone are better than a
// missing replica. A second run keeps that placement.
func TestBarred_RaisesZoneCap(t *testing.T) {
	t.Parallel()
	p := placement.Problem{
		ReplicationFactor: 3,
		Replicas:          [][]int32{{0, 2}, {1, 2, 3}},
		Barred:            [][]int32{{3}, nil},
	}
	for i, zone := range []string{"x", "x", "y", "z"} {
		p.Nodes = append(p.Nodes, placement.Node{Key: fmt.Sprint("n", i), Zone: zone, Weight: 1})
	}
	got := placement.Replicas(p)
	if !slices.Equal(got.Replicas[0], []int32{0, 2, 1}) || got.Copies != 1 {
		t.Fatalf("got %+v, want partition 0 on [0 2 1] with 1 copy", got)
	}
	if len(got.Conflicts) == 0 || !strings.Contains(fmt.Sprint(got.Conflicts), "zone") {
		t.Errorf("conflicts = %v, want a zone conflict", got.Conflicts)
	}
	p.Replicas = got.Replicas
	if again := placement.Replicas(p); again.Copies != 0 || !slices.Equal(again.Replicas[0], got.Replicas[0]) {
		t.Errorf("second run changed the placement: %+v", again)
	}
}

func TestBarred_ReportsTooFewNodesOnce(t *testing.T) {
	t.Parallel()
	s := newTestCluster(t, 50, 3, 1, 3)
	s.Barred = make([][]int32, 50)
	for i := range s.Barred {
		s.Barred[i] = []int32{int32(i % 3)}
	}
	s.Barred[7] = []int32{0, 1}
	got := placement.Replicas(s.Problem)
	want := placement.Conflict{Kind: placement.TooFewNodes, Want: 3, Got: 1}
	if !slices.Contains(got.Conflicts, want) || len(got.Conflicts) > 4 {
		t.Errorf("conflicts %v, want one %v", got.Conflicts, want)
	}
}
