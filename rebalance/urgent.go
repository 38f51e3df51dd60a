package rebalance

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// urgency is the reason why a partition heals immediately.
//
// Healing usually waits for HealAfter, because a node that returns is cheaper than a copy.
// That is the wrong choice if writes or a rollout are waiting for the copy.
type urgency uint8

const (
	notUrgent urgency = iota
	// urgentForNewcomer means that a new node is not ready without the copy. See topology.Topology.LacksRedundancy.
	urgentForNewcomer
	// urgentForWrites means an outage: the partition has a primary, but too few in-sync replicas to accept writes.
	// It heals even in the pause after a mass failure.
	// Only an operator's pause or a negative HealAfter stops that.
	urgentForWrites
)

// findUrgent returns the urgent partitions by index.
func findUrgent(in *Input) map[int]urgency {
	t := in.Topology
	hasNewcomer, hasStores := slices.ContainsFunc(t.Nodes, isNewcomer), t.HasStores()
	if in.Settings.HealAfter < 0 || (!hasNewcomer && !hasStores) {
		return nil
	}
	urgent := make(map[int]urgency)
	for _, p := range t.Partitions {
		switch {
		case p.Primary == "":
		case hasStores && refusesWrites(t, p):
			urgent[p.Index] = urgentForWrites
		case hasNewcomer && t.LacksRedundancy(p):
			urgent[p.Index] = urgentForNewcomer
		}
	}
	return urgent
}

func isNewcomer(n *topology.Node) bool { return n.Newcomer && n.Stays() }

// isGoingAway reports whether an urgent partition cannot count on r, because its node is down or stopping, its store is
// down, or a full disk keeps it from catching up.
func isGoingAway(t *topology.Topology, r topology.Replica) bool {
	n := t.Node(r.Node)
	cannotCatchUp := r.State != topology.ReplicaInSync && n.Impairment == topology.ImpairmentDiskFull
	return !n.Stays() || !n.CanServe() || cannotCatchUp
}

// refusesWrites reports whether the writes of p need another in-sync replica.
func refusesWrites(t *topology.Topology, p *topology.Partition) bool {
	isFailing := func(r topology.Replica) bool { return failsWrites(t, p, r) }
	return t.LacksMinimum(p) || slices.ContainsFunc(p.Replicas, isFailing)
}

// failsWrites reports whether the writes of p fail because of r, which the minimum keeps in-sync. The word of the
// primary is not enough for that, so the node must also be suspended.
func failsWrites(t *topology.Topology, p *topology.Partition, r topology.Replica) bool {
	return p.Primary != "" && t.Node(p.Primary).FailsToReplicateTo(r.Node) &&
		t.Node(r.Node).Suspension.IsUnfit() && t.MustStayInSync(p, &r)
}

func isLosingReplica(t *topology.Topology, p *topology.Partition) bool {
	return slices.ContainsFunc(p.Replicas, func(r topology.Replica) bool { return isGoingAway(t, r) })
}

// healUrgent starts a copy for each partition that has the given urgency and lacks a replica. The copy limits apply,
// but only copies that are at least as urgent count against them, so that none of these waits for a rebalance.
func (s *scheduler) healUrgent(level urgency) {
	copies := newCopyCounts()
	for f, node := range replicasWithFact(s.topo, factCopy) {
		p := s.topo.Partitions[f.Partition]
		if s.in.urgent[p.Index] >= level && !p.Replica(node).CopyFailed() && s.in.age(f) < slowCopyThreshold {
			copies.add(p, node)
		}
	}
	diffs := slices.DeleteFunc(slices.Clone(s.diffs), func(d replicaDiff) bool { return s.in.urgent[d.Index] != level })
	for _, d := range byFewestStayingReplicas(s.topo, diffs) {
		if lacksReplica := len(d.add) > len(d.drop) || isLosingReplica(s.topo, d.Partition); !lacksReplica {
			continue // Its learners will be enough.
		}
		if to := s.startHealing(copies, d); to != "" {
			copies.add(d.Partition, to)
		}
	}
}
