package rebalance

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/topology"
)

// planHandoverCopies moves one replica of each partition that would otherwise stop together with its nodes. See
// fsm.MustCopyBeforeStop. The move starts at the primary, so the target also gets the role. Healing restores the other
// replicas later.
//
// The nodes will exit at a deadline that the cluster cannot extend. These copies therefore precede all others, and
// wait neither for more nodes to join nor for the end of a pause. Only the limit of each node applies to them.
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
	unlimited := *in
	unlimited.limits.cluster = len(t.Partitions) * topology.MaxReplicationFactor
	model := newPlacementModel(&unlimited)
	s := newScheduler(&unlimited, model, model.problem.Replicas)
	primaries := fsm.PrimaryCounts(t)
	for _, p := range waiting {
		diff := replicaDiff{Partition: p, add: successorsByPreference(t, p, primaries)}
		started := len(s.cmds)
		s.startCopy(s.recentCopies, diff, p.Primary, topology.ReasonStop)
		if len(s.cmds) > started {
			primaries[s.cmds[started].(fsm.MoveStart).To]++
		}
	}
	return s.cmds
}

// isReachingSuccessor reports whether a node that can take over from the primary of p is already copying p.
func isReachingSuccessor(t *topology.Topology, p *topology.Partition) bool {
	return slices.ContainsFunc(p.Replicas, func(r topology.Replica) bool {
		return r.State == topology.ReplicaLearner && !r.CopyFailed() &&
			fsm.CanTakeOverFrom(t.Node(r.Node), t.Node(p.Primary))
	})
}

// successorsByPreference returns the IDs of the nodes that lack p and can take over from its primary, best first.
func successorsByPreference(t *topology.Topology, p *topology.Partition, primaries map[string]int) []string {
	var ids []string
	for _, n := range t.Nodes {
		if p.Replica(n.ID) == nil && fsm.CanTakeOverFrom(n, t.Node(p.Primary)) {
			ids = append(ids, n.ID)
		}
	}
	slices.SortStableFunc(ids, func(a, b string) int {
		switch {
		case fsm.IsBetterPrimary(t.Node(a), t.Node(b), primaries):
			return -1
		case fsm.IsBetterPrimary(t.Node(b), t.Node(a), primaries):
			return 1
		}
		return 0
	})
	return ids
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
