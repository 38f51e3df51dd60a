package engine

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/catchup"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// Status is a summary of the engine's state, for metrics and tests.
type Status struct {
	// RetainedBytes and UnappliedBytes are the sizes of the applied and unapplied entries in memory.
	// QueuedBytes is the size of the writes that wait for admission or for a key lock.
	RetainedBytes, UnappliedBytes, QueuedBytes int
	// HistoryBytes is the size of the older entries that the node keeps for watches.
	HistoryBytes int
	// CachedBytes is the result of Engine.CachedBytes.
	CachedBytes int64
	// ArchiveBytes is the result of Engine.ArchiveBytes.
	ArchiveBytes int64
	// Quarantined lists the other nodes that were late recently, and may not return to the in-sync sets yet.
	Quarantined []string
	// Expirations has the number of records that this node has expired as their primary, by table.
	Expirations map[string]int64
	// Partitions has the local replicas in index order.
	Partitions []PartitionStatus
}

// PartitionStatus is the state of one local replica.
type PartitionStatus struct {
	Index         int
	Applied, Last replog.Position
	// Primary reports whether this node is the primary and its epoch is open. The remaining fields are
	// set only then.
	Primary bool
	// Operations is the number of operations in progress, including watches.
	Operations int
	// OverlayKeys is the number of keys in the overlay.
	OverlayKeys int
	Followers   []FollowerStatus
}

// FollowerStatus is the primary's view of another replica.
type FollowerStatus struct {
	Node   string
	InSync bool
	// Copying is true for a learner, and for a lagging replica that needs a snapshot or has a backlog.
	Copying bool
	// LagEntries is the number of entries that the follower has not acknowledged.
	LagEntries uint64
	// Lag is how long the primary has been waiting for the entry that it is timing, or 0.
	Lag time.Duration
	// Copy is set unless the follower is in-sync.
	Copy catchup.Status
}

// Status returns a summary of the engine's state. The caller owns the result.
func (e *Engine) Status() Status {
	status := Status{RetainedBytes: e.usage.retained, UnappliedBytes: e.usage.unapplied, QueuedBytes: e.queuedBytes}
	status.CachedBytes = e.cache.Bytes()
	status.ArchiveBytes = e.catchUpLog.Bytes()
	for _, h := range e.histories() {
		status.HistoryBytes += h.Bytes()
	}
	status.Expirations = make(map[string]int64, len(e.expirations))
	for table, count := range e.expirations {
		status.Expirations[table] = *count
	}
	status.Quarantined = e.lag.OnProbation()
	for _, p := range e.partitions {
		if p != nil {
			status.Partitions = append(status.Partitions, e.partitionStatus(p))
		}
	}
	return status
}

func (e *Engine) partitionStatus(p *partition) PartitionStatus {
	status := PartitionStatus{Index: p.index, Applied: p.applied.Position, Last: p.Log().Last()}
	if p.primary == nil || !p.primary.open {
		return status
	}
	status.Primary = true
	status.Operations = p.primary.operations.Len()
	status.OverlayKeys = len(p.primary.overlay.records)
	for _, m := range p.primary.followers {
		follower := FollowerStatus{Node: m.peer.id, InSync: m.follower.InSync, LagEntries: p.LastIndex() - m.follower.Match}
		follower.Lag = m.lag.Waited()
		isLagging := e.topology.Partitions[p.index].Replica(m.peer.id).State == topology.ReplicaLagging
		followsLog := isLagging && m.follower.State == replog.Replicating && !m.lag.HasBacklog()
		follower.Copying = !follower.InSync && !followsLog
		if follower.Copying {
			follower.Copy = m.copy.Status()
		}
		status.Followers = append(status.Followers, follower)
	}
	return status
}
