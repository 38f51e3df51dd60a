package replica

import (
	"context"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/tablehost"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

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
	// LagEntries is the number of log entries that the replica has not acknowledged.
	// An entry holds one write, or one partition's share of a SetMany.
	LagEntries uint64
	// Lag is how long the primary has been waiting for a sampled entry, or 0.
	Lag time.Duration
}

// Stats returns the current statistics of a node. It reads no keys, and the caller owns the result.
// The error is clusterkit.ErrNotReady before Start, and ErrInvalid if the node declares no table.
func Stats(node *clusterkit.ClusterKit) (LocalStats, error) {
	s, _ := tablehost.Of(node).Service().(*store)
	if err := s.checkRunning(); err != nil {
		return LocalStats{}, err
	}
	var status engine.Status
	s.server.Inspect(func(e *engine.Engine) { status = e.Status() })
	stats := LocalStats{DiskBytes: s.server.Storage().Stats().DiskBytes, Followers: make(map[int][]FollowerStats)}
	for _, partition := range status.Partitions {
		for _, follower := range partition.Followers {
			stats.Followers[partition.Index] = append(stats.Followers[partition.Index], FollowerStats(follower))
		}
	}
	return stats, nil
}

// CountLocal returns the number of keys in each of this node's replicas, by partition index. It is meant for
// diagnostics: it reads all local keys of the table. A replica may lag behind its primary, and a write to
// a PrimaryOnly table counts only after its commit.
// The error is clusterkit.ErrNotReady before Start, and ErrInvalid for a table of Dial.
func (t *Table[V]) CountLocal(ctx context.Context) (map[int]int, error) {
	if t.err != nil {
		return nil, t.err
	}
	if err := t.store.checkRunning(); err != nil {
		return nil, err
	}
	if err := policy.Authorize(ctx, protocol.OpScan, t.key("")); err != nil {
		return nil, err
	}
	spans := make(map[int]kv.Span)
	t.store.server.Inspect(func(e *engine.Engine) {
		for _, partition := range e.Status().Partitions {
			spans[partition.Index], _ = e.Span(partition.Index)
		}
	})
	counts := make(map[int]int, len(spans))
	for partition, span := range spans {
		count, err := engine.CountKeys(t.store.server.Storage(), span, t.name, ctx.Err)
		if err != nil {
			return nil, fmt.Errorf("%w: count the keys of table %q: %w", ErrUnavailable, t.name, err)
		}
		counts[partition] = count
	}
	return counts, nil
}

// checkRunning returns an error unless the store has been opened. The receiver may be nil.
func (s *store) checkRunning() error {
	if s == nil {
		return fmt.Errorf("%w: there are no local tables: use a node that declares a table with New", ErrInvalid)
	}
	if !s.running.Load() {
		return tablehost.ErrNotReady
	}
	return nil
}
