// Package tablestats builds the response to GET /kv/stats for the stores that use a replica.Table.
package tablestats

import (
	"context"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

// Stats describes the replicas on one node.
type Stats struct {
	Node          string      `json:"node"`
	Keys          int         `json:"keys"`
	KeysAsPrimary int         `json:"keys_as_primary"`
	DiskBytes     int64       `json:"disk_bytes"`
	Partitions    []Partition `json:"partitions"`
}

// Partition describes the local replica of one partition.
type Partition struct {
	Partition string `json:"partition"`
	Role      string `json:"role"` // primary, in_sync, learner or leaving
	Epoch     uint64 `json:"epoch"`
	Keys      int    `json:"keys"`
	// Followers has the other replicas by node ID. Only the primary sets it.
	Followers map[string]Follower `json:"followers,omitempty"`
}

// Follower is the primary's view of another replica.
type Follower struct {
	InSync     bool   `json:"in_sync"`
	LagEntries uint64 `json:"lag_entries"`
}

// Collect returns the statistics of a table on a node. It reads all local keys.
func Collect(ctx context.Context, ck *clusterkit.ClusterKit, table *replica.Table[string]) (Stats, error) {
	counts, err := table.CountLocal(ctx)
	if err != nil {
		return Stats{}, err
	}
	local, err := replica.Stats(ck)
	if err != nil {
		return Stats{}, err
	}
	stats := Stats{Node: ck.GetMyNodeID(), DiskBytes: local.DiskBytes, Partitions: []Partition{}}
	for _, p := range ck.Snapshot().Partitions {
		own := p.Replica(stats.Node)
		if own == nil {
			continue
		}
		partition := Partition{Partition: p.ID, Role: own.State.String(), Epoch: p.Epoch, Keys: counts[p.Index]}
		if p.Primary == stats.Node {
			partition.Role = "primary"
			partition.Followers = make(map[string]Follower)
			for _, follower := range local.Followers[p.Index] {
				partition.Followers[follower.Node] = Follower{InSync: follower.InSync, LagEntries: follower.LagEntries}
			}
			stats.KeysAsPrimary += partition.Keys
		}
		stats.Keys += partition.Keys
		stats.Partitions = append(stats.Partitions, partition)
	}
	return stats, nil
}
