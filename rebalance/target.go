package rebalance

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/rebalance/placement"
	"github.com/skshohagmiah/clusterkit/ring/hashring"
)

// placementModel translates the topology into a placement.Problem. It treats every move in flight as
// complete.
type placementModel struct {
	topo    *topology.Topology
	nodes   []*topology.Node
	index   map[string]int32 // node ID to index in nodes
	problem placement.Problem
	usage   topology.DiskUsage // the scheduler adds the copies that it starts
	byRoom  [2][]nodeRoom      // by watermark: the result of nodesByRoom before those copies

	// manualPins has the nodes that an operator has pinned, for each partition with pins. problem.Pinned also has
	// those that the planner adds.
	manualPins [][]int32
	// singletonHosts has the node that should be the primary of each partition that runs singletons.
	singletonHosts map[int]int32
}

// mayKeepReplicas reports whether a node is active and not draining, or is down but not yet due for healing.
func mayKeepReplicas(in *Input, n *topology.Node) bool {
	if n.State == topology.NodeActive {
		return n.CanKeepReplicas()
	}
	delay := healDelay(in, n)
	return delay < 0 || (!n.Draining() && in.age(downFact(n)) < delay)
}

// newPlacementModel returns the model for the nodes that may keep replicas.
func newPlacementModel(in *Input) *placementModel {
	t := in.Topology
	m := &placementModel{index: make(map[string]int32), usage: t.DiskUsage(), topo: t}
	m.singletonHosts = make(map[int]int32)
	slow, failing, backoffs := slowNodes(in), failingReceivers(t), backoffsIn(in.Memory)
	for _, n := range t.Nodes {
		if !mayKeepReplicas(in, n) {
			continue
		}
		_, missesWrites := backoffs[backoffKey{n.Process(), allMissed}]
		failsToReach := func(primary *topology.Node) bool { return primary.FailsToReplicateTo(n.ID) }
		missesWrites = missesWrites || (n.Suspension.IsUnfit() && slices.ContainsFunc(t.Nodes, failsToReach))
		m.index[n.ID] = int32(len(m.nodes)) //#nosec G115 -- at most topology.MaxNodes
		m.nodes = append(m.nodes, n)
		m.problem.Nodes = append(m.problem.Nodes, placement.Node{
			Key: n.ID, Zone: n.Zone, Weight: n.Weight,
			Cordoned: missesWrites || slow[n.ID] || failing[n.ID] || in.excluded[n.ID] > 0 ||
				!n.CanTakeReplicas() || !n.Stays(),
		})
	}
	m.problem.ReplicationFactor = t.Config.ReplicationFactor
	m.problem.Replicas = make([][]int32, len(t.Partitions))
	m.problem.Primary = make([]int32, len(t.Partitions))
	for i, p := range t.Partitions {
		m.problem.Replicas[i] = m.replicas(in, p)
		m.problem.Primary[i] = -1
		m.barFailedNodes(in, p)
		m.pinReplicas(p)
		if k, ok := m.index[p.Primary]; ok {
			m.problem.Primary[i] = k
		}
	}
	m.barNodesWithoutRoom(t)
	m.barNodesWithoutStore(t)
	for _, n := range m.nodes {
		m.replaceUnfitReplicas(in, m.index[n.ID])
	}
	m.constrainByWork(t)
	return m
}

// solve returns the target replicas. If the nodes differ in their suitability, the planner itself pins replicas and
// makes them uneven. That is then a conflict only if the pins of an operator would cause it too.
func (m *placementModel) solve() placement.Placement {
	target := placement.Replicas(m.problem)
	if m.topo.HasPenalty() {
		target.Conflicts = slices.DeleteFunc(target.Conflicts, func(c placement.Conflict) bool {
			mayBeIntended := c.Kind == placement.ReplicasUneven || c.Kind == placement.PinsShareZone
			return mayBeIntended && !m.manualPinsCause(c)
		})
	}
	return target
}

// replicas returns the nodes that will hold p after its current move. If p is urgent, it does not wait
// for the replicas that are going away.
func (m *placementModel) replicas(in *Input, p *topology.Partition) []int32 {
	t, urgent := in.Topology, in.urgent[p.Index] != notUrgent || in.isAtRisk(p)
	out := make([]int32, 0, len(p.Replicas))
	for _, r := range p.Replicas {
		if urgent && isGoingAway(t, r) {
			continue
		}
		if in.hasFailed(p, r) || (p.Move != nil && !p.Move.RoleOnly && r.Node == p.Move.From) {
			continue
		}
		if k, ok := m.index[r.Node]; ok {
			out = append(out, k)
		}
	}
	return out
}

// isAtRisk reports whether p has one live replica and is missing at least two. Such a partition is healed without
// waiting for HealAfter. Otherwise a rolling replacement of machines could remove all its replicas.
// A replica that is catching up counts as live, because a new copy would not finish sooner.
func (in *Input) isAtRisk(p *topology.Partition) bool {
	t := in.Topology
	isCatchingUp := func(r topology.Replica) bool { return r.IsExpectedBack() && !isGoingAway(t, r) }
	return in.Settings.HealAfter >= 0 && t.Pause == nil && p.Primary != "" &&
		t.Config.ReplicationFactor >= 3 && t.ActiveInSync(p) == 1 && !slices.ContainsFunc(p.Replicas, isCatchingUp)
}

// hasFailed reports whether another node should take the place of r, because its copies or its writes fail.
// Without healing, that applies only to a surplus replica, such as the target of a failed move.
func (in *Input) hasFailed(p *topology.Partition, r topology.Replica) bool {
	mayReplace := in.Settings.HealAfter >= 0 || len(p.Replicas) > in.Topology.Config.ReplicationFactor
	return mayReplace && (r.CopyFailed() || failsWrites(in.Topology, p, r))
}

// barFailedNodes prevents the solver from placing p on a node where its copy has failed, or its writes do.
func (m *placementModel) barFailedNodes(in *Input, p *topology.Partition) {
	for _, r := range p.Replicas {
		if k, ok := m.index[r.Node]; ok && in.hasFailed(p, r) {
			m.bar(p, k)
		}
	}
}

// barNodesWithoutStore keeps the partitions of a store off the nodes that have none. See Topology.LacksStoreFor.
func (m *placementModel) barNodesWithoutStore(t *topology.Topology) {
	if !t.HasStores() {
		return
	}
	for _, n := range m.nodes {
		if !n.LacksStore() {
			continue
		}
		for _, p := range t.Partitions {
			if k := m.index[n.ID]; t.LacksStoreFor(p, n) && !slices.Contains(m.barred(p), k) {
				m.bar(p, k)
			}
		}
	}
}

// bar prevents the solver from placing p on the node with index k.
func (m *placementModel) bar(p *topology.Partition, k int32) {
	if m.problem.Barred == nil {
		m.problem.Barred = make([][]int32, len(m.problem.Replicas))
	}
	m.problem.Barred[p.Index] = append(m.problem.Barred[p.Index], k)
}

// barred returns the nodes on which the solver may not place p.
func (m *placementModel) barred(p *topology.Partition) []int32 {
	if m.problem.Barred == nil {
		return nil
	}
	return m.problem.Barred[p.Index]
}

// setIdealOwners computes each partition's ideal owner among the nodes that can take replicas.
func (m *placementModel) setIdealOwners(in *Input) {
	idealOwners := in.Ideal
	if idealOwners == nil {
		idealOwners = hashring.IdealOwners
	}
	var ids []string
	for _, n := range m.nodes {
		if n.CanTakeReplicas() {
			ids = append(ids, n.ID)
		}
	}
	if len(ids) == 0 {
		return
	}
	owners, err := idealOwners(len(m.problem.Replicas), ids)
	if err != nil {
		return // Ideal owners only break ties, so planning can continue without them.
	}
	m.problem.Ideal = make([]int32, len(owners))
	for i, id := range owners {
		m.problem.Ideal[i] = m.index[id]
	}
}

// planInitialPlacement assigns replicas to partitions that have none. It does not wait for more nodes,
// so the bootstrap node receives all partitions.
func planInitialPlacement(in *Input) []fsm.Command {
	t := in.Topology
	placeable := func(p *topology.Partition) bool { return fsm.Placeable(t, p) }
	if !slices.ContainsFunc(t.Partitions, placeable) {
		return nil
	}
	model := newPlacementModel(in)
	if !slices.ContainsFunc(model.nodes, (*topology.Node).CanTakeReplicas) {
		return nil
	}
	model.setIdealOwners(in)
	placed := model.solve()
	primaries := model.firstPrimaries(t, placed.Replicas)
	var cmds []fsm.Command
	for i, p := range t.Partitions {
		if !placeable(p) || primaries[i] < 0 {
			continue
		}
		primary := model.nodes[primaries[i]].ID
		ids := []string{primary}
		for _, k := range placed.Replicas[i] {
			if id := model.nodes[k].ID; id != primary {
				ids = append(ids, id)
			}
		}
		cmds = append(cmds, fsm.Place{Partition: i, Replicas: ids})
	}
	return cmds
}

// planNewMoves starts moves toward the target placement, in this order: handovers, urgent healing, other healing,
// freeing disks, draining, replica balancing, following the work, relief and primary balancing. When nothing is left
// to do, it marks the rebalance complete.
func planNewMoves(in *Input, out *Output) []fsm.Command {
	cmds := append(planHandovers(in), planHandoverCopies(in)...)
	pause := in.Topology.Pause
	if len(cmds) > 0 || (pause != nil && pause.Reason != topology.PauseMassFailure) {
		return cmds
	}
	for _, n := range in.Topology.Nodes {
		if in.isExpectedBack(n) {
			out.replanAfter(healDelay(in, n) - in.age(downFact(n)))
			out.replanAfter(timeToReturn(in, n) - in.age(downFact(n)))
		} else if n.Zone != "" && n.Suspension.IsUnfit() {
			out.replanAfter(in.Settings.HealAfter - in.Memory.unfitTime(n, in.Now))
		}
	}
	model := newPlacementModel(in)
	if !slices.ContainsFunc(model.nodes, (*topology.Node).CanKeepReplicas) {
		return nil
	}
	model.setIdealOwners(in)
	newSingletonSpread(in, model).reserveReplicas()
	earlyMoves := planRelief(in, model)
	target := model.solve()
	out.Conflicts = target.Conflicts
	s := newScheduler(in, model, target.Replicas)
	if s.expectsJoin = in.expectsJoin(out); !s.expectsJoin && !in.isQuietAfterFailure(out) {
		s.earlyMoves = earlyMoves
	}
	if handovers := s.planDrainHandovers(out); len(handovers) > 0 {
		return handovers
	}
	s.healUrgent(urgentForWrites)
	if len(s.cmds) == 0 {
		s.healUrgent(urgentForNewcomer)
	}
	switch {
	case len(s.cmds) > 0:
	case pause != nil: // After a mass failure, heal only partitions with a single live replica.
		s.heal(1)
	default:
		return s.planByPriority(out)
	}
	return s.cmds
}

// planByPriority returns the moves for the most urgent kind of work that remains.
func (s *scheduler) planByPriority(out *Output) []fsm.Command {
	pending := s.heal(s.topo.Config.ReplicationFactor)
	if len(s.cmds) == 0 { // Healing can take hours, so a disk that fills up gets the copies that healing cannot use.
		relieving := s.relieveDisks(out)
		pending = pending || relieving
	}
	if !pending {
		pending = s.drain()
	}
	if s.awaitsDeclarations(out) {
		return s.cmds
	}
	if !pending {
		pending = s.balance()
	}
	if len(s.cmds) == 0 {
		s.leaveUnsuitableNodes()
	}
	if len(s.cmds) == 0 && (pending || s.allCopies.total > 0) {
		return s.followCopies()
	}
	// The steps below need all replicas and roles in place, or a role might have to move twice.
	if len(s.cmds) > 0 || s.expectsJoin || slices.ContainsFunc(s.topo.Partitions, hasMove) {
		return s.cmds
	}
	if returns := planPinReturns(s.in); len(returns) > 0 {
		return returns
	}
	if spread := newSingletonSpread(s.in, s.model).plan(); len(spread) > 0 {
		return spread
	}
	if !s.in.isQuietAfterFailure(out) {
		s.cmds, pending = newPrimaryBalancer(s.in, s.model).plan()
	}
	if len(s.cmds) == 0 && !pending {
		return finishRebalance(s.topo)
	}
	return s.cmds
}

func hasMove(p *topology.Partition) bool { return p.Move != nil }

// finishRebalance returns the command that marks the current rebalance complete, if there is one.
func finishRebalance(t *topology.Topology) []fsm.Command {
	if t.Rebalance == nil || t.Rebalance.Done {
		return nil
	}
	return []fsm.Command{fsm.EndRebalance{Session: t.Rebalance.Session}}
}
