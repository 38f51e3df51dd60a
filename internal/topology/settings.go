package topology

import "slices"

// MinInSyncReplicas returns the number of in-sync replicas, including the primary, that p needs to accept writes.
// An [Election] waits for the same number.
//
// The default starts at 1, and becomes 2 once p has had three in-sync replicas; see [Topology.HasReachedThreeReplicas].
// A cluster that grows therefore accepts writes while it copies. One that bootstraps from three or more initial members
// starts at 2. Settings.MinInSyncReplicas replaces the default immediately, and is capped at the replication factor.
func (t *Topology) MinInSyncReplicas(p *Partition) int {
	switch {
	case t.Settings.MinInSyncReplicas > 0:
		return min(t.Settings.MinInSyncReplicas, t.Config.ReplicationFactor)
	case p.ReachedThreeReplicas:
		return 2
	}
	return 1
}

// HasReachedThreeReplicas returns the next value of Partition.ReachedThreeReplicas. It becomes true when p has three
// in-sync replicas on nodes that stay. A single pod that is replaced again and again never gets there.
//
// Only an operator makes it false again, by shrinking the cluster below three: with a lower replication factor, by
// removing a node, by asking one to leave, or by making one ForwardOnly.
func (t *Topology) HasReachedThreeReplicas(p *Partition) bool {
	counts := func(r Replica) bool { return r.State == ReplicaInSync && t.Node(r.Node).Stays() }
	return t.isSizedForThreeReplicas() && (p.ReachedThreeReplicas || CountFunc(p.Replicas, counts) >= MinResilientNodes)
}

// EventualMinInSync returns the value of [Topology.MinInSyncReplicas] for a partition that has had all its replicas.
// No partition has a higher one.
func (t *Topology) EventualMinInSync() int {
	return t.MinInSyncReplicas(&Partition{ReachedThreeReplicas: t.isSizedForThreeReplicas()})
}

// isSizedForThreeReplicas reports whether the replication factor and the number of members are both at least 3.
// Members that are down count, and the cluster keeps their records for as long as the result depends on them.
func (t *Topology) isSizedForThreeReplicas() bool {
	return t.isSizedForThreeReplicasWith(len(t.UnseenMembers))
}

// isSizedForThreeReplicasWith assumes the given number of members that have no record.
func (t *Topology) isSizedForThreeReplicasWith(members int) bool {
	for _, n := range t.Nodes {
		if members >= MinResilientNodes { // Every write asks, so do not visit all nodes.
			break
		}
		if n.Intent != IntentLeave && !n.ForwardOnly {
			members++
		}
	}
	return min(members, t.Config.ReplicationFactor) >= MinResilientNodes
}

// StillUnseenMembers returns the next value of Topology.UnseenMembers. A member leaves that list when it registers.
// The whole list ends once it no longer decides whether the cluster is sized for three replicas.
//
// Suppose that node-1 to node-5 are listed, and three of them start. If two of those leave later, the minimum falls
// to 1 as in any other cluster, although node-4 and node-5 have never come.
func (t *Topology) StillUnseenMembers() []string {
	unseen := slices.DeleteFunc(slices.Clone(t.UnseenMembers), func(id string) bool { return t.Node(id) != nil })
	if t.isSizedForThreeReplicasWith(0) || !t.isSizedForThreeReplicasWith(len(unseen)) {
		return nil
	}
	return unseen
}

// LacksMinimum reports whether fewer than [Topology.MinInSyncReplicas] in-sync replicas of p can store a write.
// A follower whose store is down cannot, although it may stay in-sync as the primary's successor.
func (t *Topology) LacksMinimum(p *Partition) bool {
	canStore := func(r Replica) bool {
		return r.State == ReplicaInSync && (r.Node == p.Primary || t.Node(r.Node).CanServe())
	}
	return CountFunc(p.Replicas, canStore) < t.MinInSyncReplicas(p)
}

// MustStayInSync reports whether r is in-sync, and p would have fewer than [Topology.MinInSyncReplicas] such replicas
// with a working store without it. Neither a missed write nor a store that is down then takes r out. The writes fail
// instead, and the primary keeps a successor.
func (t *Topology) MustStayInSync(p *Partition, r *Replica) bool {
	remains := func(other Replica) bool {
		return other.Node != r.Node && other.State == ReplicaInSync && t.Node(other.Node).CanServe()
	}
	return r.State == ReplicaInSync && t.Node(r.Node).DeclaresStore() &&
		CountFunc(p.Replicas, remains) < t.MinInSyncReplicas(p)
}

// BelowMinInSync returns the number of partitions that reject writes because of [Topology.LacksMinimum]. It returns 0
// for a cluster without stores.
func (t *Topology) BelowMinInSync() int {
	if !t.HasStores() {
		return 0
	}
	return CountFunc(t.Partitions, t.LacksMinimum)
}

// EffectiveSettings returns the settings that are in effect, including the defaults and the replication factor.
// MinInSyncReplicas is the highest of any partition. HealAfter stays zero unless it is set, because no single value
// has the effect of its default.
func (t *Topology) EffectiveSettings() Settings {
	s := t.Settings.WithDefaults()
	s.HealAfter, s.ReplicationFactor = t.Settings.HealAfter, t.Config.ReplicationFactor
	anyHasReached := slices.ContainsFunc(t.Partitions, func(p *Partition) bool { return p.ReachedThreeReplicas })
	s.MinInSyncReplicas = t.MinInSyncReplicas(&Partition{ReachedThreeReplicas: anyHasReached})
	return s
}
