package placement_test

import (
	"fmt"
	"math"
	"math/bits"
	"testing"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/rebalance/placement"
)

// noPlacement is the result of bruteForceCopies if no placement satisfies the rules.
const noPlacement = math.MaxInt

// bruteForceCopies returns the fewest copies over all valid placements whose loads are within [lo, hi].
// limit is the zone cap.
func bruteForceCopies(p placement.Problem, lo, hi []int, limit int) int {
	n := len(p.Nodes)
	best := noPlacement
	load := make([]int, n)
	var try func(part, copies int)
	try = func(part, copies int) {
		if copies >= best {
			return
		}
		if part == len(p.Replicas) {
			for i := range n {
				if load[i] < lo[i] || load[i] > hi[i] {
					return
				}
			}
			best = copies
			return
		}
		var before uint
		for _, h := range p.Replicas[part] {
			before |= 1 << h
		}
		for _, set := range validNodeSets(p, part, limit) {
			for i := range n {
				load[i] += int(set >> i & 1)
			}
			try(part+1, copies+bits.OnesCount(set&^before))
			for i := range n {
				load[i] -= int(set >> i & 1)
			}
		}
	}
	try(0, 0)
	return best
}

// validNodeSets returns every set of nodes that may hold the partition, as bit masks.
func validNodeSets(p placement.Problem, part, limit int) []uint {
	n, barred := len(p.Nodes), uint(0)
	if p.Barred != nil {
		for _, b := range p.Barred[part] {
			barred |= 1 << b
		}
	}
	var pinned uint
	if p.Pinned != nil {
		for _, holder := range p.Pinned[part] {
			pinned |= 1 << holder
		}
	}
	want := min(p.ReplicationFactor, n-bits.OnesCount(barred))
	var sets []uint
	for set := range uint(1) << n {
		if bits.OnesCount(set) != want || set&barred != 0 || set&pinned != pinned {
			continue
		}
		perZone := map[string]int{}
		ok := true
		for i := range n {
			if set>>i&1 == 1 {
				z := p.Nodes[i].Zone
				perZone[z]++
				ok = ok && (z == "" || perZone[z] <= limit)
			}
		}
		if ok {
			sets = append(sets, set)
		}
	}
	return sets
}

// drawSmallProblem draws an arbitrary problem that is small enough for exhaustive search.
func drawSmallProblem(t *rapid.T, zones int) placement.Problem {
	nodes := rapid.IntRange(1, 4).Draw(t, "nodes")
	partitions := rapid.IntRange(1, 4).Draw(t, "partitions")
	p := placement.Problem{
		ReplicationFactor: rapid.IntRange(1, 4).Draw(t, "rf"),
		Replicas:          make([][]int32, partitions),
		Primary:           make([]int32, partitions),
	}
	for i := range nodes {
		p.Nodes = append(p.Nodes, placement.Node{
			Key:    fmt.Sprintf("n%d", i),
			Zone:   []string{"z1", "z2", "z3", ""}[rapid.IntRange(0, zones-1).Draw(t, "zone")],
			Weight: 1,
		})
	}
	all := make([]int32, nodes)
	for i := range all {
		all[i] = int32(i)
	}
	for i := range p.Replicas {
		held := rapid.IntRange(0, nodes).Draw(t, "held")
		p.Replicas[i] = rapid.Permutation(all).Draw(t, "holders")[:held]
		p.Primary[i] = -1
		if held > 0 {
			p.Primary[i] = rapid.SampledFrom(append([]int32{-1}, p.Replicas[i]...)).Draw(t, "primary")
		}
	}
	return p
}

func TestPlace_MinimalCopiesByBruteForce(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		p := drawSmallProblem(t, 1)
		lo, hi := evenQuotas(p)
		got := placement.Replicas(p)
		checkValid(t, p, got)
		if want := bruteForceCopies(p, lo, hi, len(p.Nodes)); got.Copies != want {
			t.Fatalf("got %d copies, want the minimum of %d: %+v\n%+v", got.Copies, want, p, got)
		}
	})
}

// With zones, the target loads are hard to predict. The test therefore takes the solver's final loads
// and checks that no placement reaches them with fewer copies.
func TestZones_MinimalCopiesByBruteForce(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		p := drawSmallProblem(t, 4)
		got := placement.Replicas(p)
		checkValid(t, p, got)
		zones := map[string]int{}
		for _, n := range p.Nodes {
			zones[n.Zone]++
		}
		load := loads(len(p.Nodes), got)
		limit := zoneLimit(zones, min(p.ReplicationFactor, len(p.Nodes)))
		if want := bruteForceCopies(p, load, load, limit); got.Copies != want {
			t.Fatalf("got %d copies, want the minimum of %d: %+v\n%+v", got.Copies, want, p, got)
		}
	})
}
