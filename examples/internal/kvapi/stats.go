package kvapi

import "github.com/skshohagmiah/clusterkit"

// Stats describes the replicas on one node. It is the response to GET /kv/stats.
type Stats struct {
	Node          string           `json:"node"`
	Keys          int              `json:"keys"`
	KeysAsPrimary int              `json:"keys_as_primary"`
	DiskBytes     int64            `json:"disk_bytes"`
	Partitions    []PartitionStats `json:"partitions"`
}

// PartitionStats describes the local replica of one partition.
type PartitionStats struct {
	Partition string `json:"partition"`
	Role      string `json:"role"` // primary, in_sync, learner or leaving
	Epoch     uint64 `json:"epoch"`
	Keys      int    `json:"keys"`
	// Digest is equal on replicas with the same records. A table has none.
	Digest string `json:"digest,omitempty"`
	// Followers has the other replicas by node ID. Only the primary of a table sets it.
	Followers map[string]Follower `json:"followers,omitempty"`
}

// Follower is the primary's view of another replica.
type Follower struct {
	InSync     bool   `json:"in_sync"`
	LagEntries uint64 `json:"lag_entries"`
}

// Add completes what the store reports about p from the topology, and lists it if the node has a replica.
func (s *Stats) Add(p *clusterkit.Partition, local PartitionStats) {
	own := p.Replica(s.Node)
	if own == nil {
		return
	}
	local.Partition, local.Role, local.Epoch = p.ID, own.State.String(), p.Epoch
	if p.Primary == s.Node {
		local.Role = "primary"
		s.KeysAsPrimary += local.Keys
	}
	s.Keys += local.Keys
	s.Partitions = append(s.Partitions, local)
}
