package topology

// MinInSyncReplicas returns the number of in-sync replicas, including the primary, that a partition needs to accept
// writes to tables. It is Settings.MinInSyncReplicas, capped at the replication factor. The default is 2 if the
// replication factor and the number of members are both at least 3, and otherwise 1. An [Election] waits for the same
// number of replicas.
//
// Only an operator lowers the minimum: with a setting, by removing a node, by asking one to leave, or by making one
// ForwardOnly. Members that are down therefore count, and the cluster keeps their records for as long as the minimum
// depends on them.
func (t *Topology) MinInSyncReplicas() int {
	if t.Settings.MinInSyncReplicas > 0 {
		return min(t.Settings.MinInSyncReplicas, t.Config.ReplicationFactor)
	}
	if t.Config.ReplicationFactor < minResilientNodes {
		return 1
	}
	members := 0
	for _, n := range t.Nodes {
		if n.Intent != IntentLeave && !n.ForwardOnly {
			members++
		}
		if members == minResilientNodes { // Every write asks for the minimum, so do not visit all nodes.
			return 2
		}
	}
	return 1
}

// BelowMinInSync returns the number of partitions that reject writes to tables, because they have fewer than
// [Topology.MinInSyncReplicas] in-sync replicas on active nodes. It returns 0 for a cluster without tables.
func (t *Topology) BelowMinInSync() int {
	if !t.HasTables() {
		return 0
	}
	minimum := t.MinInSyncReplicas()
	return countFunc(t.Partitions, func(p *Partition) bool { return t.ActiveInSync(p) < minimum })
}

// EffectiveSettings returns the settings that are in effect, including the defaults and the replication factor.
func (t *Topology) EffectiveSettings() Settings {
	s := t.Settings.WithDefaults()
	s.ReplicationFactor = t.Config.ReplicationFactor
	s.MinInSyncReplicas = t.MinInSyncReplicas()
	return s
}
