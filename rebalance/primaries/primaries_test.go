package primaries

import (
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// role returns a partition whose first node is its primary.
func role(load float64, nodes ...int32) Partition {
	return Partition{Primary: nodes[0], Candidates: nodes, Load: load}
}

func equalNodes(nodes int, partitions ...Partition) Problem {
	return Problem{Weights: slices.Repeat([]int{1}, nodes), Partitions: partitions}
}

// after returns p with the moves applied. It fails the test if one of them is not allowed.
func after(t rapid.TB, p Problem, moves []Move) Problem {
	t.Helper()
	next := Problem{Weights: p.Weights, Partitions: slices.Clone(p.Partitions)}
	for _, m := range moves {
		before, partition := p.Partitions[m.Partition], &next.Partitions[m.Partition]
		if partition.Primary != before.Primary || m.To == before.Primary || !slices.Contains(before.Candidates, m.To) {
			t.Fatalf("%+v is not allowed for %+v in %v", m, before, moves)
		}
		partition.Primary = m.To
	}
	return next
}

// converge repeats a goal until it returns no moves, and counts them.
func converge(t rapid.TB, p Problem, plan func(Problem) []Move) (_ Problem, count int) {
	t.Helper()
	for range 1000 {
		moves := plan(p)
		if len(moves) == 0 {
			return p, count
		}
		p, count = after(t, p, moves), count+len(moves)
	}
	t.Fatal("the moves do not end")
	return p, count
}

func even(p Problem) []Move    { return Even(p, math.MaxInt) }
func relieve(p Problem) []Move { return Relieve(p, anyNode, math.MaxInt) }

func peakOf(p Problem) (peak float64) {
	for _, l := range Loads(p) {
		peak = max(peak, l.Ratio)
	}
	return peak
}

func loadsOf(p Problem) []float64 { return newBalancer(p).load }

func TestGoals(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		plan    func(Problem) []Move
		problem Problem
		want    []float64
	}{
		"one move": {
			relieve, equalNodes(3, role(70, 0, 1), role(45, 0, 2), role(35, 0), role(90, 1), role(60, 2)),
			[]float64{105, 90, 105},
		},
		"a chain through a node without room": {
			relieve, equalNodes(3, role(105, 0), role(45, 0, 1), role(65, 1), role(40, 1, 2), role(45, 2)),
			[]float64{105, 110, 85},
		},
		"two light partitions make room for a heavy one": {
			relieve, equalNodes(3, role(99, 0), role(18, 0, 1), role(89, 1), role(5, 1, 2), role(5, 1, 2), role(84, 2)),
			[]float64{99, 107, 94},
		},
		"an exchange": {
			relieve, equalNodes(2, role(60, 0, 1), role(60, 0, 1), role(40, 1, 0), role(40, 1, 0)),
			[]float64{100, 100},
		},
		"within the tolerance": {
			relieve, equalNodes(2, role(100, 0), role(9, 0, 1), role(91, 1)), []float64{109, 91},
		},
		"too little gain": {
			relieve, equalNodes(2, role(148, 0), role(2, 0, 1), role(50, 1)), []float64{150, 50},
		},
		"far below the bottleneck": {
			relieve, equalNodes(4, role(240, 0), role(70, 1, 2), role(70, 1, 2), role(10, 2), role(10, 3)),
			[]float64{240, 140, 10, 10},
		},
		"a node that may not give": {
			func(p Problem) []Move { return Relieve(p, func(node int32) bool { return node != 0 }, 10) },
			equalNodes(2, role(50, 0, 1), role(50, 0, 1), role(1, 1)), []float64{100, 1},
		},
		"a large partition does not go to a small node": {
			relieve, Problem{Weights: []int{4, 1}, Partitions: []Partition{role(50, 0), role(30, 0, 1)}},
			[]float64{80, 0},
		},
		"counts along a long chain": {
			even, equalNodes(4, role(1, 0), role(1, 0, 1), role(1, 1, 2), role(1, 2, 3)), []float64{1, 1, 1, 1},
		},
		"counts by weight": {
			even, Problem{Weights: []int{4, 1, 1}, Partitions: slices.Repeat([]Partition{role(1, 0, 1, 2)}, 16)},
			[]float64{10, 3, 3}, // The exact shares are 10.67, 2.67 and 2.67.
		},
		"an offline partition": {
			even, equalNodes(2, Partition{Primary: -1, Candidates: []int32{0, 1}, Load: 1}), []float64{0, 0},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			result, _ := converge(t, test.problem, test.plan)
			if got := loadsOf(result); !slices.Equal(got, test.want) {
				t.Errorf("got the loads %v, want %v", got, test.want)
			}
		})
	}
}

func drawProblem(t *rapid.T, maxPartitions int, load *rapid.Generator[float64]) Problem {
	p := Problem{Weights: rapid.SliceOfN(rapid.SampledFrom([]int{1, 1, 1, 2, 5}), 1, 6).Draw(t, "weights")}
	node := rapid.Int32Range(0, int32(len(p.Weights)-1)) //#nosec G115 -- at most 6
	for range rapid.IntRange(0, maxPartitions).Draw(t, "partitions") {
		nodes := rapid.SliceOfNDistinct(node, 1, 3, rapid.ID).Draw(t, "nodes")
		p.Partitions = append(p.Partitions, role(load.Draw(t, "load"), nodes...))
	}
	return p
}

// unevenness is the sum that the Sainte-Laguë method minimizes.
func unevenness(p Problem) (sum float64) {
	for node, load := range loadsOf(p) {
		sum += load * load / float64(p.Weights[node])
	}
	return sum
}

// leastUnevenness tries every assignment of the partitions from the given one on.
func leastUnevenness(p Problem, partition int) float64 {
	if partition == len(p.Partitions) {
		return unevenness(p)
	}
	least := math.Inf(1)
	for _, node := range p.Partitions[partition].Candidates {
		p.Partitions[partition].Primary = node
		least = min(least, leastUnevenness(p, partition+1))
	}
	return least
}

func TestEven_MatchesBruteForce(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		p, limit := drawProblem(t, 8, rapid.Just(1.0)), rapid.IntRange(1, 8).Draw(t, "limit")
		result, _ := converge(t, p, func(p Problem) []Move { return Even(p, limit) })
		if got, want := unevenness(result), leastUnevenness(p, 0); got > want+1e-9 {
			t.Fatalf("got the loads %v with an unevenness of %v, want %v", loadsOf(result), got, want)
		}
	})
}

func TestGoals_EndAndNeverRaiseThePeak(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		p := drawProblem(t, 40, rapid.Float64Range(0, 1000))
		untouched := after(t, p, nil)
		converge(t, p, func(p Problem) []Move {
			moves := relieve(p)
			if before, got := peakOf(p), peakOf(after(t, p, moves)); got > before+1e-9 {
				t.Fatalf("%v raises the peak from %v to %v", moves, before, got)
			}
			return moves
		})
		if !reflect.DeepEqual(p, untouched) || !slices.Equal(relieve(p), relieve(p)) {
			t.Fatal("a goal has modified the problem, or is not deterministic")
		}
	})
}

// returnedNode returns a random problem with three replicas of each partition, in which node 0 has no primary role and
// the others are even.
func returnedNode(t testing.TB, partitions, nodes int) Problem {
	random, p := rand.New(rand.NewPCG(1, 2)), equalNodes(nodes)
	replicas := make([][]int32, partitions)
	for i := range replicas {
		for len(replicas[i]) < 3 {
			if node := random.Int32N(int32(nodes)); !slices.Contains(replicas[i], node) { //#nosec G115 -- a test
				replicas[i] = append(replicas[i], node)
			}
		}
		others := slices.DeleteFunc(slices.Clone(replicas[i]), func(node int32) bool { return node == 0 })
		p.Partitions = append(p.Partitions, role(1, others...))
	}
	p, _ = converge(t, p, even)
	for i := range replicas {
		p.Partitions[i].Candidates = replicas[i]
	}
	return p
}

// Every role that the node gets is one move. A node that must give one up, but has none that node 0 can take, needs
// another. No result can have fewer moves.
func TestEven_MovesLittleForANodeThatReturns(t *testing.T) {
	t.Parallel()
	for _, size := range [][2]int{{16, 3}, {64, 5}, {256, 10}, {1024, 20}} {
		p := returnedNode(t, size[0], size[1])
		result, moves := converge(t, p, even)
		before, loads := newBalancer(p), loadsOf(result)
		needed := loads[0]
		for node := range before.nodes() {
			if !slices.ContainsFunc(before.exitsOf(node), func(e exit) bool { return e.to == 0 }) {
				needed += max(0, before.load[node]-slices.Max(loads))
			}
		}
		if slices.Max(loads)-slices.Min(loads) > 1 || float64(moves) > needed {
			t.Errorf("%v: %d moves have given the loads %v, want %v moves", size, moves, loads, needed)
		}
	}
}

func BenchmarkGoals(b *testing.B) {
	for _, size := range [][2]int{{4096, 100}, {65536, 3}, {65536, 1000}} {
		counted := returnedNode(b, size[0], size[1])
		measured := after(b, counted, nil)
		for i := range measured.Partitions {
			measured.Partitions[i].Load = 1000/float64(i+1) + 1
		}
		limit := size[0] / 10
		for name, plan := range map[string]func(){
			"Even":    func() { Even(counted, limit) },
			"Relieve": func() { Relieve(measured, anyNode, limit) },
		} {
			b.Run(fmt.Sprintf("%s/%dx%d", name, size[0], size[1]), func(b *testing.B) {
				for b.Loop() {
					plan()
				}
			})
		}
	}
}
