package primaries_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/rebalance/placement"
	"github.com/skshohagmiah/clusterkit/rebalance/primaries"
)

// The tests in this file cover the idle cluster, in which every partition counts as 1.

// evenOutCounts repeats Even as the planner does, and applies the moves to p. It returns their number.
func evenOutCounts(p primaries.Problem) (total int) {
	for range len(p.Partitions) * len(p.Weights) {
		moves := primaries.Even(p, math.MaxInt)
		if len(moves) == 0 {
			break
		}
		for _, move := range moves {
			p.Partitions[move.Partition].Primary = move.To
		}
		total += len(moves)
	}
	return total
}

func rolesByNode(p primaries.Problem) []int {
	counts := make([]int, len(p.Weights))
	for _, partition := range p.Partitions {
		counts[partition.Primary]++
	}
	return counts
}

// unevenness is the sum that the Sainte-Laguë method minimizes.
func unevenness(counts, weights []int) (sum float64) {
	for node, count := range counts {
		sum += float64(count*count) / float64(weights[node])
	}
	return sum
}

// leastUnevenness tries every choice of primaries for the partitions, in addition to the given counts.
func leastUnevenness(partitions []primaries.Partition, counts, weights []int) float64 {
	if len(partitions) == 0 {
		return unevenness(counts, weights)
	}
	least := math.Inf(1)
	for _, node := range partitions[0].Candidates {
		counts[node]++
		least = min(least, leastUnevenness(partitions[1:], counts, weights))
		counts[node]--
	}
	return least
}

func TestEven_CountsAreOptimalByBruteForce(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		p := primaries.Problem{Weights: rapid.SliceOfN(rapid.IntRange(1, 4), 1, 5).Draw(t, "weights")}
		nodes := rapid.SliceOfNDistinct(rapid.Int32Range(0, int32(len(p.Weights)-1)), 1, 3, rapid.ID)
		for _, candidates := range rapid.SliceOfN(nodes, 1, 8).Draw(t, "candidates") {
			p.Partitions = append(p.Partitions,
				primaries.Partition{Primary: candidates[0], Candidates: candidates, Load: 1})
		}
		evenOutCounts(p)
		for i, partition := range p.Partitions {
			if !slices.Contains(partition.Candidates, partition.Primary) {
				t.Fatalf("partition %d went to node %d, which is no candidate", i, partition.Primary)
			}
		}
		want := leastUnevenness(p.Partitions, make([]int, len(p.Weights)), p.Weights)
		if got := unevenness(rolesByNode(p), p.Weights); got > want+1e-9 {
			t.Fatalf("the counts %v have an unevenness of %.2f, want %.2f", rolesByNode(p), got, want)
		}
		if moves := primaries.Even(p, math.MaxInt); len(moves) > 0 {
			t.Fatalf("Even still returns %v", moves)
		}
	})
}

// Twelve partitions are on two nodes, and four on two others.
func TestEven_GetsAsCloseAsTheCandidatesAllow(t *testing.T) {
	t.Parallel()
	p := primaries.Problem{Weights: []int{1, 1, 1, 1}, Partitions: slices.Concat(
		slices.Repeat([]primaries.Partition{{Primary: 0, Candidates: []int32{0, 1}, Load: 1}}, 12),
		slices.Repeat([]primaries.Partition{{Primary: 2, Candidates: []int32{2, 3}, Load: 1}}, 4),
	)}
	if moves := evenOutCounts(p); !slices.Equal(rolesByNode(p), []int{6, 6, 2, 2}) || moves != 8 {
		t.Errorf("got the counts %v after %d moves, want [6 6 2 2] after 8", rolesByNode(p), moves)
	}
}

// idleCluster places replicas with package placement, and primaries with Even.
type idleCluster struct {
	replicas placement.Problem
	roles    primaries.Problem
}

func newIdleCluster(partitions, replicationFactor int, weights []int) *idleCluster {
	c := &idleCluster{replicas: placement.Problem{
		ReplicationFactor: replicationFactor,
		Replicas:          make([][]int32, partitions),
		Primary:           slices.Repeat([]int32{-1}, partitions),
	}}
	c.rebalance(weights)
	return c
}

// rebalance adds nodes or changes their weights, and returns the number of moves that Even then makes.
func (c *idleCluster) rebalance(weights []int) (moves int) {
	c.replicas.Nodes = nil
	for i, weight := range weights {
		c.replicas.Nodes = append(c.replicas.Nodes, placement.Node{Key: fmt.Sprint("node-", i), Weight: weight})
	}
	c.replicas.Replicas = placement.Replicas(c.replicas).Replicas
	c.roles = primaries.Problem{Weights: weights}
	for i, nodes := range c.replicas.Replicas {
		primary := c.replicas.Primary[i]
		if !slices.Contains(nodes, primary) {
			primary = nodes[0]
		}
		partition := primaries.Partition{Primary: primary, Candidates: nodes, Load: 1}
		c.roles.Partitions = append(c.roles.Partitions, partition)
	}
	moves = evenOutCounts(c.roles)
	for i, partition := range c.roles.Partitions {
		c.replicas.Primary[i] = partition.Primary
	}
	return moves
}

// checkShares fails unless the counts are a Sainte-Laguë apportionment, which ignores where the replicas are. For
// equal weights, that means that they differ by at most one.
func (c *idleCluster) checkShares(t *testing.T) {
	t.Helper()
	counts, weights := rolesByNode(c.roles), c.roles.Weights
	for from := range counts {
		for to := range counts {
			if (2*counts[to]+1)*weights[from] < (2*counts[from]-1)*weights[to] {
				t.Fatalf("with the weights %v and %d replicas, the counts are %v, want one role of node %d on node %d",
					weights, c.replicas.ReplicationFactor, counts, from, to)
			}
		}
	}
}

func TestEven_NewClusterGetsItsShares(t *testing.T) {
	t.Parallel()
	for _, partitions := range []int{1, 16, 64, 271} {
		for nodes := 1; nodes <= 30; nodes++ {
			for _, replicationFactor := range []int{1, 2, 3, 5} {
				newIdleCluster(partitions, replicationFactor, slices.Repeat([]int{1}, nodes)).checkShares(t)
			}
		}
	}
	for _, weights := range [][]int{{1, 2, 3, 4, 5}, {1, 1, 1, 3}, {100, 101, 99, 300, 1}, {7, 7, 7, 7, 7, 1}} {
		newIdleCluster(271, 2, weights).checkShares(t)
	}
}

func TestEven_SharesFollowChangesOfWeight(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(7, 7))
	weights := slices.Repeat([]int{1}, 12)
	c := newIdleCluster(1024, 3, weights)
	for range 150 {
		weights[rng.IntN(len(weights))] = 1 + rng.IntN(4)
		c.rebalance(weights)
		c.checkShares(t)
	}
}

func TestEven_JoinMovesRolesOnlyToTheNewNode(t *testing.T) {
	t.Parallel()
	c := newIdleCluster(1024, 3, slices.Repeat([]int{1}, 10))
	moves := c.rebalance(slices.Repeat([]int{1}, 11))
	if gained := rolesByNode(c.roles)[10]; moves != gained || gained != 1024/11 {
		t.Errorf("got %d moves for a new node that leads %d partitions, want %d", moves, gained, 1024/11)
	}
}
