package topology

import (
	"cmp"
	"errors"
	"fmt"
	"time"
)

// maxVotersLimit is the upper limit of Settings.MaxVoters.
const maxVotersLimit = 9

// ResetToDefault is the value of Settings.MinInSyncReplicas that removes the setting, so that the default applies.
const ResetToDefault = -1

// Settings control healing, copying, Raft voters and the replication factor. They are stored in the topology, so they
// do not depend on which node is the leader. A zero field is unset; see [Settings.WithDefaults].
type Settings struct {
	// HealAfter is how long a node can be down before its replicas are reassigned to other nodes. The default is 60 s.
	// A negative value disables healing.
	HealAfter time.Duration `json:",omitempty"`
	// CopyTimeout is how long the copy of one partition can take before the planner aborts it and picks another node.
	// The default is 2 h, and the minimum is 1 s.
	CopyTimeout time.Duration `json:",omitempty"`
	// NodeCopies limits the concurrent copies that a node receives, and separately those that it sends. The default
	// is 2. The planner raises the default while the node's copies take less than a second each, because small
	// partitions are cheap to copy.
	NodeCopies int `json:",omitempty"`
	// ClusterCopies is the percentage of all partitions that can be copied concurrently. At least one copy is always
	// allowed. The default is 10, and the planner raises it in the same way as for NodeCopies.
	ClusterCopies int `json:",omitempty"`
	// MaxVoters is the maximum number of Raft voters. It must be odd and at most 9. The default is 5.
	MaxVoters int `json:",omitempty"`
	// ReplicationFactor sets Config.ReplicationFactor. The planner then adds or removes replicas with ordinary moves.
	// This field is always 0 in Topology.Settings, because the value is stored in Config.
	ReplicationFactor int `json:",omitempty"`
	// MinInSyncReplicas is the number of in-sync replicas, including the primary, that a partition needs to accept
	// writes to tables. It is at most 16. [ResetToDefault] removes the setting. See [Topology.MinInSyncReplicas] for
	// the default.
	MinInSyncReplicas int `json:",omitempty"`
}

// Or returns s with each unset field taken from other.
func (s Settings) Or(other Settings) Settings {
	return Settings{
		HealAfter:         cmp.Or(s.HealAfter, other.HealAfter),
		CopyTimeout:       cmp.Or(s.CopyTimeout, other.CopyTimeout),
		NodeCopies:        cmp.Or(s.NodeCopies, other.NodeCopies),
		ClusterCopies:     cmp.Or(s.ClusterCopies, other.ClusterCopies),
		MaxVoters:         cmp.Or(s.MaxVoters, other.MaxVoters),
		ReplicationFactor: cmp.Or(s.ReplicationFactor, other.ReplicationFactor),
		MinInSyncReplicas: cmp.Or(s.MinInSyncReplicas, other.MinInSyncReplicas),
	}
}

// WithDefaults returns s with each unset field, except ReplicationFactor and MinInSyncReplicas, set to its default.
func (s Settings) WithDefaults() Settings {
	return s.Or(Settings{
		HealAfter: time.Minute, CopyTimeout: 2 * time.Hour, NodeCopies: 2, ClusterCopies: 10, MaxVoters: 5,
	})
}

// Validate checks the fields that are set. The error names each invalid field and its allowed range.
func (s Settings) Validate() error {
	var errs []error
	if s.CopyTimeout < 0 || (s.CopyTimeout > 0 && s.CopyTimeout < time.Second) {
		errs = append(errs, fmt.Errorf("CopyTimeout %v: use a second or more", s.CopyTimeout))
	}
	if s.NodeCopies < 0 {
		errs = append(errs, fmt.Errorf("NodeCopies %d: use 1 or more", s.NodeCopies))
	}
	if s.ClusterCopies < 0 || s.ClusterCopies > 100 {
		errs = append(errs, fmt.Errorf("ClusterCopies %d: use a percentage from 1 to 100", s.ClusterCopies))
	}
	if s.MaxVoters < 0 || s.MaxVoters > maxVotersLimit || (s.MaxVoters > 0 && s.MaxVoters%2 == 0) {
		errs = append(errs, fmt.Errorf("MaxVoters %d: use an odd number, at most 9", s.MaxVoters))
	}
	if s.ReplicationFactor < 0 || s.ReplicationFactor > MaxReplicationFactor {
		errs = append(errs, fmt.Errorf("ReplicationFactor %d: use 1 to %d", s.ReplicationFactor, MaxReplicationFactor))
	}
	if s.MinInSyncReplicas < ResetToDefault || s.MinInSyncReplicas > MaxReplicationFactor {
		errs = append(errs, fmt.Errorf("MinInSyncReplicas %d: use 1 to %d, or %d for the default",
			s.MinInSyncReplicas, MaxReplicationFactor, ResetToDefault))
	}
	return errors.Join(errs...)
}

// MinInSyncReplicas returns the number of in-sync replicas, including the primary, that a partition needs to accept
// writes to tables. It is Settings.MinInSyncReplicas, capped at the replication factor. The default is 2 if the
// replication factor and the number of members are both at least 3, and otherwise 1. An [Election] waits for the same
// number of replicas.
//
// Only an operator lowers the minimum: with a setting, by removing a node, or by asking one to leave. Members that are
// down therefore count, and the cluster keeps their records for as long as the minimum depends on them.
func (t *Topology) MinInSyncReplicas() int {
	if t.Settings.MinInSyncReplicas > 0 {
		return min(t.Settings.MinInSyncReplicas, t.Config.ReplicationFactor)
	}
	if t.Config.ReplicationFactor < minResilientNodes {
		return 1
	}
	members := 0
	for _, n := range t.Nodes {
		if n.Intent != IntentLeave {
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
