package topology

import (
	"cmp"
	"errors"
	"fmt"
	"time"
)

// MaxPartitions is the upper limit of Config.PartitionCount. It is the largest count for which the planner and the
// encodings are benchmarked.
const MaxPartitions = 65536

// MaxReplicationFactor is the upper limit of Config.ReplicationFactor.
const MaxReplicationFactor = 16

// Config is the configuration with which a cluster was bootstrapped. An operator can later change ReplicationFactor,
// and a split doubles PartitionCount. The other fields never change.
type Config struct {
	// ClusterName is the human-readable name of the cluster. The cluster rejects a node that is configured with
	// another name. The default is "clusterkit-cluster".
	ClusterName string
	// PartitionCount is the number of partitions, from 1 to 65,536. The default is 16.
	PartitionCount int
	// ReplicationFactor is the desired number of replicas of each partition, from 1 to 16. The default is 3: a primary
	// and two followers. A cluster with fewer active nodes keeps working and reports itself as degraded.
	ReplicationFactor int
	// Buckets is the number of groups in which tables store their keys. It is PartitionCount times a power of two, and
	// at most 65,536. See clusterkit.Config.Buckets for the default.
	Buckets int `json:",omitempty"`
}

// Settings control healing, copying, balancing, Raft voters and the replication factor. They are stored in the
// topology, so they do not depend on which node is the leader. Changing a node's Config later therefore has no effect
// on them. In a request to change them, a zero field keeps its value.
type Settings struct {
	// HealAfter is how long a node or its store can be down, or its copies can fail, before its replicas are
	// reassigned to other nodes. The default is 60 s. A negative value disables healing.
	//
	// While it is unset, healing starts 2 s after an unannounced failure of a node whose data is volatile, or whose
	// only store is OnPartitionChange. Any explicit value turns that off, even 60 s. The setting cannot be unset
	// again, because zero keeps the current value: to undo a negative value, set a positive one.
	HealAfter time.Duration `json:",omitempty"`
	// CopyTimeout is how long the copy of one partition can take before the planner aborts it and picks another node.
	// The default is 2 h, and the minimum is 1 s.
	CopyTimeout time.Duration `json:",omitempty"`
	// NodeCopies limits the concurrent copies that a node receives, and separately those that it sends. The default
	// is 2. The planner raises the default while the node's copies take less than a second each, because small
	// partitions are cheap to copy. A copy that writes are waiting for does not wait for those of a rebalance, and
	// multiplies the default of its sender by the replication factor.
	NodeCopies int `json:",omitempty"`
	// ClusterCopies is the percentage of all partitions that can be copied concurrently. At least one copy is always
	// allowed. The default is 100, because NodeCopies already protects each node. Lower it if many nodes share a thin
	// link, such as one between zones.
	ClusterCopies int `json:",omitempty"`
	// MaxVoters is the maximum number of Raft voters. It must be odd and at most 9. The default is 5.
	MaxVoters int `json:",omitempty"`
	// ReplicationFactor sets Config.ReplicationFactor. The planner then adds or removes replicas with ordinary moves.
	ReplicationFactor int `json:",omitempty"`
	// MinInSyncReplicas is the number of in-sync replicas, including the primary, that a partition needs to accept
	// writes, to tables and to the program's own store. It is at most 16, and is capped at the replication factor. By
	// default a partition needs 1 until it first has three in-sync replicas, and 2 from then on. With three or more
	// replicas and initial members, it needs 2 from the start. [ResetToDefault] restores the default.
	MinInSyncReplicas int `json:",omitempty"`
	// BalanceBy is what the planner evens out when it moves primary roles. The default is BalanceByLoad.
	BalanceBy BalanceBy `json:",omitempty"`
}

// BalanceBy is a value of Settings.BalanceBy.
type BalanceBy string

const (
	// BalanceByLoad moves primary roles away from a node that keeps getting more than its share of the requests.
	// As long as no node does, and in an idle cluster, it has the same effect as BalanceByCount.
	BalanceByLoad BalanceBy = "load"
	// BalanceByCount gives each node its share of the primary roles, however busy they are. The nodes still measure
	// their load, so that operators can see it.
	BalanceByCount BalanceBy = "count"
)

// ResetToDefault is the value of Settings.MinInSyncReplicas that removes the setting, so that the default applies.
const ResetToDefault = -1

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
		BalanceBy:         cmp.Or(s.BalanceBy, other.BalanceBy),
	}
}

// WithDefaults returns s with each unset field, except ReplicationFactor and MinInSyncReplicas, set to its default.
func (s Settings) WithDefaults() Settings {
	return s.Or(Settings{
		HealAfter: time.Minute, CopyTimeout: 2 * time.Hour, NodeCopies: 2, ClusterCopies: 100, MaxVoters: 5,
		BalanceBy: BalanceByLoad,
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
	if s.BalanceBy != "" && s.BalanceBy != BalanceByLoad && s.BalanceBy != BalanceByCount {
		errs = append(errs, fmt.Errorf("BalanceBy %.40q: use %q or %q", s.BalanceBy, BalanceByLoad, BalanceByCount))
	}
	return errors.Join(errs...)
}

// maxVotersLimit is the upper limit of Settings.MaxVoters.
const maxVotersLimit = 9
