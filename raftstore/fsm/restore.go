package fsm

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// RestoreSettings returns the command that applies the effective settings of a backup to a cluster. It omits those that
// would make the cluster less durable, and those that would make it refuse writes.
func RestoreSettings(t *topology.Topology, backup topology.Settings) Configure {
	current := t.EffectiveSettings()
	// A value that is in effect stays unset, because the planner adapts some defaults but no explicit setting.
	restored := topology.Settings{
		CopyTimeout:   ifDifferent(backup.CopyTimeout, current.CopyTimeout),
		NodeCopies:    ifDifferent(backup.NodeCopies, current.NodeCopies),
		ClusterCopies: ifDifferent(backup.ClusterCopies, current.ClusterCopies),
		BalanceBy:     ifDifferent(backup.BalanceBy, current.BalanceBy),
	}
	if backup.HealAfter > 0 && (current.HealAfter == 0 || backup.HealAfter < current.HealAfter) {
		restored.HealAfter = backup.HealAfter
	}
	if backup.MaxVoters > current.MaxVoters {
		restored.MaxVoters = backup.MaxVoters
	}
	if t.DataNodeCount() < backup.ReplicationFactor {
		return Configure{Settings: restored}
	}

	// A higher replication factor lifts the cap on an explicit minimum. The default rises by itself.
	candidate := *t
	candidate.Config.ReplicationFactor = backup.ReplicationFactor
	keepsWriting := hasInSync(t, candidate.EffectiveSettings().MinInSyncReplicas)
	current.MinInSyncReplicas = t.EventualMinInSync()
	if backup.ReplicationFactor > current.ReplicationFactor && keepsWriting {
		restored.ReplicationFactor = backup.ReplicationFactor
		current.MinInSyncReplicas = candidate.EventualMinInSync()
	}
	if backup.MinInSyncReplicas > current.MinInSyncReplicas && hasInSync(t, backup.MinInSyncReplicas) {
		restored.MinInSyncReplicas = backup.MinInSyncReplicas
	}
	return Configure{Settings: restored}
}

// hasInSync reports whether every partition has at least count in-sync replicas on active nodes.
func hasInSync(t *topology.Topology, count int) bool {
	return !slices.ContainsFunc(t.Partitions, func(p *topology.Partition) bool { return t.ActiveInSync(p) < count })
}

// ifDifferent returns value, or zero if it equals current.
func ifDifferent[T comparable](value, current T) (result T) {
	if value != current {
		result = value
	}
	return result
}
