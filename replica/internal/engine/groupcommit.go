package engine

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// Group commit
//
// Most of the cost of a write is per batch: a sync on each replica, and a packet in each direction. Primaries that
// send each entry immediately make small batches, and each of them starts its own syncs on the others. A busy node
// therefore holds the new entries of all its partitions, and releases them in rounds:
//
//  1. A round waits until the replicas of one held partition have stored the previous round, as in Nagle's algorithm.
//     A partition thus never waits for the acknowledgement of a node that is not its follower.
//  2. The callers of the previous round are likely to write again. The round waits until most of the usual number of
//     entries have arrived; see isRoundFull.
//  3. A log write waits for the next round of each primary that sends entries regularly. The nodes synchronize,
//     and one sync serves the rounds of all of them. The slowest node then delays the others. This step therefore
//     applies only if every node has every partition.
//
// Rounds save CPU time, but the steps of different writes no longer overlap. They pay off only if the CPU is scarce,
// if other writes arrive during the wait, and if a round trip is short. Otherwise the node delays nothing.
//
// Invariants:
//
//   - Group commit changes only when an entry is sent and written. A held entry is in the log in memory, like one that
//     waits for a slow disk and a slow link.
//   - An entry is held for at most maxRoundDelay, and a log write is delayed for at most maxLogDelay. Effects.WakeAt
//     has the earlier deadline.
//   - The entries of a partition that opens or drains are not held, nor are those that only the primary acknowledges.

// DefaultBusyCallers is the value of Config.BusyCallers in production. Eight callers are faster without group commit.
const DefaultBusyCallers = 9

const (
	// maxRoundDelay, maxFillDelay and maxLogDelay limit the three waits of group commit.
	maxRoundDelay = 5 * time.Millisecond
	maxFillDelay  = time.Millisecond
	maxLogDelay   = 2 * time.Millisecond
	// roundFill is the share of the usual entries that a round waits for.
	roundFill = 0.7
	// maxRoundEntries is the size at which a larger round would save little more.
	maxRoundEntries = 256
	// minSourceShare is the share of the recent log writes from which a primary counts as regular.
	minSourceShare = 0.5
	// minMixedWriters replaces Config.BusyCallers for the writers while a node has many readers.
	minMixedWriters = 1.5
	// The CPU is scarce from highUtilization until it falls below lowUtilization.
	// The hysteresis is needed because group commit lowers the utilization.
	highUtilization = 0.75
	lowUtilization  = 0.4
	// loadMemory is how long an observation of the load stays valid.
	loadMemory = 250 * time.Millisecond
)

// groupCommit is the state of group commit on a node. Its times are values of Engine.now.
type groupCommit struct {
	// held are the partitions with entries for the next round. The first one has waited since heldAt.
	held                   partitionQueue
	heldAt                 time.Duration
	heldEntries, heldBytes int
	// round is the number of the last round, and ownEnd is its end in this node's log.
	round  uint64
	ownEnd roundEnd

	// committed counts the entries that were committed since the last round started, most recently at committedAt.
	// inFlight is the sum of committed and heldEntries at that time, and usualEntries is its moving average.
	committed, inFlight int
	committedAt         time.Duration
	usualEntries        float64

	// proposed counts all entries. writers is a moving average of the entries that are proposed while one is in flight.
	proposed int
	writers  float64
	// fastUntil is loadMemory after the last commit that took at most maxRoundDelay. readersUntil is loadMemory after
	// the last input that completed more than Config.BusyCallers reads.
	fastUntil, readersUntil time.Duration
	cpuScarce               bool

	// own and peer.source describe the primaries that add entries to the log. expected counts those that the next log
	// write still waits for. The wait ends at logDue, which is 0 until the log has entries to write.
	own      logSource
	expected int
	logDue   time.Duration
	// logDelayed means that TakeEffects has withheld Effects.LogReady.
	logDelayed bool
}

// roundState is the state of group commit in a partition.
type roundState struct {
	// released is the last entry that the primary may send. last and commit are the indexes that groupCommit counts.
	released, last, commit uint64
	// sample is an entry whose commit is being timed, or 0. It was released at sampledAt. proposedBefore is the value
	// of groupCommit.proposed without the entries of its round.
	sample         uint64
	sampledAt      time.Duration
	proposedBefore int
}

// roundEnd is the last entry that a round has released to a node. The node stores the others before it.
type roundEnd struct {
	round, index uint64
	// follower is nil for this node, which uses replica.
	follower *replog.Follower
	replica  *replog.Replica
}

// isPending reports whether the node has yet to store the given round.
func (r *roundEnd) isPending(round uint64) bool {
	switch {
	case r.round != round || r.index == 0:
		return false
	case r.follower != nil:
		return r.follower.Match < r.index
	}
	return r.replica.Stored() < r.index
}

// logSource is a node whose primaries add entries to this node's log.
type logSource struct {
	// arrived means that it has done so since the last log write started.
	// expected means that the next one waits for it.
	arrived, expected bool
	// share is a moving average of the log writes that have had its entries.
	share float64
}

// movingAverage returns an exponential moving average after one more sample.
func movingAverage(average float64, sample int) float64 { return average + (float64(sample)-average)/8 }

// SetCPUUtilization reports how much of the CPU time that the node could use was recently in use, from 0 to 1.
// The value matters only while HasConcurrentWrites is true.
func (e *Engine) SetCPUUtilization(utilization float64) {
	g := &e.group
	g.cpuScarce = utilization >= highUtilization || (g.cpuScarce && utilization >= lowUtilization)
}

// isBusy reports whether the node uses group commit.
func (e *Engine) isBusy() bool { return e.group.cpuScarce && e.HasConcurrentWrites() }

// HasConcurrentWrites reports whether enough fast writes overlap for group commit. Next to many readers, a few writers
// suffice, because their syncs take CPU time from the reads.
func (e *Engine) HasConcurrentWrites() bool {
	g := &e.group
	if e.config.BusyCallers == 0 || e.now >= g.fastUntil {
		return false
	}
	return g.writers > float64(e.config.BusyCallers) || (g.writers > minMixedWriters && e.now < g.readersUntil)
}

// holdOrRelease decides whether the new entries of a primary wait for the next round.
func (e *Engine) holdOrRelease(p *partition) {
	g, primary := &e.group, p.primary
	r := &primary.round
	last := p.lastIndex()
	if !primary.open || primary.revoked || len(primary.awaitingLog) > 0 {
		if r.released < last {
			g.logDue = e.now
		}
		*r = roundState{released: last, last: last, commit: last}
		return
	}
	e.observeCommit(p)
	if r.last == last {
		return
	}
	entries := int(last - r.last) //#nosec G115 -- the entries are in memory
	bytes := p.log().Bytes(r.last, last)
	r.last = last
	g.proposed += entries
	if !e.isBusy() {
		e.release(p, entries)
		return
	}
	if g.held.len() == 0 {
		g.heldAt = e.now
	}
	g.held.push(p.index)
	g.heldEntries += entries
	g.heldBytes += bytes
}

// release makes a primary send and log all its entries. The node releases roundEntries entries together.
func (e *Engine) release(p *partition, roundEntries int) {
	g, r := &e.group, &p.primary.round
	r.released = p.lastIndex()
	if r.sample == 0 {
		r.sample = r.released
		r.sampledAt = e.now
		r.proposedBefore = g.proposed - roundEntries
	}
	g.observeEntries(&g.own)
}

// lastReleased returns the last entry that does not wait for a round.
func (p *partition) lastReleased() uint64 {
	if p.primary == nil {
		return p.lastIndex()
	}
	return p.primary.round.released
}

// observeCommit measures the load if a primary has committed more entries.
func (e *Engine) observeCommit(p *partition) {
	g, r := &e.group, &p.primary.round
	commit := p.replica.Commit()
	if commit <= r.commit {
		return
	}
	g.committed += int(commit - r.commit) //#nosec G115 -- the entries are in memory
	g.committedAt = e.now
	g.inFlight = g.committed + g.heldEntries
	r.commit = commit
	if r.sample == 0 || commit < r.sample {
		return
	}
	r.sample = 0
	// A slow commit overlaps with many writes even if they have one caller.
	if e.now-r.sampledAt <= maxRoundDelay {
		g.fastUntil = e.now + loadMemory
		g.writers = movingAverage(g.writers, g.proposed-r.proposedBefore)
	}
}

// observeReaders measures the load from the reads that have just completed. Each of them has its own caller.
func (e *Engine) observeReaders() {
	reads := 0
	for _, op := range e.effects.Completed {
		if op.Request.Op == protocol.OpGet {
			reads++
		}
	}
	if reads > e.config.BusyCallers {
		e.group.readersUntil = e.now + loadMemory
	}
}

// advanceGroupCommit starts the round and the log write that are due, and sets Effects.WakeAt for the others.
func (e *Engine) advanceGroupCommit() {
	g := &e.group
	e.observeReaders()
	if !e.isBusy() {
		g.committed = 0
	}
	if g.held.len() > 0 {
		if due := e.roundDue(); e.now < due {
			e.wakeAt(due)
		} else {
			e.startRound()
		}
	}
	if e.delaysLogWrite() {
		e.wakeAt(g.logDue)
		e.effects.LogReady = false
		g.logDelayed = true
	} else if g.logDelayed {
		e.effects.LogReady = true
		g.logDelayed = false
	}
}

// roundDue returns when the next round starts, unless another input comes first.
func (e *Engine) roundDue() time.Duration {
	g := &e.group
	latest := g.heldAt + maxRoundDelay
	switch {
	case !e.isBusy() || g.heldEntries >= maxRoundEntries || g.heldBytes >= e.config.quantumBytes():
		return e.now
	case g.ownEnd.isPending(g.round) || !slices.ContainsFunc(g.held.items, e.hasIdleFollowers):
		return latest
	case !g.isRoundFull():
		return min(g.committedAt+maxFillDelay, latest)
	}
	return e.now
}

// isRoundFull reports whether the next round should stop waiting for callers.
//
// A node's share of the callers varies, and the node with the smallest share would delay all others. If its log waits
// only for its own round, half as many new entries as it has just committed are therefore enough. Without that
// minimum, a late node would start its rounds before its callers return, and would stay out of step.
func (g *groupCommit) isRoundFull() bool {
	isLast := g.logDue != 0 && g.expected == 1 && g.own.expected
	sinceCommit := g.committed + g.heldEntries - g.inFlight
	return float64(g.heldEntries) >= roundFill*g.usualEntries || (isLast && 2*sinceCommit >= g.committed)
}

// hasIdleFollowers reports whether the required followers of a partition have stored the last round.
func (e *Engine) hasIdleFollowers(index int) bool {
	p := e.partition(index)
	if p == nil || p.primary == nil {
		return true
	}
	return !slices.ContainsFunc(p.primary.followers(), func(m *member) bool {
		return m.follower.Required && m.peer.roundEnd.isPending(e.group.round)
	})
}

// startRound releases all held entries.
func (e *Engine) startRound() {
	g := &e.group
	entries := g.heldEntries
	g.round++
	g.usualEntries = movingAverage(g.usualEntries, g.inFlight)
	g.committed = 0
	g.heldEntries = 0
	g.heldBytes = 0
	for range g.held.len() {
		p := e.partition(g.held.pop())
		if p == nil || p.lastReleased() == p.lastIndex() {
			continue
		}
		e.release(p, entries)
		g.ownEnd = roundEnd{round: g.round, index: p.lastIndex(), replica: p.replica}
		for _, m := range p.primary.followers() {
			if m.follower.Required {
				m.peer.roundEnd = roundEnd{round: g.round, index: p.lastIndex(), follower: m.follower}
			}
		}
		e.scheduleWork(p)
	}
}

// observeEntries records that a source has added entries to the log.
func (g *groupCommit) observeEntries(source *logSource) {
	source.arrived = true
	if source.expected {
		source.expected = false
		g.expected--
	}
}

// delaysLogWrite reports whether the next log write waits for the round of another primary.
func (e *Engine) delaysLogWrite() bool {
	g := &e.group
	waits := g.expected > 0 && e.now < g.logDue && e.wal.inFlight == nil && e.isBusy()
	return waits && len(e.topology.Nodes) <= e.topology.Config.ReplicationFactor
}

// expectSources chooses the primaries that the next log write waits for. Call it when a log write starts.
func (e *Engine) expectSources() {
	g := &e.group
	g.logDue = 0
	if e.wal.unwritten.len() > 0 {
		g.logDue = e.now // The batch is full.
	}
	g.expected = 0
	g.expect(&g.own)
	for _, id := range e.peerOrder {
		g.expect(&e.peers[id].source)
	}
}

func (g *groupCommit) expect(source *logSource) {
	sample := 0
	if source.arrived {
		sample = 1
	}
	source.share = movingAverage(source.share, sample)
	source.arrived = false
	source.expected = source.share > minSourceShare
	if source.expected {
		g.expected++
	}
}
