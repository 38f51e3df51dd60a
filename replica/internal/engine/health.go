package engine

import (
	"cmp"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// Slow replicas
//
// A commit waits for every in-sync replica. A fixed timeout cannot tell a faulty node from a busy cluster, so the
// primary compares each replica with the others. A replica is behind while it is the only one that lacks an entry.
// It is late once it has been behind for Config.SlowThreshold, and for twice as long as the others took. A late
// follower leaves the in-sync set immediately (insync.go), and the primary continues to time it while it is
// lagging.
// compareWithOthers allows more time where a delay is expected, or where the return would be expensive.
//
// A late node is quarantined: it enters no in-sync set. The length of the quarantine comes from a leaky bucket, which
// the waits for the node fill, and which drains at an eighth of real time. For example, a node that pauses for 90 ms
// every 1.5 s starts each pause with an empty bucket, and returns about 160 ms after it. One that pauses for 90 ms
// every 300 ms fills the bucket, and stays out until it has been timely for maxQuarantine.
//
// The same waits add up to the lag of the node, which decays over several seconds:
//
//   - The node keeps its own primary roles unless its lag reaches faultyLag; see isFaulty.
//   - The lag of the primary's own replicas shows a slow disk; see impairment.go.
//
// Rare writes cause little lag. A node that is late for maxLateStreak of them in a row counts as slow nevertheless.
//
// The rule only requests changes. Commits wait for a follower until the topology removes it, so a wrong decision loses
// no committed write. The records are local and in memory. updatePeers resets that of a node that restarts or is down.
const (
	// LagCheckInterval is the time from Effects.CheckLag to the call of CheckLag.
	LagCheckInterval = 10 * time.Millisecond
	// replicaLagTimeout is the longest time that a replica may be behind, or make no progress, unless
	// Config.SlowThreshold is even longer.
	replicaLagTimeout = time.Second
	// copyingGrace is how long a node still counts as the receiver of a copy after the last sign of one.
	copyingGrace = 500 * time.Millisecond
	// copyLatency is the latency that a paced copy may add to the other traffic to its node.
	copyLatency = 100 * time.Millisecond
	// catchUpTimePerByte assumes that a learner copies 33 MB per second from each primary.
	catchUpTimePerByte = 30 * time.Nanosecond

	// lagDecayTime is the time constant of the decay. It is also the lag of a node that is always late.
	lagDecayTime = 5 * time.Second
	// Each wait for a node adds quarantineFactor times its duration to the node's quarantine, up to maxQuarantine.
	// The quarantine that it has earned shrinks by quarantineLeak per tick. It therefore grows only while the node is
	// late for more than an eighth of the time.
	quarantineFactor = 2
	maxQuarantine    = 2 * time.Second
	quarantineLeak   = quarantineFactor * TickInterval / 8
	// A delay that starts within relapseWindow of the previous one adds relapsePenalty to the quarantine. A node whose
	// latency is close to the threshold is late only briefly, but often, and would otherwise flap.
	relapseWindow  = 500 * time.Millisecond
	relapsePenalty = 400 * time.Millisecond
	// From maxLateStreak on, a follower returns only after a timely write, or after lagDecayTime without a write.
	maxLateStreak = 3
	// faultyLag is the lag of a node that is late half of the time, or for 3.5 s in a row.
	faultyLag = lagDecayTime / 2
	// outlierRatio is how many times the lag of a faulty node exceeds that of other followers.
	outlierRatio = 16
)

// lagTimeout returns the longest time that a replica may be behind, or make no progress.
func (c *Config) lagTimeout() time.Duration { return max(replicaLagTimeout, c.SlowThreshold) }

// catchUpLatency returns the highest replication latency at which a replica counts as caught up.
func (c *Config) catchUpLatency() time.Duration { return c.lagTimeout() / 2 }

// lagMonitor schedules the calls of CheckLag.
type lagMonitor struct {
	// partitions may have a replica that is behind. Unless the queue is empty, a call is scheduled.
	partitions partitionQueue
	// clock advances by LagCheckInterval with each call. It leaves out the time in which this process gets no CPU,
	// because an acknowledgement may be waiting in a socket then.
	clock time.Duration
	// catchUpTime estimates how long a follower needs to copy what this node has proposed in the last second.
	// A follower may be behind for that long. A lagging one exerts no backpressure, so one that left during a bulk
	// load would not catch up before the load ends.
	catchUpTime time.Duration
}

// lagRecord has the lag of one node in all partitions.
type lagRecord struct {
	lag time.Duration
	// countedUntil is a value of lagMonitor.clock. It keeps a wait in several partitions from counting twice.
	countedUntil time.Duration
	// quarantine is the level of the leaky bucket: how long the node stays out after it was last late.
	quarantine       time.Duration
	quarantinedUntil timestamp
	// lateAt is when the node was last found late, or 0. storedAt is when it last finished a sample.
	lateAt, storedAt timestamp
	// lateStreak counts the quarantines that have started since the node last stored an entry on time.
	lateStreak int
}

func (r *lagRecord) isQuarantined(now timestamp) bool { return now < r.quarantinedUntil }

// isAlwaysLate reports whether the node has been late for each of its recent writes.
func (r *lagRecord) isAlwaysLate(now timestamp) bool {
	return r.lateStreak >= maxLateStreak && now < r.quarantinedUntil+lagDecayTime
}

func (e *Engine) lagRecordOf(m *member) *lagRecord {
	if m.peer == nil {
		return &e.disk.lagRecord
	}
	return &m.peer.lagRecord
}

// extendQuarantine fills the leaky bucket for a node that is late now, and has just caused a wait.
func (r *lagRecord) extendQuarantine(waited time.Duration, now timestamp) {
	earned := quarantineFactor * waited
	// CheckLag finds a node late many times during one delay. A new delay follows progress, and a gap in the lateness.
	gap := now - r.lateAt
	isNewDelay := r.storedAt > r.lateAt && gap > 2*LagCheckInterval
	if isNewDelay && r.lateAt != 0 && gap < relapseWindow {
		earned += relapsePenalty
	}
	r.quarantine = min(r.quarantine+earned, maxQuarantine)
	r.lateAt = now
}

// decay ages the record by one tick.
func (r *lagRecord) decay() {
	r.lag -= r.lag / (lagDecayTime / TickInterval)
	r.quarantine = max(r.quarantine-quarantineLeak, 0)
}

// lagSample measures how long one replica takes to store one entry.
type lagSample struct {
	// index is that entry, or 0 if the replica has the whole log.
	index   uint64
	started timestamp
	// isRoundTrip means that the entry was not yet in flight when the sample started.
	isRoundTrip bool
	// If behind is set, the replica has been behind since that value of lagMonitor.clock. It is late after limit.
	behind, late bool
	since, limit time.Duration
}

// measureLag updates the samples of all replicas of a partition.
func (e *Engine) measureLag(p *partition) {
	for _, m := range p.primary.members {
		match := p.replica.Stored()
		if m.follower != nil {
			match = m.follower.Match
		}
		wasIdle := m.sample.index == 0
		if match > m.match || wasIdle || e.isWithheld(p, m) {
			m.progressAt = e.uptime
		}
		if match > m.match && e.hasBacklog(p, m) {
			m.sample.since = e.lagMonitor.clock // A replica that catches up is late only if it stops.
		}
		m.match = match
		if !wasIdle && match >= m.sample.index {
			e.finishSample(m)
		}
		if m.sample.index == 0 && match < p.lastIndex() {
			m.sample = lagSample{index: p.lastIndex(), started: e.uptime, isRoundTrip: wasIdle}
		}
	}
	for _, m := range p.primary.members {
		if m.sample.index != 0 && !m.sample.behind {
			e.compareWithOthers(p, m)
		}
	}
}

// hasBacklog reports whether a follower that commits do not wait for lacks more entries than the primary may
// send without an acknowledgement.
func (e *Engine) hasBacklog(p *partition, m *member) bool {
	if m.isRequired() {
		return false
	}
	return m.match < p.log().Base().Index || p.log().Bytes(m.match, p.lastIndex()) > e.config.maxBatchBytes()
}

func (e *Engine) finishSample(m *member) {
	record := e.lagRecordOf(m)
	record.storedAt = e.uptime
	// During a quarantine, a sample may cover only the end of a slow write.
	if !record.isQuarantined(m.sample.started) {
		record.lateStreak = 0
	}
	latency := max(e.uptime-m.sample.started, 1)
	m.caughtUp = latency <= e.config.catchUpLatency()
	m.latency += (latency - m.latency) / 4
	if m.peer != nil && m.sample.isRoundTrip {
		m.peer.lowestLatency = min(cmp.Or(m.peer.lowestLatency, latency), latency)
	}
	m.sample = lagSample{}
}

// restartSample discards the time for which the primary has waited for the replica.
func (m *member) restartSample(now timestamp) {
	m.sample = lagSample{index: m.sample.index, started: now}
	m.progressAt = now
}

// compareWithOthers marks a replica as behind if all other required replicas have the entry of its sample.
func (e *Engine) compareWithOthers(p *partition, m *member) {
	baseline := e.uptime - m.sample.started
	others := 0
	for _, other := range p.primary.members {
		if other == m || !other.isRequired() {
			continue
		}
		if other.match < m.sample.index {
			return
		}
		// A sample may start when the others have the entry already, so their usual latency counts too.
		baseline = max(baseline, other.latency)
		others++
	}
	switch {
	case others == 0:
		return
	case !p.primary.open || p.primary.revoked || m.isJoining() || m.isAwaited:
		// The replica may have to finish a split or a backlog first, and an eviction would abort a move or a split.
		baseline = replicaLagTimeout
	case others == 1 && m.peer != nil:
		// The primary's own latency includes no network, so an only follower is compared with its own best.
		baseline = max(baseline, m.peer.lowestLatency)
	}
	if m.peer != nil && e.uptime < m.peer.copyingUntil {
		baseline = max(baseline, copyLatency)
	}
	limit := max(e.config.SlowThreshold, 2*baseline)
	if m.isRequired() {
		limit = max(limit, e.lagMonitor.catchUpTime)
	}
	e.markBehind(p, m, min(limit, e.config.lagTimeout()))
}

// markBehind makes a replica late unless it finishes its sample within limit.
func (e *Engine) markBehind(p *partition, m *member, limit time.Duration) {
	if !e.isTimed(p, m) {
		return
	}
	m.sample.behind = true
	m.sample.since = e.lagMonitor.clock
	m.sample.limit = limit
	if e.lagMonitor.partitions.len() == 0 {
		e.effects.CheckLag = true
	}
	e.lagMonitor.partitions.push(p.index)
}

// isTimed reports whether a replica can be late. A learner cannot, and a lagging replica only while it follows the log.
func (e *Engine) isTimed(p *partition, m *member) bool {
	if m.isRequired() {
		return true
	}
	return m.lagging && m.follower.State == replog.Replicating && !e.isReplicationPaused(p, m)
}

// CheckLag finds the late replicas, and evicts them. Call it once for each Effects.CheckLag.
func (e *Engine) CheckLag() {
	monitor := &e.lagMonitor
	monitor.clock += LagCheckInterval
	for range monitor.partitions.len() {
		p := e.partition(monitor.partitions.pop())
		if p == nil || p.primary == nil {
			continue
		}
		for _, m := range p.primary.members {
			m.sample.behind = m.sample.behind && e.isTimed(p, m)
			if m.sample.behind {
				monitor.partitions.push(p.index)
			}
			m.sample.late = m.sample.behind && monitor.clock-m.sample.since > m.sample.limit && e.canJudge(p)
			if m.sample.late {
				e.addLag(p, m)
			}
		}
		e.evictFollowers(p)
	}
	e.effects.CheckLag = monitor.partitions.len() > 0
}

// canJudge reports whether the primary may blame a replica. Without a lease, it may be the one that is cut off.
func (e *Engine) canJudge(p *partition) bool { return p.primary.revoked || e.hasLease(p) }

// addLag adds the wait for a late replica to the lag of its node, and starts or extends the node's quarantine.
func (e *Engine) addLag(p *partition, m *member) {
	record := e.lagRecordOf(m)
	// A starved process checks so rarely that a quarantine can end during one write. That write counts only once.
	if !record.isQuarantined(e.uptime) && record.lateAt <= m.sample.started {
		record.lateStreak++
	}
	waited := e.lagMonitor.clock - max(m.sample.since, record.countedUntil)
	record.countedUntil = e.lagMonitor.clock
	record.lag += waited
	record.extendQuarantine(waited, e.uptime)
	quarantine := record.quarantine.Round(time.Millisecond)
	if m.peer == nil {
		e.checkDiskLag(m.sample.limit)
	} else if !record.isQuarantined(e.uptime) {
		e.notify(Notice{Kind: NoticeQuarantined, Partition: p.index, Node: m.peer.id, Duration: quarantine})
	}
	record.quarantinedUntil = e.uptime + quarantine
}

// decayLag ages the lag of all nodes, and catchUpTime, by one tick.
func (e *Engine) decayLag() {
	e.lagMonitor.catchUpTime -= e.lagMonitor.catchUpTime / (time.Second / TickInterval)
	e.disk.decay()
	for _, id := range e.peerOrder {
		e.peers[id].decay()
	}
}

// isFaulty reports whether the eviction of a follower counts against its node. The cluster takes the primary roles
// from a node that most primaries find faulty. Packet loss, or a fault of this node's own network, makes all followers
// lag. A follower that makes progress is therefore faulty only if at least half of the others lag much less.
func (e *Engine) isFaulty(m *member) bool {
	if m.peer.lag < faultyLag {
		return false
	}
	var others, better int
	for _, id := range e.peerOrder {
		if other := e.peers[id]; other != m.peer && other.isFollower {
			others++
			if outlierRatio*other.lag <= m.peer.lag {
				better++
			}
		}
	}
	return 2*better >= others || (m.sample.late && e.uptime-m.progressAt >= lagDecayTime)
}
