package placement_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/skshohagmiah/clusterkit/rebalance/placement"
	"github.com/skshohagmiah/clusterkit/ring/hashring"
)

// tester is the part of *testing.T, *testing.B and *rapid.T the fixtures use.
type tester interface {
	Helper()
	Fatal(args ...any)
	Fatalf(format string, args ...any)
}

var _ tester = (*testing.T)(nil)

// testCluster is a Problem with methods that simulate cluster changes. Each method returns a modified
// copy.
type testCluster struct{ placement.Problem }

// newNode returns a node of weight 1. With several zones, the length of the key selects the zone.
func newNode(key string, zones int) placement.Node {
	zone := ""
	if zones > 1 {
		zone = fmt.Sprintf("zone-%d", len(key)%zones)
	}
	return placement.Node{Key: key, Zone: zone, Weight: 1}
}

// newTestCluster returns a cluster of equal nodes, spread over the zones, with no replicas placed.
func newTestCluster(t tester, partitions, nodes, zones, rf int) testCluster {
	t.Helper()
	s := testCluster{placement.Problem{ReplicationFactor: rf, Replicas: make([][]int32, partitions)}}
	for i := range nodes {
		n := newNode(fmt.Sprintf("node-%d", i+1), 1)
		if zones > 1 {
			n.Zone = fmt.Sprintf("zone-%d", i%zones)
		}
		s.Nodes = append(s.Nodes, n)
	}
	s.Ideal = idealOwners(t, partitions, s.Nodes)
	return s
}

func idealOwners(t tester, partitions int, nodes []placement.Node) []int32 {
	t.Helper()
	members := make([]string, len(nodes))
	index := map[string]int32{}
	for i, n := range nodes {
		members[i] = n.Key
		index[n.Key] = int32(i)
	}
	owners, err := hashring.IdealOwners(partitions, members)
	if err != nil {
		t.Fatal(err)
	}
	out := make([]int32, partitions)
	for p, o := range owners {
		out[p] = index[o]
	}
	return out
}

// solved returns the cluster with the solver's placement applied.
func (s testCluster) solved(t tester) testCluster {
	t.Helper()
	return s.withPlacement(placement.Replicas(s.Problem))
}

// withPlacement applies p. A partition keeps its primary if that node keeps its replica.
func (s testCluster) withPlacement(p placement.Placement) testCluster {
	primaries := make([]int32, len(p.Replicas))
	for i, row := range p.Replicas {
		switch {
		case len(row) == 0:
			primaries[i] = -1
		case s.Primary != nil && slices.Contains(row, s.Primary[i]):
			primaries[i] = s.Primary[i]
		default:
			primaries[i] = row[i%len(row)]
		}
	}
	s.Replicas, s.Primary = p.Replicas, primaries
	return s
}

func (s testCluster) join(n placement.Node) testCluster {
	s.Nodes = append(slices.Clone(s.Nodes), n)
	return s
}

// leave removes a node. Its partitions are left without a primary.
func (s testCluster) leave(removed int) testCluster {
	order := make([]int, 0, len(s.Nodes)-1)
	for i := range s.Nodes {
		if i != removed {
			order = append(order, i)
		}
	}
	return s.reorder(order)
}

// reweigh gives the nodes weights from 1 to 4.
func (s testCluster) reweigh() testCluster {
	s.Nodes = slices.Clone(s.Nodes)
	for i := range s.Nodes {
		s.Nodes[i].Weight = 1 + i*7%4
	}
	return s
}

// rezone assigns the nodes to new zones.
func (s testCluster) rezone(zones int) testCluster {
	s.Nodes = slices.Clone(s.Nodes)
	for i := range s.Nodes {
		s.Nodes[i].Zone = fmt.Sprintf("hall-%d", i/2%zones)
	}
	return s
}

// loseThird removes every third node.
func (s testCluster) loseThird() testCluster {
	var order []int
	for i := range s.Nodes {
		if i%3 != 0 {
			order = append(order, i)
		}
	}
	return s.reorder(order)
}

// withReplicationFactor changes the replication factor.
func (s testCluster) withReplicationFactor(rf int) testCluster {
	s.ReplicationFactor = rf
	return s
}

// reorder lists the nodes in the given order and removes the nodes that order omits.
func (s testCluster) reorder(order []int) testCluster {
	index := make([]int32, len(s.Nodes))
	for i := range index {
		index[i] = -1
	}
	nodes := make([]placement.Node, len(order))
	for to, from := range order {
		nodes[to] = s.Nodes[from]
		index[from] = int32(to)
	}
	replicas := make([][]int32, len(s.Replicas))
	for p, row := range s.Replicas {
		for _, n := range row {
			if index[n] >= 0 {
				replicas[p] = append(replicas[p], index[n])
			}
		}
	}
	s.Nodes, s.Replicas = nodes, replicas
	s.Primary, s.Ideal = renumber(s.Primary, index), renumber(s.Ideal, index)
	return s
}

func renumber(list, index []int32) []int32 {
	if list == nil {
		return nil
	}
	out := make([]int32, len(list))
	for i, n := range list {
		out[i] = -1
		if n >= 0 {
			out[i] = index[n]
		}
	}
	return out
}

// loads counts the replicas of each node.
func loads(nodes int, p placement.Placement) []int {
	replicas := make([]int, nodes)
	for _, row := range p.Replicas {
		for _, n := range row {
			replicas[n]++
		}
	}
	return replicas
}

func spread(load []int) int { return slices.Max(load) - slices.Min(load) }

// checkValid fails if got has two replicas on one node, exceeds a zone cap, has too few replicas, or
// reports a wrong number of copies.
func checkValid(t tester, p placement.Problem, got placement.Placement) {
	t.Helper()
	zones := map[string]int{}
	for _, n := range p.Nodes {
		zones[n.Zone]++
	}
	want := min(p.ReplicationFactor, len(p.Nodes))
	limit := 0
	if want > 0 {
		limit = zoneLimit(zones, want)
	}
	copies := 0
	for i, row := range got.Replicas {
		if len(row) != want {
			t.Fatalf("partition %d has %d replicas, want %d", i, len(row), want)
		}
		perZone := map[string]int{}
		seen := map[int32]bool{}
		for _, n := range row {
			if seen[n] {
				t.Fatalf("partition %d is on node %s twice", i, p.Nodes[n].Key)
			}
			seen[n] = true
			z := p.Nodes[n].Zone
			perZone[z]++
			if z != "" && perZone[z] > limit {
				t.Fatalf("partition %d has %d replicas in zone %q, limit %d", i, perZone[z], z, limit)
			}
			if !slices.Contains(p.Replicas[i], n) {
				copies++
			}
		}
	}
	if copies != got.Copies {
		t.Fatalf("Copies = %d, but counted %d", got.Copies, copies)
	}
}

// zoneLimit returns the smallest zone cap, starting at ceil(rf/zones), that allows rf replicas. The cap
// does not apply to nodes without a zone.
func zoneLimit(zones map[string]int, rf int) int {
	named := len(zones)
	if zones[""] > 0 {
		named--
	}
	if named == 0 {
		return rf
	}
	for limit := (rf + named - 1) / named; ; limit++ {
		capacity := 0
		for z, n := range zones {
			if z != "" {
				n = min(n, limit)
			}
			capacity += n
		}
		if capacity >= rf {
			return limit
		}
	}
}

// copiesLowerBound returns a lower bound on the copies of any plan. It is the larger of the replicas
// needed to bring every node up to lo, and the replicas left unplaced if no node keeps more than hi.
func copiesLowerBound(p placement.Problem, lo, hi []int) int {
	held := make([]int, len(p.Nodes))
	for _, row := range p.Replicas {
		for _, n := range row {
			held[n]++
		}
	}
	deficit, unplaced := 0, len(p.Replicas)*min(p.ReplicationFactor, len(p.Nodes))
	for n, h := range held {
		deficit += max(0, lo[n]-h)
		unplaced -= min(h, hi[n])
	}
	return max(deficit, unplaced)
}

// evenQuotas returns the minimum and maximum loads for equal nodes without zones.
func evenQuotas(p placement.Problem) (lo, hi []int) {
	n := len(p.Nodes)
	total := len(p.Replicas) * min(p.ReplicationFactor, n)
	for range n {
		lo = append(lo, total/n)
		hi = append(hi, (total+n-1)/n)
	}
	return lo, hi
}
