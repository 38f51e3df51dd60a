package httpjson

import (
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Status is the response of GET /status, which "clusterkit status" and the dashboard show.
type Status struct {
	topology.Health
	// ProblemLines is Problems for a person: those that say the same about several nodes share one element.
	ProblemLines []topology.Problem `json:"problem_lines"`
	// Redacted means that the problems would tell a client with more rights an application's error or a busy key.
	Redacted bool `json:"redacted,omitempty"`

	ID                string `json:"id"`
	Name              string `json:"name"`
	Version           uint64 `json:"version"`
	Leader            string `json:"leader_id"` // "" while none is known
	PartitionCount    int    `json:"partition_count"`
	ReplicationFactor int    `json:"replication_factor"`
	ClusterVersion    int    `json:"cluster_version"`
	// HighestClusterVersion is the highest version that every node supports.
	HighestClusterVersion int `json:"highest_cluster_version"`

	Nodes      []Node      `json:"nodes"`
	Primaries  Spread      `json:"primaries"`
	Replicas   Spread      `json:"replicas"`
	Moves      int         `json:"moves"`
	Pins       []Pin       `json:"pins,omitempty"`
	Singletons []Singleton `json:"singletons,omitempty"`
	Workloads  []Workload  `json:"workloads,omitempty"`
	// Hooks describes only the node that responds. Problems has the failing and slow hooks of all nodes.
	Hooks fsm.HookStats `json:"hooks"`
	// Load is nil while it is unknown, for example without a quorum. It never names a key.
	Load *load.Summary `json:"load,omitempty"`
	TableStatus
}

// TableStatus is the part of a Status that is about tables. It is empty without a quorum.
type TableStatus struct {
	// Tables is a tableapi.TableReport, or nil if the node has none.
	Tables any `json:"tables,omitempty"`
	// NoTables is set if the cluster has tables, but the node that responds has not. It says which node to ask.
	NoTables string `json:"no_tables,omitempty"`
}

// Node is a node with its replicas and its Raft role, in GET /nodes and GET /status.
type Node struct {
	NodeRecord
	ReplicaCounts
	// Build is the node's Options.Build. It is absent while the node that responds does not know it.
	Build string `json:"build,omitempty"`
	// Suffrage is "voter" or "nonvoter". It is absent if the node is down and no longer expected.
	Suffrage string `json:"suffrage,omitempty"`
	Leader   bool   `json:"leader"`
	// Marks explain why a live node receives no new partitions or no vote, or is losing its partitions.
	Marks []string `json:"marks,omitempty"`
}

// ReplicaCounts counts the partition replicas on one node.
type ReplicaCounts struct {
	Primaries int `json:"primaries"`
	Replicas  int `json:"replicas"` // in-sync replicas, including primaries
	Learners  int `json:"learners"` // replicas that have yet to copy their partition; 0 unless the node is active
	Lagging   int `json:"lagging,omitempty"`
}

// Singleton says where a singleton job runs. If it has no Node, a problem says why.
type Singleton struct {
	Name      string `json:"name"`
	Partition string `json:"partition"`
	Epoch     uint64 `json:"epoch"`
	Node      string `json:"node,omitempty"`
}

// Workload is a route, job or singleton that a member declares.
type Workload struct {
	Kind  string          `json:"kind"`
	Name  string          `json:"name"`
	Nodes int             `json:"nodes,omitempty"` // those that declare it, and are known to be active
	Local *WorkloadCounts `json:"local,omitempty"` // nil if the node that responds does not declare it
}

// WorkloadCounts has the counters of one node since its start. A route has only Requests, by outcome.
type WorkloadCounts struct {
	Requests map[string]uint64 `json:"requests,omitempty"`
	Running  int               `json:"running"`
	Failures uint64            `json:"failures"`
}
