package rebalance

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// Primaries leave unsuitable nodes
//
// topology.Penalty ranks the nodes for each partition. Suppose that a job keeps failing on one node, and the leader
// has suspended it. Three rules bring its partitions to the other nodes:
//
//  1. A primary role moves to a more suitable in-sync replica, and balancing never gives it to a less suitable one.
//  2. Balancing never takes the most suitable replica from a partition. That would undo the first rule.
//  3. If no owner has storage, the replicas themselves go to the most suitable nodes, because a move copies nothing.
//
// The last two are constraints for the solver, and not moves of their own, so the solver cannot work against them.

// declarationQuietPeriod is how long balancing waits after a node has started or declared something, while the nodes
// differ. A program may declare its singletons just after Start, and the first node to do so must not get them all.
const declarationQuietPeriod = 5 * time.Second

// declaredFact changes whenever n starts or declares more.
func declaredFact(n *topology.Node) fact {
	return fact{Kind: factDeclared, Incarnation: n.Process(), Session: uint64(len(n.Workloads))}
}

// awaitsDeclarations reports whether nodes may be about to declare more: a new node that lacks routes or jobs of
// another, or any node while they differ in their suitability.
func (s *scheduler) awaitsDeclarations(out *Output) bool {
	hasPenalty, most := s.topo.HasPenalty(), 0
	for _, n := range s.model.nodes {
		most = max(most, len(n.Workloads))
	}
	return !s.in.SkipDelays && slices.ContainsFunc(s.model.nodes, func(n *topology.Node) bool {
		if len(n.Workloads) < most && s.in.hasJustJoined(n, out) {
			return true
		}
		return hasPenalty && n.State == topology.NodeActive && !n.Suspension.InForce() &&
			!s.in.hasHeldFor(declaredFact(n), declarationQuietPeriod, out)
	})
}

// hasJustJoined reports whether n has joined within declarationQuietPeriod.
func (in *Input) hasJustJoined(n *topology.Node, out *Output) bool {
	_, hasJoined := in.Memory[joinedFact(n)]
	return hasJoined && !in.hasHeldFor(joinedFact(n), declarationQuietPeriod, out)
}

// leaveUnsuitableNodes moves primary roles to more suitable replicas. Unlike balancing, it does not wait for the
// copies of other partitions, because the work is not being done until then.
func (s *scheduler) leaveUnsuitableNodes() {
	if !s.topo.HasPenalty() {
		return
	}
	leaving := make(map[int][]string, len(s.diffs))
	for _, d := range s.diffs {
		leaving[d.Index] = d.drop
	}
	budget := s.roleBudget(topology.ReasonWork)
	roles := fsm.PrimaryCounts(s.topo)
	for _, p := range s.topo.Partitions {
		if budget <= 0 || p.Move != nil || p.Primary == "" || hasPinnedPrimary(p) {
			continue
		}
		current := s.topo.Penalty(p, s.topo.Node(p.Primary))
		to := fsm.BestPrimary(s.topo, p, roles, func(r *topology.Replica, n *topology.Node) bool {
			return s.topo.Penalty(p, n) < current && mayTakeRole(r, n) &&
				!slices.Contains(leaving[p.Index], n.ID)
		})
		if to != nil {
			roles[p.Primary]--
			roles[to.ID]++
			s.cmds = append(s.cmds, primaryMove(p, to.ID, topology.ReasonWork))
			budget--
		}
	}
}

// workConstraints adds the rules 2 and 3 to a placement model.
type workConstraints struct {
	model *placementModel
	// attracts reports whether rule 3 applies.
	attracts bool
}

// constrainByWork applies workConstraints to all replicas that no operator has pinned. It must run after all other
// constraints are in the model.
func (m *placementModel) constrainByWork(t *topology.Topology) {
	if !m.topo.HasPenalty() || len(m.nodes) == 0 {
		return
	}
	// One node with data ends rule 3 for all partitions. Otherwise each move could change whether the rule applies.
	hasData := func(n *topology.Node) bool { return n.Storage != topology.StorageNone && !n.ForwardOnly }
	c := workConstraints{model: m, attracts: !slices.ContainsFunc(t.Nodes, hasData)}
	if m.problem.Pinned == nil {
		m.problem.Pinned = make([][]int32, len(t.Partitions))
	}
	for _, p := range t.Partitions {
		if len(m.problem.Pinned[p.Index]) < m.problem.ReplicationFactor {
			c.constrain(p)
		}
	}
}

// constrain finds the highest penalty that the replicas of p should have, and keeps a replica that is better still.
func (c *workConstraints) constrain(p *topology.Partition) {
	problem := &c.model.problem
	penalties := c.penalties(p)
	worst := slices.Max(penalties)
	if slices.Min(penalties) == worst {
		return
	}
	available := c.availableNodes(p)
	limit := worst
	if c.attracts {
		for _, k := range available {
			limit = min(limit, penalties[k])
		}
	}
	best := c.bestHolder(p, penalties)
	if best >= 0 && problem.ReplicationFactor == 1 {
		limit = min(limit, penalties[best]) // Unlike a pin, this lets the only replica move to an equal node.
	}
	if limit < worst {
		c.confine(p, slices.DeleteFunc(available, func(k int32) bool {
			return penalties[k] > limit && !slices.Contains(problem.Pinned[p.Index], k)
		}))
	}
	if pinned := problem.Pinned[p.Index]; best >= 0 && penalties[best] < limit && !slices.Contains(pinned, best) {
		problem.Pinned[p.Index] = append(slices.Clip(pinned), best)
	}
}

// penalties returns the penalty of each of placementModel.nodes in p.
func (c *workConstraints) penalties(p *topology.Partition) []topology.Penalty {
	penalties := make([]topology.Penalty, len(c.model.nodes))
	for k, n := range c.model.nodes {
		penalties[k] = c.model.topo.Penalty(p, n)
	}
	return penalties
}

// availableNodes returns the nodes that hold p, and those that could get both a replica and the primary role.
func (c *workConstraints) availableNodes(p *topology.Partition) []int32 {
	problem := &c.model.problem
	isTaken := make([]bool, len(c.model.nodes))
	for _, k := range slices.Concat(problem.Replicas[p.Index], c.model.barred(p)) {
		isTaken[k] = true
	}
	available := slices.Clone(problem.Replicas[p.Index])
	for k, n := range c.model.nodes {
		if !isTaken[k] && !problem.Nodes[k].Cordoned && n.CanBecomePrimary() {
			available = append(available, c.model.index[n.ID])
		}
	}
	return available
}

// bestHolder returns the most suitable node that holds p, or -1 if none does. The primary wins a tie.
func (c *workConstraints) bestHolder(p *topology.Partition, penalties []topology.Penalty) int32 {
	best, primary := int32(-1), c.model.problem.Primary[p.Index]
	for _, k := range c.model.problem.Replicas[p.Index] {
		if best < 0 || penalties[k] < penalties[best] || (penalties[k] == penalties[best] && k == primary) {
			best = k
		}
	}
	return best
}

// confine puts as many replicas of p as possible on the given nodes. If they are too few, each of them gets one, and
// the solver places the rest.
func (c *workConstraints) confine(p *topology.Partition, nodes []int32) {
	problem := &c.model.problem
	holders := problem.Replicas[p.Index]
	if len(nodes) < problem.ReplicationFactor {
		others := slices.DeleteFunc(holders, func(k int32) bool { return slices.Contains(nodes, k) })
		problem.Replicas[p.Index], problem.Pinned[p.Index] = slices.Concat(nodes, others), nodes
		return
	}
	isAllowed := make([]bool, len(c.model.nodes))
	for _, k := range nodes {
		isAllowed[k] = true
	}
	problem.Replicas[p.Index] = slices.DeleteFunc(holders, func(k int32) bool { return !isAllowed[k] })
	if problem.Barred != nil {
		problem.Barred[p.Index] = nil // None of those nodes is allowed, so the loop bars them again.
	}
	for k, n := range c.model.nodes {
		if !isAllowed[k] {
			c.model.bar(p, c.model.index[n.ID])
		}
	}
}
