package rebalance

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// planHandoverCopies moves one replica of each partition that cannot spare a stopping node. See fsm.MustCopyBeforeStop.
// Healing restores the other replicas later.
//
// The nodes will exit at a deadline that the cluster cannot extend. These copies therefore precede all others, and
// do not wait for the end of a pause. Only the limits of the nodes apply to them.
func planHandoverCopies(in *Input) []fsm.Command {
	t := in.Topology
	var waiting []*topology.Partition
	for _, p := range t.Partitions {
		if from := fsm.HandoverSource(t, p); from != nil && p.Move == nil && !isReachingSuccessor(t, p, from) {
			waiting = append(waiting, p)
		}
	}
	if len(waiting) == 0 {
		return nil
	}
	// A second copy only keeps writes going, so it must not take the time that another partition needs to survive.
	survives := func(p *topology.Partition) bool { return stayingReplicas(t, p) > 0 }
	if endangered := slices.DeleteFunc(slices.Clone(waiting), survives); len(endangered) > 0 {
		waiting = endangered
	}
	model := newPlacementModel(in)
	s := newScheduler(in, model, model.problem.Replicas)
	roles := fsm.PrimaryCounts(t)
	for _, p := range waiting {
		if s.recentCopies.bySource[p.Primary] >= handoverSendLimit(in.limits, t, p) {
			continue
		}
		from := fsm.HandoverSource(t, p)
		for _, to := range successorsByPreference(t, p, from, roles) {
			if s.recentCopies.byTarget[to.ID] < in.limits.forNode(to) && s.hasRoom(to, p) {
				s.addCopy(p, from.ID, to.ID, topology.ReasonStop)
				roles[to.ID]++
				break
			}
		}
	}
	return s.cmds
}

// handoverSendLimit returns how many copies the primary of p may send at a time.
//
// Suppose that three nodes announce their stops a few milliseconds apart. The first two pass their primary roles to the
// third, which then has to send every partition. It gets the limits of all three, or the handover would take three
// times as long.
func handoverSendLimit(limits copyLimits, t *topology.Topology, p *topology.Partition) int {
	return limits.forNode(t.Node(p.Primary)) * t.Config.ReplicationFactor
}

// isReachingSuccessor reports whether a node that can take over from the stopping one is already catching up on p.
func isReachingSuccessor(t *topology.Topology, p *topology.Partition, stopping *topology.Node) bool {
	return slices.ContainsFunc(p.Replicas, func(r topology.Replica) bool {
		return r.IsExpectedBack() && fsm.CanTakeOverFrom(t.Node(r.Node), stopping)
	})
}

// successorsByPreference returns the nodes that lack p and can take over from the stopping one, best first.
func successorsByPreference(
	t *topology.Topology, p *topology.Partition, stopping *topology.Node, roles map[string]int,
) []*topology.Node {
	var nodes []*topology.Node
	for _, n := range t.Nodes {
		if p.Replica(n.ID) == nil && fsm.CanTakeOverFrom(n, stopping) {
			nodes = append(nodes, n)
		}
	}
	slices.SortStableFunc(nodes, func(a, b *topology.Node) int {
		switch {
		case fsm.IsBetterPrimary(t, p, roles, a, b):
			return -1
		case fsm.IsBetterPrimary(t, p, roles, b, a):
			return 1
		}
		return 0
	})
	return nodes
}

// byFewestStayingReplicas returns the diffs in the order in which a drain copies them. Partitions with the fewest
// in-sync replicas outside the draining nodes come first. If three nodes leave together, every partition therefore has
// one copy elsewhere before any has two, and a drain that is cut short loses as little as possible.
func byFewestStayingReplicas(t *topology.Topology, diffs []replicaDiff) []replicaDiff {
	return slices.SortedStableFunc(slices.Values(diffs), func(a, b replicaDiff) int {
		return stayingReplicas(t, a.Partition) - stayingReplicas(t, b.Partition)
	})
}

// stayingReplicas counts the in-sync replicas of p on nodes that neither drain nor stop, and whose stores work.
func stayingReplicas(t *topology.Topology, p *topology.Partition) int {
	return topology.CountFunc(p.Replicas, func(r topology.Replica) bool {
		return r.State == topology.ReplicaInSync && !isGoingAway(t, r) && !failsWrites(t, p, r) &&
			!t.Node(r.Node).Draining()
	})
}
