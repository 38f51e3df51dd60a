package rebalance

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// outages recognizes the partitions that have a primary, but too few in-sync replicas to accept writes to tables.
//
// Healing usually waits, because a node that returns is cheaper than a copy. For these partitions every second of
// waiting is a second without writes. They wait neither for HealAfter, nor for more nodes to join, nor for the pause
// after a mass failure. Only an operator can stop their healing, with a pause or a negative HealAfter.
//
// The zero value recognizes no partition.
type outages struct {
	topo    *topology.Topology
	minimum int  // the in-sync replicas that a write needs
	forming bool // the result of isForming
}

func findOutages(in *Input) outages {
	t := in.Topology
	if in.Settings.HealAfter < 0 || t.BelowMinInSync() == 0 {
		return outages{}
	}
	return outages{topo: t, minimum: t.MinInSyncReplicas(), forming: isForming(in)}
}

// has reports whether p has an outage. The partitions of a forming cluster have yet to get their replicas, which is
// no outage, so such a cluster still batches its joins.
func (o outages) has(p *topology.Partition) bool {
	return p.Primary != "" && p.InSync() < o.minimum && (!o.forming || hasStalledReplica(o.topo, p))
}

// isStalled reports whether r cannot catch up now, because its node is down or its disk is full.
func isStalled(t *topology.Topology, r topology.Replica) bool {
	n := t.Node(r.Node)
	return n.State != topology.NodeActive ||
		(r.State != topology.ReplicaInSync && n.Impairment == topology.ImpairmentDiskFull)
}

func hasStalledReplica(t *topology.Topology, p *topology.Partition) bool {
	return slices.ContainsFunc(p.Replicas, func(r topology.Replica) bool { return isStalled(t, r) })
}

// endOutages starts a copy for each partition that has an outage and lacks a replica. The copy limits apply, but only
// these copies count against them, so that an outage never waits for a rebalance.
func (s *scheduler) endOutages() {
	copies := newCopyCounts()
	for f, node := range replicasWithFact(s.topo, factCopy) {
		p := s.topo.Partitions[f.Partition]
		if s.in.outages.has(p) && !p.Replica(node).CopyFailed() && s.in.age(f) < slowCopyThreshold {
			copies.add(p, node)
		}
	}
	for _, d := range s.diffs {
		if !s.in.outages.has(d.Partition) {
			continue
		}
		if lacksReplica := len(d.add) > len(d.drop) || hasStalledReplica(s.topo, d.Partition); !lacksReplica {
			continue // Its learners will end the outage.
		}
		if to := s.startCopy(copies, d, s.firstDown(d.drop), topology.ReasonHeal); to != "" {
			copies.add(d.Partition, to)
		}
	}
}
