package placement_test

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/rebalance/placement"
)

// withRandomPins pins a random subset of the holders of each partition.
func withRandomPins(t *rapid.T, p placement.Problem) placement.Problem {
	p.Pinned = make([][]int32, len(p.Replicas))
	for i, row := range p.Replicas {
		for _, n := range row {
			if len(p.Pinned[i]) < p.ReplicationFactor && rapid.IntRange(0, 2).Draw(t, "pin") == 0 {
				p.Pinned[i] = append(p.Pinned[i], n)
			}
		}
	}
	return p
}

// Pins hold whatever the zones, weights and cordons are. They cost no partition a replica, and a second run moves
// nothing.
func TestPinned_ReplicasStay(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		p := drawProblem(t)
		unpinned := placement.Replicas(p)
		p = withRandomPins(t, p)
		got := placement.Replicas(p)
		for i, row := range got.Replicas {
			lacksPin := slices.ContainsFunc(p.Pinned[i], func(n int32) bool { return !slices.Contains(row, n) })
			if lacksPin || len(row) != len(unpinned.Replicas[i]) {
				t.Fatalf("partition %d is on %v, want %d replicas that include %v",
					i, row, len(unpinned.Replicas[i]), p.Pinned[i])
			}
		}
		p.Replicas = got.Replicas
		if again := placement.Replicas(p); !slices.EqualFunc(again.Replicas, got.Replicas, slices.Equal) {
			t.Fatalf("the second run made %d copies: %+v", again.Copies, p)
		}
	})
}

// If the pins allow even loads, the solver reaches them with the fewest copies.
func TestPinned_MinimalCopiesByBruteForce(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		p := withRandomPins(t, drawSmallProblem(t, 1))
		lo, hi := evenQuotas(p)
		want := bruteForceCopies(p, lo, hi, len(p.Nodes))
		got := placement.Replicas(p)
		if want != noPlacement && (got.Copies != want || spread(loads(len(p.Nodes), got)) > 1) {
			t.Fatalf("got %d copies, want even loads with %d: %+v\n%+v", got.Copies, want, p, got)
		}
	})
}

// A node whose pins exceed its share keeps only those, and the other nodes share the rest evenly.
func TestPinned_AboveTheShare(t *testing.T) {
	t.Parallel()
	p := newTestCluster(t, 40, 4, 1, 1).Problem
	p.Pinned = make([][]int32, 40)
	for i := range p.Replicas {
		p.Replicas[i] = []int32{0}
		if i < 19 {
			p.Pinned[i] = []int32{0}
		}
	}
	if got, want := loads(len(p.Nodes), placement.Replicas(p)), []int{19, 7, 7, 7}; !slices.Equal(got, want) {
		t.Errorf("replicas by node = %v, want %v", got, want)
	}
}

func TestPinned_Zones(t *testing.T) {
	t.Parallel()
	p := placement.Problem{ReplicationFactor: 3, Replicas: [][]int32{{0, 1, 2}}, Primary: []int32{0}}
	for i, zone := range []string{"x", "x", "y", "z"} {
		p.Nodes = append(p.Nodes, placement.Node{Key: fmt.Sprint("n", i), Zone: zone, Weight: 1})
	}

	// The other replica in the zone makes room, even though it is the primary.
	p.Pinned = [][]int32{{1}}
	if got, want := placement.Replicas(p).Replicas[0], []int32{1, 2, 3}; !slices.Equal(got, want) {
		t.Errorf("with one pin in zone x: replicas on %v, want %v", got, want)
	}

	p.Pinned = [][]int32{{0, 1}}
	got := placement.Replicas(p)
	want := placement.Conflict{Kind: placement.PinsShareZone, Zone: "x", Want: 1, Got: 2}
	if !slices.Equal(got.Replicas[0][:2], []int32{0, 1}) || !slices.Contains(got.Conflicts, want) {
		t.Errorf("with two pins in zone x: got %+v, want both to stay, and the conflict %v", got, want)
	}
}
