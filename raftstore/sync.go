package raftstore

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// syncDelay is how long a non-voter keeps committed entries in memory before it syncs them.
//
// Suppose that a node joins, and that the leader commits 20 entries in half a second to give it its partitions. A voter
// syncs each of them, because the commit depends on it. A non-voter applies each one immediately, and syncs once. If it
// crashes before that, it restarts like a node that has missed those entries, and the leader sends them again.
const syncDelay = 500 * time.Millisecond

// deferWritesUpTo prepares the log for a request that reports the given commit index. A voter defers nothing.
func (s *Store) deferWritesUpTo(committed uint64) {
	if s.IsVoter() {
		committed = 0
	}
	s.disk.Defer(committed)
}

// syncIfIrreversible makes the log durable before this node publishes a topology that is irreversible for it.
func (s *Store) syncIfIrreversible(before, after *topology.Topology) {
	if isIrreversible(before, after, string(s.id)) {
		_ = s.disk.Sync() // A failure stops the node, and ends this goroutine.
	}
}

// isIrreversible reports whether a change makes the node with the given UUID do something that an older topology could
// not explain: bind its DataDir to a cluster, join it, split its data, change its tables, or leave permanently.
// An offline recovery from this node must never find such a DataDir ahead of its log.
func isIrreversible(before, after *topology.Topology, uuid string) bool {
	isMember := func(t *topology.Topology) bool { return t.NodeByUUID(uuid) != nil }
	isLeaving := func(t *topology.Topology) bool {
		n := t.NodeByUUID(uuid)
		return n != nil && n.Intent == topology.IntentLeave
	}
	return before.ClusterID != after.ClusterID || len(before.Partitions) != len(after.Partitions) ||
		!slices.Equal(before.Tables, after.Tables) ||
		isMember(before) != isMember(after) || isLeaving(before) != isLeaving(after)
}
