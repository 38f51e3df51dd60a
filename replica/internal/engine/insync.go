package engine

import (
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/topology"
)

// MembershipChange asks the driver to add a replica to the in-sync set or to remove it. The change must be
// conditional on Epoch, and an addition also on Session. The driver may drop it; the engine repeats it.
type MembershipChange struct {
	Partition      int
	Epoch, Session uint64
	Node           string
	InSync         bool
	// Transient marks a removal that must not count against the node; see outage.go.
	Transient bool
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
		if waiting && e.uptime-m.sample.started > catchUpLatency {
			m.caughtUp = false
		}
		if !hasLease && !p.primary.revoked {
			// This node may be the one that is cut off, so it does not blame the others.
			m.sample = lagSample{}
			continue
		}
		e.observeSilence(m)
		if m.isRequired() && e.isStalled(m, own) {
			e.quarantine(p, m, topology.ImpairmentDiskStuck)
		}
	}
	// Followers that block commits go first, because MinInSyncReplicas may not allow evicting all.
	for _, blocking := range []bool{true, false} {
		for _, m := range p.primary.followers() {
			if e.isBlocking(m) == blocking && e.shouldEvict(p, m) {
				e.requestMembership(p, m, false)
			}
		}
	}
}

// isStalled reports whether a replica has been behind all others, or behind this node's own replica without any
// progress, for replicaLagTimeout. While other followers lag as well, it has openTimeout instead.
func (e *Engine) isStalled(m, own *member) bool {
	var lag time.Duration
	if m.sample.othersDone {
		lag = e.uptime - m.sample.othersDoneAt
	}
	if m.sample.index != 0 && m.match < own.match {
		lag = max(lag, e.uptime-m.progressAt)
	}
	return lag >= openTimeout || (lag >= replicaLagTimeout && e.isLagOutlier(m, lag))
}

// isBlocking reports whether commits have been waiting for a replica that makes no progress.
func (e *Engine) isBlocking(m *member) bool {
	return m.isRequired() && m.sample.index != 0 && e.uptime-m.progressAt >= replicaLagTimeout
}

// isUnhealthy reports whether a node should stay out of the in-sync sets. A full disk counts only if this node's
// disk has space, because the partition cannot grow otherwise.
func (e *Engine) isUnhealthy(peer *peer) bool {
	return (peer.diskFull && !e.diskFull) || peer.diskSlowOrStuck || peer.outlier.isQuarantined(e.uptime)
}

func (e *Engine) shouldEvict(p *partition, m *member) bool {
	if !m.follower.Required {
		return e.mustRepeatEviction(p, m)
	}
	// Commits cannot continue until the snapshot is installed, and it may wait for a commit.
	if m.follower.State == replog.NeedsSnapshot {
		return true
	}
	if !e.isUnhealthy(m.peer) {
		return false
	}
	if !m.follower.InSync {
		return e.isBlocking(m) || !e.needsReplica(p)
	}
	remaining := 1
	for _, other := range p.primary.followers() {
		if other != m && other.follower.InSync && !e.isEvicting(other) {
			remaining++
		}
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

// isReplicationPaused reports whether the primary withholds entries from a learner whose disk is full. It does not
// if the partition needs that replica or refuses to grow anyway, because deletes must reach the replica.
func (e *Engine) isReplicationPaused(p *partition, m *member) bool {
	return m.peer.diskFull && !m.follower.Required && !e.diskFull && !e.needsReplica(p)
}

// promoteIfReady adds a learner to the in-sync set. It is the last step of a catch-up; see snapshot.go.
func (e *Engine) promoteIfReady(p *partition, m *member) {
	f := m.follower
	if f.InSync || e.isEvicting(m) || f.State != replog.Replicating || e.awaitsRepair(p, m) {
		return
	}
	if !f.Required && (m.caughtUp || m.match == p.lastIndex()) {
		keepsUp := !e.isUnhealthy(m.peer) && !m.peer.isCongested(e.uptime)
		if keepsUp || e.needsReplica(p) {
			p.replica.Require(f)
			m.sample = lagSample{}
		}
	}
	if p.replica.CanPromote(f) {
		e.requestMembership(p, m, true)
	}
}

// isBlockedLearner reports whether the local replica is a learner on a node whose log does not finish a write.
// Such a learner responds to probes, but reports no progress. It has the whole log of an idle partition without
// writing anything, so a primary that needs a replica would promote it, and the next write would block.
// The primary cannot use the node's impairment instead, because that outlasts the fault by a quarantine.
func (e *Engine) isBlockedLearner(p *partition) bool {
	batch := e.wal.inFlight
	if batch == nil || e.uptime-batch.started <= catchUpLatency {
		return false
	}
	own := e.topology.Partitions[p.index].Replica(e.config.NodeID)
	return own != nil && own.State == topology.ReplicaLearner
}

// isEvicting reports whether the removal of a replica may be in flight.
func (e *Engine) isEvicting(m *member) bool { return m.evicting && e.uptime < m.nextRequest }

func (e *Engine) requestMembership(p *partition, m *member, inSync bool) {
	repeats := m.evicting != inSync
	if repeats && e.uptime < m.nextRequest {
		return
	}
	m.evicting = !inSync
	m.nextRequest = e.uptime + membershipRetryInterval
	change := MembershipChange{Partition: p.index, Epoch: p.primary.epoch, Node: m.peer.id, InSync: inSync}
	change.Session = e.topology.Partitions[p.index].Replica(m.peer.id).Session
	change.Transient = !inSync && e.isQuarantinedFor(m.peer, causeShortOutage)
	e.effects.Memberships = append(e.effects.Memberships, change)
}
