package engine

import "time"

// A follower can delay commits because it is slow, or because the network between it and the primary is out, as
// during a firewall reload. The primary evicts it in both cases. The cluster counts evictions, and takes the primary
// roles from a node that most primaries have evicted. After a short outage that would be a needless failover,
// because the quarantine keeps the node out of the in-sync sets for longer than the outage has lasted.
//
// Probes tell the two cases apart. A follower responds to a probe without its disk, so only an outage or a paused
// process makes it silent, and leases detect a paused process. If a quarantine starts during or just after a silence,
// its evictions are transient, and the cluster does not count them. If the silence lasts, or if the follower turns
// out to be slow, the primary repeats them as ordinary evictions.
//
// Safety does not depend on this distinction. Both kinds of eviction change the in-sync set in the same way.
const (
	// silenceTimeout is how long a follower must leave entries and probes without a response to count as silent.
	// It is shorter than replicaLagTimeout, so the primary notices a silence before it evicts the follower.
	silenceTimeout = 3 * probeInterval
	// outageGrace is how long an evicted follower may stay silent, and how long it may then lag while it catches up.
	outageGrace = openTimeout
)

// quarantineCause is what the primary knows about the reason for a follower's quarantine.
type quarantineCause uint8

const (
	// causeSlow means that the follower responded, but stored entries too slowly.
	causeSlow quarantineCause = iota
	// causeShortOutage means that an outage explains all delays so far. Evictions are transient.
	causeShortOutage
	// causePersistentFault follows causeShortOutage when the follower does not recover within outageGrace.
	causePersistentFault
)

// silenceOf returns how long the primary has waited for any response from a follower, or 0 if it expects none.
func (e *Engine) silenceOf(m *member) time.Duration {
	if m.sample.index == 0 {
		return 0
	}
	return e.uptime - max(m.peer.lastAck, m.sample.started)
}

// observeSilence records that a follower is silent, if the primary has waited that long for its response.
func (e *Engine) observeSilence(m *member) {
	if m.peer == nil {
		return
	}
	record := &m.peer.outlier
	silence := e.silenceOf(m)
	if silence >= silenceTimeout {
		record.recoveringUntil = e.uptime + outageGrace
	}
	if silence >= outageGrace && record.cause == causeShortOutage {
		record.cause = causePersistentFault
	}
}

// updateCause classifies a delay that starts or extends a quarantine.
func (r *outlierRecord) updateCause(starts bool, now timestamp) {
	recovering := now < r.recoveringUntil
	switch {
	case starts && recovering:
		r.cause = causeShortOutage
	case starts:
		r.cause = causeSlow
	case !recovering && r.cause == causeShortOutage:
		r.cause = causePersistentFault
	}
}

// isQuarantinedFor reports whether a node is in a quarantine with the given cause.
func (e *Engine) isQuarantinedFor(peer *peer, cause quarantineCause) bool {
	return peer.outlier.isQuarantined(e.uptime) && peer.outlier.cause == cause
}

// mustRepeatEviction reports whether a learner has a persistent fault that the cluster has not counted yet.
func (e *Engine) mustRepeatEviction(p *partition, m *member) bool {
	record := &m.peer.outlier
	if record.cause != causePersistentFault {
		return false
	}
	// A silent learner does not extend its quarantine, which can thus end while Raft has no leader.
	stillSilent := m.peer.lastAck < record.quarantinedUntil && e.silenceOf(m) >= outageGrace
	if !record.isQuarantined(e.uptime) && !stillSilent {
		return false
	}
	return !e.topology.Partitions[p.index].Replica(m.peer.id).Missed
}
