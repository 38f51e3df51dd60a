package rebalance

import (
	"math"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
	"github.com/skshohagmiah/clusterkit/rebalance/primaries"
)

// This file balances the primary roles.
//
// Until the load shows otherwise, every partition counts as 1, and the roles are spread exactly. Suppose that one
// tenant then keeps node-2 busy with 1.6 times its share. The planner moves roles away from it, and records in
// Topology.PrimariesFollowLoad that it has done so. From then on, neither this leader nor the next one evens out the
// counts, which would undo those moves. That ends when the cluster has been idle for ten minutes.

const (
	// loadCooldown is how long a role that has moved because of its load stays where it is.
	loadCooldown = 10 * time.Minute
	// idleTimeout is how long a cluster must be idle before its primaries are balanced by count again.
	idleTimeout = 10 * time.Minute
	// minBusyRounds is in how many of the last load.RecentRounds a node must have had too much load before it is
	// relieved. The average alone would react to a burst that is over.
	minBusyRounds = 4
	// indivisible is the part of a node's load from which one partition is all that matters. A move would only carry
	// that load to another node, which helps only if that node is larger.
	indivisible = 0.95
	// minLatency is the latency below which all nodes count as equally fast, because the differences are noise.
	minLatency = 250 * time.Microsecond
)

// cooldownFact holds for loadCooldown after the role of a partition has started to move because of its load.
func cooldownFact(partition int) fact { return fact{Kind: factCooldown, Partition: partition} }

// recordCooldowns starts the cooldown of each partition that is moving because of its load, and continues the others.
func recordCooldowns(previous, next Memory, t *topology.Topology, now time.Duration) {
	for f, since := range previous {
		if f.Kind == factCooldown && now-since < loadCooldown {
			next[f] = since
		}
	}
	for _, p := range t.Partitions {
		if p.Move != nil && p.Move.Reason == topology.ReasonLoad {
			next[cooldownFact(p.Index)] = now
		}
	}
}

// primaryBalancer plans the moves of primary roles.
type primaryBalancer struct {
	in *Input
	// nodes has the nodes that problem refers to by index.
	nodes []*topology.Node
	// problem has an element for each partition, with a load of 1.
	problem primaries.Problem
	// singletons limits the moves of the partitions that run singletons.
	singletons *singletonSpread
}

func newPrimaryBalancer(in *Input, model *placementModel) *primaryBalancer {
	b := &primaryBalancer{in: in, nodes: model.nodes, problem: primaries.Problem{Weights: model.weights()}}
	b.singletons = newSingletonSpread(in, model)
	b.problem.Partitions = make([]primaries.Partition, len(in.Topology.Partitions))
	for i, p := range in.Topology.Partitions {
		b.problem.Partitions[i] = primaries.Partition{
			Primary: model.problem.Primary[i], Candidates: b.singletons.candidates(p), Load: 1,
		}
	}
	return b
}

// primaryCandidates returns the nodes to which balancing may give the primary role of p, as indexes into model.nodes.
func primaryCandidates(in *Input, model *placementModel, p *topology.Partition) []int32 {
	if hasPinnedPrimary(p) || in.keepsRole(p) {
		return nil // Its load still counts, so other roles leave the node instead.
	}
	candidates := make([]int32, 0, len(p.Replicas))
	for _, r := range p.Replicas {
		k, ok := model.index[r.Node]
		if ok && mayTakeRole(&r, model.nodes[k]) {
			candidates = append(candidates, k)
		}
	}
	if primary := in.Topology.Node(p.Primary); primary != nil {
		current := model.topo.Penalty(p, primary)
		isLessSuitable := func(k int32) bool {
			// A node that has lost one partition gets no other in exchange, which would restart a healthy job.
			n := model.nodes[k]
			return model.topo.Penalty(p, n) > current ||
				(n.Suspension.InForce() && !primary.Suspension.InForce())
		}
		candidates = slices.DeleteFunc(candidates, isLessSuitable)
	}
	return candidates
}

// mayTakeRole reports whether the replica r on the node n may get a primary role that could also stay where it is.
func mayTakeRole(r *topology.Replica, n *topology.Node) bool {
	return r.State == topology.ReplicaInSync && !r.Damaged() && n.CanBecomePrimary()
}

// plan returns the next commands. isPending is true if it cannot tell yet, because a new leader has no loads.
// No copy or move may be in flight.
func (b *primaryBalancer) plan() (cmds []fsm.Command, isPending bool) {
	in, t := b.in, b.in.Topology
	hasBeenIdle := in.Load != nil && in.Load.IdleFor >= idleTimeout
	switch {
	case t.PrimariesFollowLoad && (hasBeenIdle || in.Settings.BalanceBy != topology.BalanceByLoad):
		return []fsm.Command{fsm.SetFollowLoad{}}, false
	case t.PrimariesFollowLoad && in.Load == nil:
		return nil, true
	}
	if cmds = b.commands(b.even(), topology.ReasonBalance); len(cmds) > 0 {
		return cmds, false
	}
	cmds = b.commands(b.relieve(), topology.ReasonLoad)
	if len(cmds) > 0 && !t.PrimariesFollowLoad {
		cmds = append(cmds, fsm.SetFollowLoad{Follow: true})
	}
	return cmds, false
}

// even returns the moves that even out the counts.
func (b *primaryBalancer) even() []primaries.Move {
	problem := b.problem
	if b.in.Topology.PrimariesFollowLoad {
		problem = b.in.restrict(problem, b.hasEnough())
	}
	return b.singletons.preserve(problem, func(p primaries.Problem) []primaries.Move {
		return primaries.Even(p, b.in.limits.roleMoves)
	})
}

// hasEnough returns a test for the nodes that get no roles just because they have few.
//
// While the primaries follow the load, only a node that has joined or returned takes roles. Such a node has none. Its
// first ones start a rebalance, in which it gets more until it has its share of the roles or of the load. A node that
// has few roles in a cluster at rest gets none: it may have one hot partition, whose load a new leader has not seen.
func (b *primaryBalancer) hasEnough() func(node int32) bool {
	t := b.in.Topology
	if !t.PrimariesFollowLoad {
		return func(int32) bool { return false }
	}
	isUnsettled := t.Rebalance != nil && !t.Rebalance.Done && t.Rebalance.Trigger != topology.ReasonLoad
	roles, loads := fsm.PrimaryCounts(t), primaries.Loads(b.withRates())
	return func(node int32) bool {
		return roles[b.nodes[node].ID] > 0 && (!isUnsettled || loads[node].Ratio >= 1-primaries.Tolerance)
	}
}

// relieve returns the moves that take load from the nodes that have been busy with more than their share for most of
// the past minute.
func (b *primaryBalancer) relieve() []primaries.Move {
	if !b.in.mayRelieve() || len(b.nodes) == 0 {
		return nil
	}
	estimate := b.in.Load.Resized(len(b.problem.Partitions)) // It may be from before a split.
	recent, maxWeight := b.nodeLoads(estimate.RecentMean()), slices.Max(b.problem.Weights)
	busyRounds := make([]int, len(b.nodes))
	ceiling := math.Inf(1) // the lowest pressure of a node that may give
	for _, round := range estimate.Recent {
		for node, l := range b.nodeLoads(round) {
			// A count of n random requests deviates by √n. With a share of 100 a minute, up to 140 may be chance.
			byChance := recent[node].Share + 4*math.Sqrt(recent[node].Share/time.Minute.Seconds())
			canGain := l.Hottest < indivisible*l.Total || b.nodes[node].Weight < maxWeight
			if l.isBusy() && l.Ratio > 1+primaries.Tolerance && canGain && recent[node].Total > byChance {
				busyRounds[node]++
			}
			if busyRounds[node] >= minBusyRounds {
				ceiling = min(ceiling, recent[node].pressure())
			}
		}
	}
	problem := b.in.restrict(b.withLoads(estimate.Rates), func(k int32) bool { return recent[k].pressure() > ceiling })
	isSustained := func(node int32) bool { return busyRounds[node] >= minBusyRounds }
	return b.singletons.preserve(problem, func(p primaries.Problem) []primaries.Move {
		return primaries.Relieve(p, isSustained, b.in.limits.roleMoves)
	})
}

// nodeLoad is the load of the partitions whose primary a node is now, in requests a second.
type nodeLoad struct {
	id string
	primaries.NodeLoad
	latency, active time.Duration
}

func (l nodeLoad) isBusy() bool { return load.Work(l.Total, l.latency, l.active) >= load.Busy }

// pressure says which of two nodes is busier. It is in proportion to the time in requests for each unit of weight.
// A node below its share counts as if it had that share. A slow node, which serves few requests, would otherwise
// attract more.
func (l nodeLoad) pressure() float64 { return max(l.Ratio, 1) * max(l.latency, minLatency).Seconds() }

// nodeLoads returns the load of each of b.nodes in a round.
func (b *primaryBalancer) nodeLoads(round load.Round) []nodeLoad {
	loads := make([]nodeLoad, len(b.nodes))
	for k, l := range primaries.Loads(b.withLoads(round.Rates)) {
		id := b.nodes[k].ID
		loads[k] = nodeLoad{id: id, NodeLoad: l, latency: round.Latencies[id], active: round.Active[id]}
	}
	return loads
}

// restrict returns a copy of a problem in which the excluded nodes take no role, and no role moves during its cooldown.
func (in *Input) restrict(problem primaries.Problem, isExcluded func(node int32) bool) primaries.Problem {
	problem.Partitions = slices.Clone(problem.Partitions)
	for i, p := range problem.Partitions {
		_, isCoolingDown := in.Memory[cooldownFact(i)]
		isBarred := func(node int32) bool { return isCoolingDown || isExcluded(node) }
		problem.Partitions[i].Candidates = slices.DeleteFunc(slices.Clone(p.Candidates), isBarred)
	}
	return problem
}

// mayRelieve reports whether the load can cause moves now.
func (in *Input) mayRelieve() bool {
	return in.Load != nil && in.Settings.BalanceBy != topology.BalanceByCount &&
		len(in.Load.Recent) == load.RecentRounds && in.Load.IdleFor < load.RecentRounds*load.SampleInterval
}

// withRates returns a copy of the problem with the loads of Input.Load, which must not be nil.
func (b *primaryBalancer) withRates() primaries.Problem {
	return b.withLoads(b.in.Load.Resized(len(b.problem.Partitions)).Rates)
}

// withLoads returns a copy of the problem with the given load for each partition.
func (b *primaryBalancer) withLoads(loads []float64) primaries.Problem {
	problem := primaries.Problem{Weights: b.problem.Weights, Partitions: make([]primaries.Partition, len(loads))}
	for i, p := range b.problem.Partitions {
		p.Load = loads[i]
		problem.Partitions[i] = p
	}
	return problem
}

func (b *primaryBalancer) commands(moves []primaries.Move, reason topology.MoveReason) []fsm.Command {
	var cmds []fsm.Command
	for _, move := range moves {
		cmds = append(cmds, primaryMove(b.in.Topology.Partitions[move.Partition], b.nodes[move.To].ID, reason))
	}
	return cmds
}

// firstPrimaries chooses a primary among the given replicas of each partition that has none yet. It starts from the
// ideal owners, and then evens out the counts. The result is -1 for a partition without replicas.
func (m *placementModel) firstPrimaries(t *topology.Topology, replicas [][]int32) []int32 {
	problem := primaries.Problem{Weights: m.weights(), Partitions: make([]primaries.Partition, len(replicas))}
	for i, nodes := range replicas {
		p := primaries.Partition{Primary: m.problem.Primary[i], Load: 1}
		if p.Primary < 0 {
			p.Candidates = m.mostSuitable(t.Partitions[i], nodes)
		}
		for k, node := range p.Candidates {
			if k == 0 || (m.problem.Ideal != nil && node == m.problem.Ideal[i]) {
				p.Primary = node
			}
		}
		problem.Partitions[i] = p
	}
	evenOut(problem)
	chosen := make([]int32, len(replicas))
	for i, p := range problem.Partitions {
		chosen[i] = p.Primary
	}
	return chosen
}

// evenOut changes the primaries of a problem until primaries.Even finds no more moves.
func evenOut(problem primaries.Problem) {
	for moves := primaries.Even(problem, math.MaxInt); len(moves) > 0; moves = primaries.Even(problem, math.MaxInt) {
		for _, move := range moves {
			problem.Partitions[move.Partition].Primary = move.To
		}
	}
}

// mostSuitable returns those of the nodes that would be the best primaries of p.
func (m *placementModel) mostSuitable(p *topology.Partition, nodes []int32) []int32 {
	return slices.DeleteFunc(slices.Clone(nodes), func(k int32) bool {
		return slices.ContainsFunc(nodes, func(other int32) bool {
			return fsm.IsBetterPrimary(m.topo, p, nil, m.nodes[other], m.nodes[k])
		})
	})
}

// weights returns the weight of each of m.nodes.
func (m *placementModel) weights() []int {
	weights := make([]int, len(m.nodes))
	for k, n := range m.nodes {
		weights[k] = n.Weight
	}
	return weights
}
