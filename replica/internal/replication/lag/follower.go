package lag

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

const (
	// openTimeout is how long a follower may keep an epoch from opening or draining. It is then removed, even if
	// that leaves fewer than MinInSyncReplicas. The partition can then serve reads again.
	openTimeout = 3 * time.Second
	// stallTimeout is how long a lagging replica may store nothing. It then becomes a learner, so that the planner's
	// CopyTimeout applies, and another node eventually replaces it.
	stallTimeout = time.Minute
)

// Follower is the primary's record of one replica. The primary times its own replica with such a record too.
type Follower struct {
	group *Group
	// progress and node are nil for the primary's own replica.
	progress *replog.Follower
	node     *node
	// lagging means that the replica is in state topology.ReplicaLagging.
	lagging bool
	// isAwaited is the result of awaitsFollower.
	isAwaited bool

	// nextRequest is the earliest time for another MembershipChange. evicted means that the last one
	// was a removal, which the topology does not show yet. A committed removal replaces this record.
	nextRequest uptime.Time
	evicted     bool

	// match is the last index that the replica has stored. progressAt is when it last advanced or had
	// nothing to store.
	match      uint64
	progressAt uptime.Time
	probedAt   uptime.Time
	sample     sample
	// latency is a moving average of the samples.
	latency time.Duration
	// caughtUp reports whether the last sample took at most Config.catchUpLatency.
	caughtUp bool
}

func (f *Follower) isOwn() bool      { return f.progress == nil }
func (f *Follower) isRequired() bool { return f.isOwn() || f.progress.Required }

// isJoining reports whether commits wait for a replica that is not in the in-sync set yet.
func (f *Follower) isJoining() bool { return !f.isOwn() && f.progress.Required && !f.progress.InSync }

// recorded returns the follower's replica in the topology.
func (f *Follower) recorded() *topology.Replica { return f.group.assignment().Replica(f.node.id) }

func (f *Follower) record() *record {
	if f.isOwn() {
		return &f.group.monitor.disk.record
	}
	return &f.node.record
}

// IsCaughtUp reports whether the follower stores new entries within half of the timeout.
func (f *Follower) IsCaughtUp() bool { return f.caughtUp }

// ProgressAt returns when the follower last stored an entry, or had nothing to store.
func (f *Follower) ProgressAt() uptime.Time { return f.progressAt }

// Waited returns how long the primary has been waiting for the entry that it is timing, or 0.
func (f *Follower) Waited() time.Duration {
	if f.sample.stage == idle {
		return 0
	}
	return f.group.monitor.now() - f.sample.started
}

// IsTimed reports whether the follower can be late. A learner cannot, and a lagging replica only while it follows
// the log.
func (f *Follower) IsTimed() bool {
	return f.isRequired() || (f.lagging && f.progress.State == replog.Replicating && !f.IsPaused())
}

// HasBacklog reports whether commits do not wait for the follower, and it lacks more than Config.WindowBytes.
func (f *Follower) HasBacklog() bool {
	if f.isRequired() {
		return false
	}
	log := f.group.log.Log()
	return f.match < log.Base().Index || log.Bytes(f.match, log.Last().Index) > f.group.monitor.config.WindowBytes
}

// IsPaused reports whether the primary must withhold entries from the follower, because its disk is full. It does not
// if the partition needs that replica or refuses to grow anyway, because deletes must reach the replica.
func (f *Follower) IsPaused() bool {
	return f.node.isFull() && !f.isRequired() && !f.group.monitor.disk.isFull && !f.group.needsReplica()
}

// isBlocking reports whether commits have been waiting for a replica that makes no progress.
func (f *Follower) isBlocking() bool {
	return f.isRequired() && f.hasStoppedFor(f.group.monitor.config.timeout())
}

// blocksReads reports whether the follower has kept the partition from serving for openTimeout.
// A partition serves nothing until its epoch mark is committed, or while its revoked primary drains.
func (f *Follower) blocksReads() bool {
	g := f.group
	isOpening := g.log.Commit() < g.log.Mark()
	return (isOpening || g.primary.RevokedFor() >= openTimeout) && f.hasStoppedFor(openTimeout)
}

// isImpaired reports whether the follower's disk keeps it out of the in-sync sets. A full disk counts only if this
// node's disk has space, because the partition cannot grow otherwise.
func (f *Follower) isImpaired() bool {
	if f.node.isFull() {
		return !f.group.monitor.disk.isFull
	}
	return f.node.impairment != topology.ImpairmentNone
}

// isFaulty reports whether the follower's node is late so often that its removal counts against it. The cluster takes
// the primary roles from a node that most primaries find faulty. Packet loss, or a fault of this node's own network,
// makes all followers lag. A follower that makes progress is therefore faulty only if it is an outlier.
func (f *Follower) isFaulty() bool {
	if f.node.record.lag < faultyLag {
		return false
	}
	return f.group.monitor.isOutlier(f.node) || (f.sample.stage == late && f.hasStoppedFor(lagDecayTime))
}

// awaitsRepair reports whether the follower must stay out of the in-sync set because it is damaged.
func (f *Follower) awaitsRepair() bool {
	r := f.recorded()
	return r != nil && fsm.AwaitsRepair(f.group.monitor.topology, f.group.assignment(), r)
}
