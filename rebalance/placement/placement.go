package placement

import (
	"cmp"
	"slices"

	"github.com/skshohagmiah/clusterkit/ring/hashring"
)

// Node is a node that may hold replicas. To move all replicas off a dead or draining node, omit it from
// the Problem.
type Node struct {
	// Key is the node's stable identifier. It must be unique and not empty. The solver breaks ties by key,
	// so the order of the nodes does not matter.
	Key string
	// Zone is the failure domain. Nodes with an empty Zone are exempt from zone caps.
	Zone string
	// Weight is the node's relative capacity. It must be at least 1.
	Weight int
	// Cordoned nodes keep their replicas, up to their share, but receive no new ones.
	Cordoned bool
}

// Problem is the solver's input. The solver neither modifies nor validates it.
//
// Node indexes must be valid. A partition must not list a node twice, or as both a holder and barred.
// A node index must fit in 16 bits. The product of the total weight and the total number of replicas
// must fit in 62 bits. Any cluster within the limits of package topology meets both conditions.
type Problem struct {
	// ReplicationFactor is how many replicas each partition should have, at
	// least 1.
	ReplicationFactor int
	// Nodes are the nodes that may hold replicas.
	Nodes []Node
	// Replicas lists the current holders of each partition, as indexes into Nodes.
	Replicas [][]int32
	// Primary is the current primary of each partition, or -1. The solver moves its replica last.
	// Nil means that no partition has one.
	Primary []int32
	// Barred lists, for each partition, nodes that do not hold it and must not
	// get it. A list has no duplicates. Nil means that there are none.
	Barred [][]int32
	// Pinned lists, for each partition, holders that must keep it, even above their quota or a zone cap. A list has no
	// duplicates, and at most ReplicationFactor nodes. Nil means that there are none.
	Pinned [][]int32
	// Ideal is the node that the consistent hash ring prefers for each partition, or -1. The solver tries
	// that node first when it assigns a missing replica. Nil means no preference.
	Ideal []int32
	// Preferred lists copies to make rather than others, the most wanted first. It only chooses among the copies that
	// the quotas need, and causes none.
	Preferred []Copy
}

// Copy is a replica of a partition on a node that does not hold it yet.
type Copy struct {
	// Partition is an index into Problem.Replicas.
	Partition int
	// To is an index into Problem.Nodes.
	To int32
}

// Placement is the solver's result. The caller owns it.
type Placement struct {
	// Replicas lists the nodes of each partition: first the retained ones in their input order, then the new
	// ones.
	Replicas [][]int32
	// Copies counts the replicas on nodes that did not hold them.
	Copies int
	// Conflicts lists the rules that could not be satisfied, in a deterministic order.
	Conflicts []Conflict
}

// Replicas returns the target nodes of each partition. When it must remove a replica, it prefers one
// that is not the primary.
func Replicas(p Problem) Placement {
	s := newSolver(newCluster(p))
	s.solve()
	return s.result()
}

// cluster is a Problem whose nodes are sorted by zone and key. The solver identifies a node by its rank
// in that order, which makes the result independent of the input order.
type cluster struct {
	Problem
	inputIndex []int32           // by rank: the index in Problem.Nodes
	rank       []int32           // the inverse of inputIndex
	score      []hashring.Scorer // by rank
	weight     []int64           // by rank
	zone       []int32           // by rank: an index into zones
	zones      []string          // sorted zone names
}

func newCluster(p Problem) *cluster {
	n := len(p.Nodes)
	c := &cluster{
		Problem:    p,
		inputIndex: make([]int32, n),
		rank:       make([]int32, n),
		score:      make([]hashring.Scorer, n),
		weight:     make([]int64, n),
		zone:       make([]int32, n),
	}
	for i := range c.inputIndex {
		c.inputIndex[i] = int32(i)
	}
	slices.SortFunc(c.inputIndex, func(a, b int32) int {
		x, y := &p.Nodes[a], &p.Nodes[b]
		return cmp.Or(cmp.Compare(x.Zone, y.Zone), cmp.Compare(x.Key, y.Key))
	})
	for i, inputIdx := range c.inputIndex {
		node := &p.Nodes[inputIdx]
		if len(c.zones) == 0 || c.zones[len(c.zones)-1] != node.Zone {
			c.zones = append(c.zones, node.Zone)
		}
		z := len(c.zones) - 1
		c.zone[i] = toInt32(z)
		c.rank[inputIdx] = int32(i)
		c.score[i] = hashring.NewScorer(node.Key)
		c.weight[i] = int64(node.Weight)
	}
	return c
}

// node returns the node with rank n.
func (c *cluster) node(n int32) *Node { return &c.Nodes[c.inputIndex[n]] }

// rankForPartition looks up partition p in byPartition, which is Problem.Primary or Problem.Ideal. It
// returns the rank of the node listed there, or -1 if there is none.
func (c *cluster) rankForPartition(byPartition []int32, p int32) int32 {
	if byPartition == nil || byPartition[p] < 0 {
		return -1
	}
	return c.rank[byPartition[p]]
}

// toInt32 converts a count or an index of nodes, partitions or replicas.
func toInt32[N int | int64](n N) int32 { return int32(n) } //#nosec G115 -- see Problem
