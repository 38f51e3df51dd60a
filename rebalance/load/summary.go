package load

import "github.com/skshohagmiah/clusterkit/internal/topology"

// Summary describes the load of the last minute for operators. The leader derives it from its [Estimate], and other
// nodes get it as JSON. It is immutable. All rates are in requests a second.
//
// Only Limit.Key is the application's data. Anyone who may see the topology may see the rest.
type Summary struct {
	// WindowSeconds is the approximate length of the period. It is less than a minute while the leader is new.
	WindowSeconds float64 `json:"window_seconds"`
	// RequestsPerSecond is the load of the whole cluster.
	RequestsPerSecond float64 `json:"requests_per_second"`
	// Imbalance is the highest ShareRatio. With equal weights, it is the load of the busiest node over the mean.
	Imbalance float64 `json:"imbalance"`
	// BalanceBy is the setting. BalancedBy is what the primaries follow now: even with topology.BalanceByLoad, that is
	// their count until a node has too much load.
	BalanceBy  topology.BalanceBy `json:"balance_by"`
	BalancedBy topology.BalanceBy `json:"balanced_by"`
	// Nodes has the nodes that have a share of the load, sorted by ID. Those are the nodes that are a primary, or that
	// balancing could make one.
	Nodes []NodeLoad `json:"nodes"`
	// BusiestPartitions has at most MaxBusiestPartitions that have any load, the busiest first.
	BusiestPartitions []PartitionLoad `json:"busiest_partitions"`
	// PartitionRates has the load of every partition, by index.
	PartitionRates []float64 `json:"partition_rates,omitempty"`
	// Limit is nil if no node is busy, if the load is even, or if the planner can make it so.
	Limit *Limit `json:"limit,omitempty"`
}

// MaxBusiestPartitions limits Summary.BusiestPartitions, and with it the series that a scrape has.
const MaxBusiestPartitions = 10

// NodeLoad is the load of the partitions whose primary a node is now, even if another node has served part of it.
type NodeLoad struct {
	ID                string  `json:"id"`
	RequestsPerSecond float64 `json:"requests_per_second"`
	// ShareRatio is the load divided by the node's share, which is in proportion to its weight. It is 1 for a node that
	// has exactly its share, and 0 in a cluster without any load.
	ShareRatio float64 `json:"share_ratio"`
}

// PartitionLoad is the load of one partition.
type PartitionLoad struct {
	ID string `json:"id"`
	// Primary is "" if the partition is offline.
	Primary           string  `json:"primary"`
	RequestsPerSecond float64 `json:"requests_per_second"`
}

// Limit is the reason why a node will keep more than its share of the load. It is advice, and no problem of health.
type Limit struct {
	Cause Cause `json:"cause"`
	// Node is the ID of the node that has too much load.
	Node string `json:"node"`
	// Partition is the ID of the partition, for CauseKey and CausePartition.
	Partition string `json:"partition,omitempty"`
	// RequestsPerSecond is the load of Partition if that is set, and otherwise of Node. ShareRatio is that load divided
	// by the node's share.
	RequestsPerSecond float64 `json:"requests_per_second"`
	ShareRatio        float64 `json:"share_ratio"`
	// KeyFraction is the part of the partition's load that Key has, for CauseKey. It is above 0.5 and at most 1.
	KeyFraction float64 `json:"key_fraction,omitempty"`
	// Key is as in [Key], for CauseKey. Show it only to a client that may read all data.
	Key []byte `json:"key,omitempty"`
}

// Cause is the kind of a [Limit].
type Cause string

const (
	// CauseKey is CausePartition, where one key has most of the partition's load.
	CauseKey Cause = "key"
	// CausePartition means that one partition has more than the share of any node that could be its primary.
	CausePartition Cause = "partition"
	// CauseOneReplica means that the replication factor is 1, so that no role can move.
	CauseOneReplica Cause = "one_replica"
	// CauseBalanceByCount means that an operator has turned balancing by load off.
	CauseBalanceByCount Cause = "balance_by_count"
	// CausePaused means that moves are paused.
	CausePaused Cause = "paused"
	// CauseFixedRoles means that the roles that no other node may take are enough to overload the node.
	CauseFixedRoles Cause = "fixed_roles"
	// CauseNoBetterMove means that the node's roles can move, but only to nodes that would then be as busy.
	CauseNoBetterMove Cause = "no_better_move"
)
