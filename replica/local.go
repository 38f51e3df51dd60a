package replica

import (
	"context"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/service"
)

var errNoLocalTables = fmt.Errorf("%w: there are no local tables: use a node that declares a table with New",
	ErrInvalid)

// LocalStats describes the storage and the replication of all tables on one node.
type LocalStats struct {
	// DiskBytes is the size of the data on disk, without the log and the reserve.
	DiskBytes int64
	// Followers has the other replicas of each partition that the node is the primary of, by partition index.
	Followers map[int][]FollowerStats
}

// FollowerStats is a primary's view of another replica.
type FollowerStats struct {
	Node   string
	InSync bool
	// LagEntries is the number of log entries that the replica has not acknowledged to this primary. After
	// a restart of the replica or a change of the primary, that is the whole log until the replica responds.
	// An entry holds one write, or one partition's share of a SetMany.
	LagEntries uint64
	// Lag is how long the primary has been waiting for a sampled entry, or 0.
	Lag time.Duration
}

// Stats returns the current statistics of a node. It reads no keys, and the caller owns the result.
// The error is clusterkit.ErrNotReady before Start, and ErrInvalid if the node declares no table.
func Stats(node *clusterkit.ClusterKit) (LocalStats, error) {
	s := service.Of(attach.Of(node))
	if s == nil {
		return LocalStats{}, errNoLocalTables
	}
	server := s.Server()
	if server == nil {
		return LocalStats{}, clusterkit.ErrNotReady
	}
	var status engine.Status
	server.Inspect(func(e *engine.Engine) { status = e.Status() })
	stats := LocalStats{DiskBytes: server.Storage().Stats().DiskBytes, Followers: make(map[int][]FollowerStats)}
	for _, partition := range status.Partitions {
		for _, follower := range partition.Followers {
			stats.Followers[partition.Index] = append(stats.Followers[partition.Index], FollowerStats{
				Node: follower.Node, InSync: follower.InSync, LagEntries: follower.LagEntries, Lag: follower.Lag,
			})
		}
	}
	return stats, nil
}

// CountLocal returns the number of keys in each of this node's replicas, by partition index. It is meant for
// diagnostics: it reads all local keys of the table. A replica may lag behind its primary, and a write to
// a PrimaryOnly table counts only after its commit.
// The error is clusterkit.ErrNotReady before Start, and ErrInvalid for a table of Dial.
func (t *Table[V]) CountLocal(ctx context.Context) (map[int]int, error) {
	if err := t.raw.Err(); err != nil {
		return nil, err
	}
	if t.service == nil {
		return nil, errNoLocalTables
	}
	return t.service.CountKeys(ctx, t.Name())
}
