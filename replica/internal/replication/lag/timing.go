package lag

import (
	"cmp"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

const (
	// copyingGrace is how long a node still counts as the receiver of a copy after the last sign of one.
	copyingGrace = 500 * time.Millisecond
	// copyLatency is the latency that a paced copy may add to the other traffic to its node.
	copyLatency = 100 * time.Millisecond
	// probeInterval is how long a primary waits for an acknowledgement before it probes the follower.
	probeInterval = 250 * time.Millisecond
)

// stage says how far a sample has come. A sample starts over when the replica has stored its entry.
type stage uint8

const (
	// idle means that the replica has the whole log.
	idle stage = iota
	// storing means that the replica lacks the entry, and is not the only one or is not timed.
	storing
	// behind means that the replica is the only one that lacks the entry, or has made no progress for the timeout.
	behind
	// late means that the replica has been behind for longer than the limit of the sample.
	late
)

// sample measures how long one replica takes to store one entry.
type sample struct {
	stage stage
	// index is that entry.
	index   uint64
	started uptime.Time
	// isRoundTrip means that the entry was not yet in flight when the sample started.
	isRoundTrip bool
	// The replica has been behind since that value of Monitor.checkTime. It is late after limit.
	since, limit time.Duration
}

// Measure updates the samples of all replicas. Call it after each change of the log or of a follower's progress.
func (g *Group) Measure() {
	for _, f := range g.replicas {
		f.updateSample()
	}
	for _, f := range g.replicas {
		if f.sample.stage == storing {
			f.compareWithOthers()
		}
	}
}

func (f *Follower) updateSample() {
	g, now := f.group, f.group.monitor.now()
	match := g.log.Stored()
	if !f.isOwn() {
		match = f.progress.Match
	}
	wasIdle := f.sample.stage == idle
	if match > f.match || wasIdle || f.isWithheld() {
		f.progressAt = now
	}
	if match > f.match && f.HasBacklog() {
		f.sample.since = g.monitor.checkTime // A replica that catches up is late only if it stops.
	}
	f.match = match
	if !wasIdle && match >= f.sample.index {
		f.finishSample()
	}
	if f.sample.stage == idle && match < g.lastIndex() {
		f.sample = sample{stage: storing, index: g.lastIndex(), started: now, isRoundTrip: wasIdle}
	}
}

// isWithheld reports whether the follower lacks only entries that the primary may not send yet.
func (f *Follower) isWithheld() bool {
	g := f.group
	return !f.isOwn() && f.progress.Match < g.lastIndex() && f.progress.Match >= g.primary.SendLimit(f.progress)
}

func (f *Follower) finishSample() {
	m := f.group.monitor
	f.history().observeStored(&f.sample, m.now())
	latency := max(m.now()-f.sample.started, 1)
	f.isPrompt = latency <= m.config.catchUpLatency()
	f.latency += (latency - f.latency) / 4
	if !f.isOwn() && f.sample.isRoundTrip {
		f.node.lowestLatency = min(cmp.Or(f.node.lowestLatency, latency), latency)
	}
	f.sample = sample{}
}

// restartSample discards the time for which the primary has waited for the replica.
func (f *Follower) restartSample() {
	now := f.group.monitor.now()
	f.sample = sample{stage: min(f.sample.stage, storing), index: f.sample.index, started: now}
	f.progressAt = now
}

// compareWithOthers marks the replica as behind if all others that commits wait for have the entry of its sample. The
// limit is twice the time that they took, and at least Config.SlowThreshold. It is higher where a delay is expected,
// or where the return would be expensive.
func (f *Follower) compareWithOthers() {
	g, m := f.group, f.group.monitor
	baseline := m.now() - f.sample.started
	others := 0
	for _, other := range g.replicas {
		if other == f || !other.commitsWait() {
			continue
		}
		if other.match < f.sample.index {
			return
		}
		// A sample may start when the others have the entry already, so their usual latency counts too.
		baseline = max(baseline, other.latency)
		others++
	}
	isJoining := f.commitsWait() && f.recorded != InSync
	switch {
	case others == 0:
		return
	case !g.primary.IsOpen() || g.primary.IsRevoked() || isJoining || f.isAwaited:
		// The replica may have to finish a split or a backlog first, and its removal would abort a move or a split.
		baseline = Timeout
	case others == 1 && !f.isOwn():
		// The primary's own latency includes no network, so an only follower is compared with its own best.
		baseline = max(baseline, f.node.lowestLatency)
	}
	if !f.isOwn() && m.now() < f.node.copyingUntil {
		baseline = max(baseline, copyLatency)
	}
	limit := max(m.config.SlowThreshold, 2*baseline)
	if f.commitsWait() {
		limit = max(limit, m.catchUpTime)
	}
	f.markBehind(min(limit, m.config.timeout()))
}

// markBehind makes the replica late unless it finishes its sample within limit.
func (f *Follower) markBehind(limit time.Duration) {
	if !f.IsTimed() {
		return
	}
	m := f.group.monitor
	f.sample.stage = behind
	f.sample.since = m.checkTime
	f.sample.limit = limit
	if m.toCheck.Len() == 0 {
		m.env.ScheduleCheck()
	}
	m.toCheck.Push(f.group.partition)
}

// check updates the samples of the replicas that are behind.
func (g *Group) check() {
	m := g.monitor
	for _, f := range g.replicas {
		switch {
		case f.sample.stage < behind:
			continue
		case !f.IsTimed():
			f.sample.stage = storing
			continue
		case m.checkTime-f.sample.since > f.sample.limit && g.canJudge():
			f.sample.stage = late
			f.recordWait()
		default:
			f.sample.stage = behind
		}
		m.toCheck.Push(g.partition)
	}
	g.stepFollowers()
}

// canJudge reports whether the primary may find a replica late. Without a lease, it may be the one that is cut off.
// A revoked primary has no lease by design, and must still remove a follower that keeps it from draining.
func (g *Group) canJudge() bool { return g.primary.IsRevoked() || g.primary.HasLease() }

// recordWait charges the wait for a late replica to its node.
func (f *Follower) recordWait() {
	m, r := f.group.monitor, f.history()
	wasOnProbation := r.isOnProbation(m.now())
	r.addWait(&f.sample, m.checkTime, m.now())
	if f.isOwn() {
		m.disk.checkLateness(f.sample.limit)
	} else if !wasOnProbation {
		m.env.ProbationStarted(f.group.partition, f.node.id, r.probationEnd-m.now())
	}
}

// tick handles the waits that no acknowledgement ends. It probes a silent follower, because a packet may be lost.
func (f *Follower) tick(canJudge bool) {
	g, m := f.group, f.group.monitor
	isWaiting := f.sample.stage != idle
	if !f.isOwn() && isWaiting && m.now()-max(f.progressAt, f.probedAt) >= probeInterval {
		f.probedAt = m.now()
		if f.progress.State == replog.Replicating {
			g.log.Probe(f.progress)
		}
	}
	if f.Waited() > m.config.catchUpLatency() {
		f.isPrompt = false
	}
	if isWaiting && !f.isPrompt && !f.IsTimed() {
		f.node.copyingUntil = m.now() + copyingGrace
	}
	if f.state == Lagging && !f.IsTimed() {
		f.progressAt = m.now() // The primary sends it no entries, so it cannot stall.
	}
	if !canJudge {
		f.restartSample()
	}
	// If two followers stop, neither is the only one that lacks an entry.
	if f.sample.stage == storing && f.match < g.own().match && f.hasStoppedFor(m.config.timeout()) {
		f.markBehind(0)
	}
}

// hasStoppedFor reports whether the replica lacks an entry, and has stored none for that long.
func (f *Follower) hasStoppedFor(d time.Duration) bool {
	return f.sample.stage != idle && f.group.monitor.now()-f.progressAt >= d
}
