package engine

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

const (
	// openTimeout is how long a follower may keep an epoch from opening or draining. It is then removed, even if
	// that leaves fewer than MinInSyncReplicas. The partition can then serve reads again.
	openTimeout = 3 * time.Second
	// probeInterval is how long a primary waits for an acknowledgement before it probes the follower.
	probeInterval = 250 * time.Millisecond
	// stallTimeout is how long a lagging replica may store nothing. It then becomes a learner, so that the planner's
	// CopyTimeout applies, and another node eventually replaces it.
	stallTimeout = time.Minute
	// membershipRetryInterval is how long the primary waits before it repeats a MembershipChange.
	membershipRetryInterval = 500 * time.Millisecond
)

// member is the primary's record of one replica. For the primary's own replica, follower and peer are nil.
type member struct {
	follower *replog.Follower
	peer     *peer
	// lagging means that the replica is in state topology.ReplicaLagging.
	lagging bool
	// isAwaited is the result of awaitsFollower.
	isAwaited bool

	// match is the last index that the replica has stored. progressAt is when it last advanced or had
	// nothing to store.
	match      uint64
	progressAt timestamp
	probedAt   timestamp
	sample     lagSample
	// latency is a moving average of the samples.
	latency time.Duration
	// caughtUp reports whether the last sample took at most Config.catchUpLatency.
	caughtUp bool

	// nextRequest is the earliest time for another MembershipChange. evicted means that the last one
	// was a removal, which the topology does not show yet. A committed removal replaces this record.
	nextRequest timestamp
	evicted     bool

	snapshot     *OutgoingSnapshot
	nextSnapshot timestamp
	copy         copyState
}

func (m *member) isRequired() bool { return m.follower == nil || m.follower.Required }

// isJoining reports whether commits wait for a replica that is not in the in-sync set yet.
func (m *member) isJoining() bool {
	return m.follower != nil && m.follower.Required && !m.follower.InSync
}

// MembershipChange asks the driver to commit its Command, which changes the state of a follower. The driver may drop
// it; the engine repeats it.
type MembershipChange struct {
	Partition      int
	Epoch, Session uint64
	Node           string
	// State is ReplicaInSync, ReplicaLagging, or ReplicaLearner for a replica that must copy everything again.
	State topology.ReplicaState
	// Transient marks a removal that must not count against the node; see isFaulty.
	Transient bool
}

// Command returns the command that makes the change, if its epoch and session are still current.
func (c MembershipChange) Command() fsm.Command {
	if c.State == topology.ReplicaLagging {
		return fsm.MarkLagging{
			Partition: c.Partition, Epoch: c.Epoch, Node: c.Node, LogSession: c.Session, Transient: c.Transient,
		}
	}
	return fsm.MarkReplica{
		Partition: c.Partition, Epoch: c.Epoch, Node: c.Node, Session: c.Session,
		InSync: c.State == topology.ReplicaInSync, Transient: c.Transient,
	}
}

// checkMembers probes silent followers, and evicts the replicas that delay commits.
func (e *Engine) checkMembers(p *partition, hasLease bool) {
	own := p.primary.members[0]
	for _, m := range p.primary.members {
		waiting := m.sample.index != 0
		if m.follower != nil && waiting && e.uptime-max(m.progressAt, m.probedAt) >= probeInterval {
			m.probedAt = e.uptime
			p.probe(m.peer.id)
		}
		if waiting && e.uptime-m.sample.started > e.config.catchUpLatency() {
			m.caughtUp = false
		}
		if waiting && !m.caughtUp && !e.isTimed(p, m) {
			m.peer.copyingUntil = e.uptime + copyingGrace
		}
		if m.lagging && !m.isRequired() && !e.isTimed(p, m) {
			m.progressAt = e.uptime // The primary sends it no entries, so it cannot stall.
		}
		if !hasLease && !p.primary.revoked {
			m.restartSample(e.uptime) // See canJudge.
		}
		// If two followers stop, neither is the only one that lacks an entry.
		if !m.sample.behind && m.match < own.match && e.uptime-m.progressAt >= e.config.lagTimeout() {
			e.markBehind(p, m, 0)
		}
		if m.lagging && waiting && e.uptime-m.progressAt >= stallTimeout {
			e.requestMembership(p, m, topology.ReplicaLearner)
		}
	}
	e.evictFollowers(p)
}

func (e *Engine) evictFollowers(p *partition) {
	// Followers that block commits go first, because MinInSyncReplicas may not allow evicting all.
	for _, blocking := range []bool{true, false} {
		for _, m := range p.primary.followers() {
			if e.isBlocking(m) == blocking && e.shouldEvict(p, m) {
				e.requestMembership(p, m, m.stateAfterEviction())
			}
		}
	}
}

// stateAfterEviction returns ReplicaLagging, unless the follower has lost entries that commits have waited for.
// The application's own storage on the same disk may then have lost writes too.
func (m *member) stateAfterEviction() topology.ReplicaState {
	if m.follower.InSync && m.follower.State == replog.NeedsSnapshot {
		return topology.ReplicaLearner
	}
	return topology.ReplicaLagging
}

// isBlocking reports whether commits have been waiting for a replica that makes no progress.
func (e *Engine) isBlocking(m *member) bool {
	return m.isRequired() && m.sample.index != 0 && e.uptime-m.progressAt >= e.config.lagTimeout()
}

// isImpaired reports whether a node's disk keeps it out of the in-sync sets. A full disk counts only if this node's
// disk has space, because the partition cannot grow otherwise.
func (e *Engine) isImpaired(peer *peer) bool {
	return (peer.diskFull && !e.diskFull) || peer.diskSlowOrStuck
}

// shouldEvict reports whether the primary should request the removal of a follower. A late follower leaves only this
// partition's in-sync set, and an impaired or faulty one leaves all. It stays if the partition needs it for
// MinInSyncReplicas, unless it blocks reads.
func (e *Engine) shouldEvict(p *partition, m *member) bool {
	if !m.follower.Required {
		// The primary repeats a transient eviction when the node turns out to be faulty.
		r := e.topology.Partitions[p.index].Replica(m.peer.id)
		return m.sample.late && !r.Missed && !r.Damaged() && e.isFaulty(m)
	}
	// Commits cannot continue until the snapshot is installed, and it may wait for a commit.
	if m.follower.State == replog.NeedsSnapshot {
		return true
	}
	// A removal with an unknown outcome may still commit. The primary repeats it, and does not count on that follower.
	if !m.sample.late && !m.evicted && !e.isUnfit(m) {
		return false
	}
	if !m.follower.InSync {
		return e.isBlocking(m) || !e.needsReplica(p)
	}
	remaining := 1
	for _, other := range p.primary.followers() {
		if other != m && other.follower.InSync && !other.evicted {
			remaining++
		}
	}
	// A partition cannot fail over without a follower, so the last one does not leave for a short pause.
	if remaining == 1 && m.peer.lag < replicaLagTimeout && !e.isBlocking(m) && !e.isImpaired(m.peer) {
		return false
	}
	return remaining >= e.topology.MinInSyncReplicas() || e.blocksReads(p, m)
}

// blocksReads reports whether a follower has kept the partition from serving for openTimeout.
// A partition serves nothing until its epoch mark is committed, or while its revoked primary drains.
func (e *Engine) blocksReads(p *partition, m *member) bool {
	opening := p.replica.Commit() < p.replica.Mark()
	draining := p.primary.revoked && e.uptime-p.primary.revokedAt >= openTimeout
	return (opening || draining) && m.sample.index != 0 && e.uptime-m.progressAt >= openTimeout
}

// needsReplica reports whether the partition lacks MinInSyncReplicas replicas that make progress.
func (e *Engine) needsReplica(p *partition) bool {
	working := 1
	for _, m := range p.primary.followers() {
		if m.follower.InSync && !e.isBlocking(m) {
			working++
		}
	}
	return working < e.topology.MinInSyncReplicas()
}

// isReplicationPaused reports whether the primary withholds entries from a follower whose disk is full. It does not
// if the partition needs that replica or refuses to grow anyway, because deletes must reach the replica.
func (e *Engine) isReplicationPaused(p *partition, m *member) bool {
	return m.peer.diskFull && !m.follower.Required && !e.diskFull && !e.needsReplica(p)
}

// awaitsFollower reports whether a planned change of p may need the follower on a node to be in-sync. The primary then
// accepts a slow follower, and writes wait for it until the change has ended.
//
// For example, a move releases its source only when the target is in-sync, so a move to a distant node would otherwise
// never end. Likewise, a node that stops or drains without a replacement needs the other replicas to take over.
func awaitsFollower(t *topology.Topology, p *topology.Partition, node string) bool {
	if p.Move != nil && p.Move.To == node {
		return true
	}
	goesWithoutReplacement := func(id string) bool {
		n := t.Node(id)
		return n.RestartTTL != 0 || (n.Draining() && t.InServiceCount() < t.Config.ReplicationFactor)
	}
	return !goesWithoutReplacement(node) && slices.ContainsFunc(p.Replicas, func(r topology.Replica) bool {
		isComplete := r.State == topology.ReplicaInSync || r.State == topology.ReplicaLeaving
		return isComplete && goesWithoutReplacement(r.Node)
	})
}

// isUnfit reports whether a follower should be out of the in-sync set even while it is not late.
func (e *Engine) isUnfit(m *member) bool {
	return e.isImpaired(m.peer) || (e.isFaulty(m) && !m.isAwaited)
}

// keepsUp reports whether a follower's node is fast enough to enter an in-sync set.
func (e *Engine) keepsUp(m *member) bool {
	wasLate := m.peer.isQuarantined(e.uptime) || m.peer.isAlwaysLate(e.uptime)
	return !e.isUnfit(m) && (!wasLate || m.isAwaited)
}

// promoteIfReady adds a learner or a lagging replica to the in-sync set. It is the last step of a catch-up; see
// snapshot.go. A learner that has caught up on a slow node becomes lagging instead, because its copy is complete.
func (e *Engine) promoteIfReady(p *partition, m *member) {
	f := m.follower
	if f.InSync || e.isEvicting(m) || f.State != replog.Replicating || e.awaitsRepair(p, m) {
		return
	}
	if !f.Required && (m.caughtUp || m.match == p.lastIndex()) {
		keepsUp := e.keepsUp(m)
		switch {
		case (keepsUp && !m.peer.isCongested(e.uptime)) || e.needsReplica(p):
			p.replica.Require(f)
			m.evicted = false
			m.restartSample(e.uptime)
		case !keepsUp && !m.lagging && !m.isAwaited:
			e.requestMembership(p, m, topology.ReplicaLagging)
		}
	}
	if p.replica.CanPromote(f) {
		e.requestMembership(p, m, topology.ReplicaInSync)
	}
}

// isBlockedCatchUp reports whether the local replica is catching up on a node whose log does not finish a write.
// Such a replica responds to probes, but reports no progress. It has the whole log of an idle partition without
// writing anything, so a primary that needs a replica would promote it, and the next write would block.
// The primary cannot use the node's impairment instead, because that outlasts the fault by minImpairment.
func (e *Engine) isBlockedCatchUp(p *partition) bool {
	batch := e.wal.inFlight
	isBlocked := batch != nil && e.uptime-batch.started > e.config.catchUpLatency()
	return isBlocked && e.isCatchingUp(e.topology.Partitions[p.index])
}

// isCatchingUp reports whether the local replica is a learner or lagging.
func (e *Engine) isCatchingUp(assignment *topology.Partition) bool {
	own := assignment.Replica(e.config.NodeID)
	return own != nil && own.CatchingUp()
}

// isEvicting reports whether the removal of a replica may be in flight.
func (e *Engine) isEvicting(m *member) bool { return m.evicted && e.uptime < m.nextRequest }

func (e *Engine) requestMembership(p *partition, m *member, state topology.ReplicaState) {
	inSync := state == topology.ReplicaInSync
	repeats := m.evicted != inSync
	if repeats && e.uptime < m.nextRequest {
		return
	}
	m.evicted = !inSync
	m.nextRequest = e.uptime + membershipRetryInterval
	change := MembershipChange{Partition: p.index, Epoch: p.primary.epoch, Node: m.peer.id, State: state}
	r := e.topology.Partitions[p.index].Replica(m.peer.id)
	change.Session = r.LogSession()
	if state == topology.ReplicaLearner {
		change.Session = r.Session
	}
	change.Transient = !inSync && !e.isImpaired(m.peer) && !e.isFaulty(m)
	e.effects.Memberships = append(e.effects.Memberships, change)
}
