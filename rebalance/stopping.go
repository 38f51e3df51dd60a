package rebalance

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// planHandoverCopies moves one replica of each partition that would otherwise stop together with its nodes. See
// fsm.MustCopyBeforeStop. The move starts at the primary, so the target also gets the role. Healing restores the other
// replicas later.
//
// The nodes will exit at a deadline that the cluster cannot extend. These copies therefore precede all others, and
// wait neither for more nodes to join nor for the end of a pause. Only the limits of the nodes apply to them.
func planHandoverCopies(in *Input) []fsm.Command {
	t := in.Topology
	var waiting []*topology.Partition
	for _, p := range t.Partitions {
		if p.Move == nil && fsm.AwaitsHandoverCopy(t, p) && !isReachingSuccessor(t, p) {
			waiting = append(waiting, p)
		}
	}
	if len(waiting) == 0 {
		return nil
	}
	model := newPlacementModel(in)
	s := newScheduler(in, model, model.problem.Replicas)
	ranking := fsm.NewRanking(t)
	for _, p := range waiting {
		if s.recentCopies.bySource[p.Primary] >= handoverSendLimit(in.limits, t, p) {
			continue
		}
		for _, to := range successorsByPreference(t, p, ranking) {
			if s.recentCopies.byTarget[to.ID] < in.limits.forNode(to) && s.hasRoom(to, p) {
				s.addCopy(p, p.Primary, to.ID, topology.ReasonStop)
				ranking.Primaries[to.ID]++
				break
			}
		}
	}
	return s.cmds
}

// handoverSendLimit returns how many copies the stopping primary of p may send at a time.
//
// Suppose that three nodes announce their stops a few milliseconds apart. The first two pass their primary roles to the
// third, which then has to send every partition. It gets the limits of all three, or the handover would take three
// times as long.
func handoverSendLimit(limits copyLimits, t *topology.Topology, p *topology.Partition) int {
	return limits.forNode(t.Node(p.Primary)) * t.Config.ReplicationFactor
}

// isReachingSuccessor reports whether a node that can take over from the primary of p is already copying p.
func isReachingSuccessor(t *topology.Topology, p *topology.Partition) bool {
	return slices.ContainsFunc(p.Replicas, func(r topology.Replica) bool {
		return r.State == topology.ReplicaLearner && !r.CopyFailed() &&
			fsm.CanTakeOverFrom(t.Node(r.Node), t.Node(p.Primary))
	})
}

// successorsByPreference returns the nodes that lack p and can take over from its primary, best first.
func successorsByPreference(t *topology.Topology, p *topology.Partition, ranking fsm.Ranking) []*topology.Node {
	var nodes []*topology.Node
	for _, n := range t.Nodes {
		if p.Replica(n.ID) == nil && fsm.CanTakeOverFrom(n, t.Node(p.Primary)) {
			nodes = append(nodes, n)
		}
	}
	slices.SortStableFunc(nodes, func(a, b *topology.Node) int {
		switch {
		case ranking.IsBetterPrimary(p, a, b):
			return -1
		case ranking.IsBetterPrimary(p, b, a):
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
	staying := func(d replicaDiff) (count int) {
		for _, r := range d.Replicas {
			if r.State == topology.ReplicaInSync && t.Node(r.Node).InService() {
				count++
			}
		}
		return count
	}
	return slices.SortedStableFunc(slices.Values(diffs), func(a, b replicaDiff) int { return staying(a) - staying(b) })
}
