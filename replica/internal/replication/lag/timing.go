package lag

import (
	"cmp"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

const (
	// deadlineMargin is the time from Config.SlowThreshold to the deadline. It covers a hiccup of a healthy node.
	deadlineMargin = 30 * time.Millisecond
	// copyDelay is the delay that a paced copy may add to the other work of its sender and its receiver.
	copyDelay = 200 * time.Millisecond
	// probeInterval is the time between the probes of a silent follower, and between the test entries for an idle one.
	probeInterval = 250 * time.Millisecond
)

// sample measures how long one replica takes to store one entry. The zero value means that it has nothing to store.
type sample struct {
	index   uint64
	started uptime.Time
	// deadline is 0 until the replica is the only one without the entry. waited counts the checks since then. That
	// leaves out the time in which this process gets no CPU, when the acknowledgement may be waiting in a socket.
	deadline, waited time.Duration
}

func (s *sample) isRunning() bool { return s.index != 0 }
func (s *sample) isOverdue() bool { return s.waited > s.deadline }

// Measure times all replicas, and lets those join that are ready. Call it when the log or a follower has progressed.
func (g *Group) Measure() {
	for _, f := range g.replicas {
		f.updateSample()
	}
	g.timeCommit()
	for _, f := range g.replicas {
		if f.sample.isRunning() && f.sample.deadline == 0 && f.commitsWait() {
			f.setDeadlineIfAlone()
		}
		if f.state != InSync || f.recorded != InSync { // Only time makes an in-sync follower leave.
			f.step()
		}
	}
}

func (f *Follower) updateSample() {
	g, now := f.group, f.group.monitor.now()
	match := g.log.Stored()
	if !f.isOwn() {
		match = f.progress.Match
	}
	if match > f.match || !f.sample.isRunning() {
		f.progressAt = now
	}
	f.match = match
	if limit := g.primary.SendLimit(f.progress); limit != f.newest.index {
		f.newest = sample{index: limit, started: now}
	}
	if f.sample.isRunning() && match >= min(f.sample.index, f.newest.index) {
		f.finishSample()
		f.sample = sample{}
	}
	if !f.sample.isRunning() && match < f.newest.index {
		f.sample = f.newest
		f.node.testAt = now + probeInterval
	}
}

// finishSample records that the replica has stored the entry of its sample, and charges any delay to its node.
func (f *Follower) finishSample() {
	m, n := f.group.monitor, f.node
	latency := max(f.Waited(), 1)
	f.isPrompt = latency <= m.config.catchUpLatency()
	if !f.IsTimed() || f.HasBacklog() || (f.isOwn() && f.group.assignment().InSync() == 1) {
		f.timedFrom = m.now()
		return
	}
	isWhole := f.sample.started > f.timedFrom // The end of a wait cannot show that a node is fast.
	if isWhole && !f.isOwn() {
		n.latency = (3*cmp.Or(n.latency, latency) + latency) / 4
		n.storedAt, m.storedAt = m.now(), m.now()
	}
	if delay := m.delay(latency); delay > f.expectedDelay() || (delay == 0 && isWhole) {
		n.hasEvidence = true
		n.addWait(delay, m.now())
	}
}

// restartSample discards the time for which the primary has waited for the replica.
func (f *Follower) restartSample() {
	now := f.group.monitor.now()
	f.sample = sample{index: f.sample.index, started: now}
	f.progressAt, f.timedFrom, f.newest.started = now, now, now
}

// ObservePacing reports that the follower has responded, and that its storage slows writes down on purpose. It soon has
// no room for entries, which is how the backpressure reaches the writers, so the wait says nothing against it.
func (f *Follower) ObservePacing() {
	f.node.pacedUntil = f.group.monitor.now() + Timeout
	if f.commitsWait() {
		f.restartSample()
	}
}

// expectedDelay returns the longest delay that says nothing about the replica's node.
func (f *Follower) expectedDelay() time.Duration {
	g := f.group
	switch {
	case !g.primary.IsOpen() || g.primary.IsRevoked() || f.state == Joining || f.isAwaited:
		// The replica may have to finish a split or a backlog first, and its removal would abort a move or a split.
		return Timeout
	case f.node.isSlow():
		return 0
	case g.monitor.now() < f.node.pacedUntil:
		return Timeout
	case f.node.isCopying:
		return max(copyDelay, g.monitor.catchUpTime)
	}
	return g.monitor.catchUpTime
}

// setDeadlineIfAlone sets a deadline if all other replicas that commits wait for have the entry of the sample. One of
// them must be a follower that stays, because a partition cannot fail over without one; see isLast.
func (f *Follower) setDeadlineIfAlone() {
	isBehind := func(other *Follower) bool { return other != f && other.commitsWait() && other.match < f.sample.index }
	if slices.ContainsFunc(f.group.replicas, isBehind) || f.isLast() {
		return
	}
	m := f.group.monitor
	others := max(m.now()-f.progressAt, m.usualLatency) // how long they took
	deadline := max(m.config.SlowThreshold+deadlineMargin, 2*others, f.expectedDelay())
	f.sample.deadline = min(deadline, m.config.timeout())
	m.scheduleCheck(f.group)
}

// check counts one CheckInterval toward each deadline.
func (g *Group) check() {
	m := g.monitor
	for _, f := range g.replicas {
		if f.sample.deadline == 0 || f.sample.isOverdue() || !g.canJudge() {
			continue
		}
		if f.sample.waited += CheckInterval; f.sample.isOverdue() {
			f.node.addWait(f.sample.waited, m.now()) // The removal ends the session, so the sample never finishes.
			f.node.latency = max(f.node.latency, f.Waited())
		} else {
			m.toCheck.Push(g.partition)
		}
	}
	g.stepFollowers()
}

// canJudge reports whether the primary may find a replica late. Without a lease, it may be the one that is cut off.
// A revoked primary has no lease by design, and must still remove a follower that keeps it from draining.
func (g *Group) canJudge() bool { return g.primary.IsRevoked() || g.primary.HasLease() }

// tick handles the waits that no acknowledgement ends. It probes a silent follower, because a packet may be lost.
func (f *Follower) tick(canJudge bool) {
	g, m := f.group, f.group.monitor
	if !f.isOwn() && f.hasStoppedFor(probeInterval) && m.now()-f.probedAt >= probeInterval {
		f.probedAt = m.now()
		if f.progress.State == replog.Replicating {
			g.log.Probe(f.progress)
		}
	}
	if f.Waited() > m.config.catchUpLatency() {
		f.isPrompt = false
	}
	if !canJudge || (f.state == Lagging && !f.IsTimed()) { // A replica that gets no entries cannot stall.
		f.restartSample()
	}
	// If two followers stop, neither is the only one that lacks an entry.
	if f.sample.deadline == 0 && f.match < g.own().match && f.isBlocking() {
		f.sample.deadline = CheckInterval
		m.scheduleCheck(g)
	}
}

// hasStoppedFor reports whether the replica lacks an entry, and has stored none for that long.
func (f *Follower) hasStoppedFor(d time.Duration) bool {
	return f.sample.isRunning() && f.group.monitor.now()-f.progressAt >= d
}
