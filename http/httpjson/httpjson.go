// Package httpjson defines the responses and events that package http encodes and the clusterkit command decodes. The
// documents that applications decode are in package http/api. The package is not public API.
package httpjson

import (
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// TopologyEvent is the payload of a "topology" event. It is either a full snapshot or a delta against
// the previous event on the same stream.
type TopologyEvent struct {
	Version uint64 `json:"version"`
	// Snapshot is true if the event replaces all of the client's state.
	Snapshot bool         `json:"snapshot"`
	Cluster  EventCluster `json:"cluster"`
	// Since is the version that a delta applies to. It is absent in a snapshot.
	Since        uint64       `json:"since,omitempty"`
	Nodes        []NodeRecord `json:"nodes"`
	RemovedNodes []string     `json:"removed_nodes,omitempty"`
	Partitions   []Partition  `json:"partitions"`
	// Changes describes a delta to an operator, with one line for each event.
	Changes []string `json:"changes,omitempty"`
	// RefusingWrites describes the whole cluster, also in a delta. It is absent if every partition accepts writes.
	RefusingWrites topology.WriteRefusal `json:"refusing_writes,omitzero"`
}

// EventCluster identifies the cluster in a TopologyEvent.
type EventCluster struct {
	ID                string `json:"id"`
	Name              string `json:"name"`
	PartitionCount    int    `json:"partition_count"`
	ReplicationFactor int    `json:"replication_factor"`
}

// LeaderEvent is the payload of a "leader" event.
type LeaderEvent struct {
	LeaderID string `json:"leader_id"` // "" while the leader is unknown
	Term     uint64 `json:"term"`
}

// CompactedEvent is the payload of a "compacted" event, which reports that a stream cannot resume.
type CompactedEvent struct {
	From    uint64 `json:"from"`    // the version that the client requested
	Version uint64 `json:"version"` // the version of the snapshot that follows
}

// FailoverList is the response of GET /failovers.
type FailoverList struct {
	Node string `json:"node"`
	// Since is the time before which the node knows no failover.
	Since     time.Time  `json:"since"`
	Failovers []Failover `json:"failovers"`
}

// Failover is an element of GET /failovers, and the payload of a "failover" event. http/openapi.yaml describes the
// fields. A duration is null until its stage has ended.
type Failover struct {
	Text     string    `json:"text"`
	Node     string    `json:"node"`
	Version  uint64    `json:"version"`
	At       time.Time `json:"at"`
	Cause    string    `json:"cause"`
	Evidence string    `json:"evidence"`

	MeasuredBy        string   `json:"measured_by,omitempty"`
	Origin            string   `json:"origin,omitempty"`
	Bound             string   `json:"bound,omitempty"`
	DetectedSeconds   *float64 `json:"detected_seconds"`
	CommittedSeconds  *float64 `json:"committed_seconds"`
	ServedSeconds     *float64 `json:"served_seconds"`
	ReplicatedSeconds *float64 `json:"replicated_seconds"`
	OngoingSeconds    *float64 `json:"ongoing_seconds"` // null once the partitions are served

	PartitionCount int                 `json:"partition_count"`
	RefusingCount  int                 `json:"refusing_count"`
	OfflineCount   int                 `json:"offline_count"`
	Partitions     []FailoverPartition `json:"partitions,omitempty"`
}

// FailoverPartition is a partition that a failed node has interrupted.
type FailoverPartition struct {
	ID         string `json:"id"`
	OldPrimary string `json:"old_primary"`
	NewPrimary string `json:"new_primary"` // "" while the partition is offline
}

// NodeRecord is the committed record of a node, including the details that only operators need.
type NodeRecord struct {
	api.NodeDocument
	UUID       string `json:"uuid"`
	RaftAddr   string `json:"raft_addr"`
	GossipAddr string `json:"gossip_addr"`
	DownReason string `json:"down_reason,omitempty"`
	// ForwardOnly and NonVoter are the node's options of the same names.
	ForwardOnly bool `json:"forward_only,omitempty"`
	NonVoter    bool `json:"non_voter,omitempty"`

	Release           string `json:"release"`
	MinClusterVersion int    `json:"min_cluster_version"`
	MaxClusterVersion int    `json:"max_cluster_version"`
}

// Partition is a partition with all its replicas.
type Partition struct {
	api.PartitionDocument
	Replicas []Replica `json:"replicas"`
	Move     *Move     `json:"move,omitempty"`
	// Version is the topology version of the partition's last change.
	Version uint64 `json:"version"`
}

// Replica is one replica of a Partition.
type Replica struct {
	Node           string `json:"node"`
	State          string `json:"state"`
	Damaged        bool   `json:"damaged,omitempty"`
	MachineStopped bool   `json:"machine_stopped,omitempty"`
	FallingBehind  bool   `json:"falling_behind,omitempty"`
	// Pin is "replica" or "primary" if a manual move has pinned the replica, and otherwise empty.
	Pin string `json:"pin,omitempty"`
	// Position and Incomplete are set only while the partition is offline, once the replica has reported.
	Position   *Position `json:"position,omitempty"`
	Incomplete bool      `json:"incomplete,omitempty"`
}

// Pin is one pinned replica in GET /rebalance.
type Pin struct {
	Partition string `json:"partition"`
	Node      string `json:"node"`
	Pin       string `json:"pin"` // as in Replica
}

// Position is the last write of a Replica.
type Position struct {
	Epoch    uint64 `json:"epoch"`
	Sequence uint64 `json:"sequence"`
}

// Move is the move in flight of a Partition.
type Move struct {
	From   string `json:"from,omitempty"`
	To     string `json:"to,omitempty"`
	Role   bool   `json:"role,omitempty"` // only the primary role moves; no data is copied
	Stage  string `json:"stage"`
	Reason string `json:"reason"`
}

// Spread summarizes how evenly primaries or replicas are distributed over the eligible nodes.
type Spread struct {
	Min int     `json:"min"`
	Max int     `json:"max"`
	Avg float64 `json:"avg"`
	// Imbalance is the highest ratio of a node's load to its weighted fair share. 1 is perfectly balanced,
	// and 2 means that one node has twice its share. It is 0 if there is no load.
	Imbalance float64 `json:"imbalance"`
}

// PlannedMove is a partition move that is planned or in flight.
type PlannedMove struct {
	Partition string `json:"partition"`
	From      string `json:"from"`
	To        string `json:"to"`
	Role      bool   `json:"role"` // only the primary role moves; no data is copied
	Stage     string `json:"stage"`
	Reason    string `json:"reason"`
}
