package rebalance

import (
	"math"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/load"
	"github.com/skshohagmiah/clusterkit/rebalance/primaries"
)

// This file balances the primary roles.
//
// Until the load shows otherwise, every partition counts as 1, and the roles are spread exactly. Suppose that one
// tenant then gives node-2 1.6 times its share for a minute. The planner moves roles away from it, and records in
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

// followsLoad reports whether the primaries should stay balanced by load.
func (in *Input) followsLoad() bool {
	hasBeenIdle := in.Load != nil && in.Load.IdleFor >= idleTimeout
	return in.Topology.PrimariesFollowLoad && in.Settings.BalanceBy == topology.BalanceByLoad && !hasBeenIdle
}

// primaryBalancer plans the moves of primary roles. No copy or move may be in flight.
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
	if hasPinnedPrimary(p) {
		return nil // Its load still counts, so other roles leave the node instead.
	}
	candidates := make([]int32, 0, len(p.Replicas))
	for _, r := range p.Replicas {
		k, ok := model.index[r.Node]
		if ok && in.mayTakeRole(&r, model.nodes[k]) {
			candidates = append(candidates, k)
		}
	}
	if primary := in.Topology.Node(p.Primary); primary != nil {
		current := model.suitability.Shortfall(p, primary)
		isLessSuitable := func(k int32) bool { return model.suitability.Shortfall(p, model.nodes[k]) > current }
		candidates = slices.DeleteFunc(candidates, isLessSuitable)
	}
	return candidates
}

// mayTakeRole reports whether the replica r on the node n may get a primary role that could also stay where it is.
func (in *Input) mayTakeRole(r *topology.Replica, n *topology.Node) bool {
	return r.State == topology.ReplicaInSync && !r.Damaged() && fsm.CanBecomePrimary(n) && !in.onProbation(n)
}

// plan returns the next commands. isPending is true if it cannot tell yet, because a new leader has no loads.
func (b *primaryBalancer) plan() (cmds []fsm.Command, isPending bool) {
	in, t := b.in, b.in.Topology
	switch {
	case t.PrimariesFollowLoad && !in.followsLoad():
		return []fsm.Command{fsm.SetFollowLoad{}}, false
	case t.PrimariesFollowLoad && in.Load == nil:
		return nil, true
	case t.PrimariesFollowLoad:
		cmds = b.commands(b.fill(), topology.ReasonBalance)
	default:
		cmds = b.commands(b.even(), topology.ReasonBalance)
	}
	if len(cmds) > 0 {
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
	return b.singletons.preserve(b.problem, func(p primaries.Problem) []primaries.Move {
		return primaries.Even(p, b.in.limits.cluster)
	})
}

// fill returns the moves that give load to the nodes that have joined or returned.
//
// Such a node has no role. Its first ones start a rebalance, in which it gets the rest. A node that has few roles in a
// cluster at rest gets none: it may have one hot partition, whose load a new leader has not seen yet.
func (b *primaryBalancer) fill() []primaries.Move {
	t := b.in.Topology
	isUnsettled := t.Rebalance != nil && !t.Rebalance.Done && t.Rebalance.Trigger != topology.ReasonLoad
	roles := fsm.PrimaryCounts(t)
	mayTake := func(node int32) bool { return isUnsettled || roles[b.nodes[node].ID] == 0 }
	problem := b.withLoads(b.estimate().Smoothed(len(b.nodes)))
	return b.singletons.preserve(problem, func(p primaries.Problem) []primaries.Move {
		return primaries.Fill(p, mayTake, b.in.limits.cluster)
	})
}

// relieve returns the moves that take load from the nodes that have had too much for the past minute.
func (b *primaryBalancer) relieve() []primaries.Move {
	if !b.in.isBusy() {
		return nil
	}
	estimate := b.estimate()
	busyRounds := make([]int, len(b.nodes))
	for _, round := range estimate.Recent {
		for node, share := range primaries.Shares(b.withLoads(round.Rates)) {
			if share > 1+primaries.Tolerance && !round.IsIdle {
				busyRounds[node]++
			}
		}
	}
	problem := b.withLoads(estimate.Smoothed(len(b.nodes)))
	for i := range problem.Partitions {
		if _, isCoolingDown := b.in.Memory[cooldownFact(i)]; isCoolingDown {
			problem.Partitions[i].Candidates = nil
		}
	}
	isSustained := func(node int32) bool { return busyRounds[node] >= minBusyRounds }
	return b.singletons.preserve(problem, func(p primaries.Problem) []primaries.Move {
		return primaries.Relieve(p, isSustained, b.in.limits.cluster)
	})
}

// isBusy reports whether the load can cause moves now.
func (in *Input) isBusy() bool {
	return in.Load != nil && in.Settings.BalanceBy != topology.BalanceByCount &&
		len(in.Load.Recent) == load.RecentRounds && in.Load.IdleFor < load.RecentRounds*load.SampleInterval
}

// estimate returns Input.Load, which may be from before a split, for the current partitions.
func (b *primaryBalancer) estimate() *load.Estimate {
	return b.in.Load.Resized(len(b.problem.Partitions))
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
			p.Candidates = m.mostSuitable(t.Partitions[i], m.preferredAsPrimary(nodes))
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

// preferredAsPrimary returns those of the nodes that should become primaries, or all if none should.
func (m *placementModel) preferredAsPrimary(nodes []int32) []int32 {
	var preferred []int32
	for _, k := range nodes {
		if fsm.CanBecomePrimary(m.nodes[k]) {
			preferred = append(preferred, k)
		}
	}
	if len(preferred) == 0 {
		return nodes
	}
	return preferred
}

// mostSuitable returns those of the nodes that have the lowest shortfall in p.
func (m *placementModel) mostSuitable(p *topology.Partition, nodes []int32) []int32 {
	shortfall := func(k int32) topology.Shortfall { return m.suitability.Shortfall(p, m.nodes[k]) }
	return slices.DeleteFunc(slices.Clone(nodes), func(k int32) bool {
		return slices.ContainsFunc(nodes, func(other int32) bool { return shortfall(other) < shortfall(k) })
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

// assumedLoad returns the load for a dry run, which has no measurements. It assumes that the nodes with primaries are
// equally busy for their weights, because that is what balancing by load has aimed for.
func assumedLoad(t *topology.Topology) *load.Estimate {
	const ratePerWeight = 1e6 // Any rate will do that is high enough for load.Estimate.Smoothed to leave it alone.
	counts := fsm.PrimaryCounts(t)
	estimate := &load.Estimate{Rates: make([]float64, len(t.Partitions)), Observed: dryRunTime}
	for i, p := range t.Partitions {
		if n := t.Node(p.Primary); n != nil {
			estimate.Rates[i] = ratePerWeight * float64(n.Weight) / float64(counts[n.ID])
		}
	}
	return estimate
}
