package failover

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// MaxFailovers is the number of failovers that a Recorder keeps.
const MaxFailovers = 64

// Recorder keeps the recent failovers of one process. Its methods are safe for concurrent use. They do not block and
// call no other component, so Raft, gossip and leases may call them while they hold locks.
type Recorder struct {
	mu       sync.Mutex
	evidence evidence
	quorum   quorumWatch
	topology *topology.Topology // the last one applied, or nil
	self     string             // this node's ID, once it has registered
	records  []*record          // oldest first
	revision uint64             // increases with each change of a record
	totals   map[Cause]Totals
	changed  wakeup.Set
}

// NewRecorder returns an empty Recorder.
func NewRecorder() *Recorder {
	return &Recorder{evidence: newEvidence(), totals: newTotals()}
}

// PingReceived records a lease ping from the leader with the given UUID.
func (r *Recorder) PingReceived(leader string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.evidence.recordPing(leader, time.Now())
}

// PingsStopped records that the last leader's pings have timed out.
func (r *Recorder) PingsStopped() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.evidence.leader != "" {
		r.evidence.recordTimeout(r.evidence.leader, time.Now())
	}
}

// Elected records that this node has become the leader.
func (r *Recorder) Elected() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.evidence.leader = ""
	r.evidence.electedAt = time.Now()
}

// LeaseRequested records a lease request from the node with the given UUID.
func (r *Recorder) LeaseRequested(uuid string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.evidence.recordContact(uuid, time.Now())
}

// LeaseEnded records that the lease of the node with the given UUID has expired.
func (r *Recorder) LeaseEnded(uuid string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.evidence.recordTimeout(uuid, time.Now())
}

// CrashConfirmed records that enough crash links of a process have closed. age is the time since the first report.
func (r *Recorder) CrashConfirmed(process topology.Incarnation, age time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	r.evidence.crashes[process] = crash{firstReportAt: now.Add(-age), confirmedAt: now}
}

// Apply records the change between two consecutive topologies of the process self.
func (r *Recorder) Apply(before, after *topology.Topology, self topology.Incarnation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	r.checkQuorum(now)
	r.topology = after
	for _, rec := range r.records {
		if rec.advance(before.Version, after, now) {
			r.markChanged(rec)
		}
	}
	if slices.Equal(before.Nodes, after.Nodes) {
		return
	}
	if n := after.NodeByUUID(self.UUID); n != nil {
		r.self = n.ID
	}
	if isWitness(before, after, self) {
		for _, n := range after.Nodes {
			r.applyNode(before, after, n, now)
		}
	} else {
		r.applyOwnAbsence()
	}
	r.evidence.retainActive(after)
}

// isWitness reports whether a process has the same registration in both topologies.
func isWitness(before, after *topology.Topology, self topology.Incarnation) bool {
	n := after.NodeByUUID(self.UUID)
	return n != nil && n.Process() == self && n.State == topology.NodeActive && n.StateIndex <= before.Version
}

// applyNode records the registration or the failover of n, which is a node of after.
func (r *Recorder) applyNode(before, after *topology.Topology, n *topology.Node, now time.Time) {
	switch {
	case n.StateIndex <= before.Version:
	case n.State == topology.NodeActive:
		r.evidence.recordContact(n.UUID, now) // The node may fail before its first lease request.
	default:
		rec := newRecord(before, after, n, now)
		if rec.PartitionCount == 0 {
			return
		}
		rec.own = r.evidence.timing(n, now)
		if !r.evidence.hasHeardFrom(n) && r.quorum.wasStartingAt(now.Add(-rec.own.Committed)) {
			rec.own = Timing{Origin: OriginCommit} // The node may have failed long before this process started.
		}
		r.totals[rec.Cause] = r.totals[rec.Cause].withFailover()
		r.add(rec)
	}
}

// add inserts a record in the order of the log, and drops the oldest one if there are too many.
func (r *Recorder) add(rec *record) {
	r.records = append(r.records, rec)
	slices.SortStableFunc(r.records, func(a, b *record) int {
		return cmp.Or(cmp.Compare(a.Version, b.Version), cmp.Compare(b.Node, a.Node)) // A loss of quorum comes last.
	})
	r.records = slices.Delete(r.records, 0, max(0, len(r.records)-MaxFailovers))
	r.markChanged(rec)
}

// markChanged derives the last stage of rec, gives it a new revision, and wakes the subscribers.
func (r *Recorder) markChanged(rec *record) {
	if rec.IsServed && !rec.replicatedAt.IsZero() {
		rec.Replicated = max(rec.Served, rec.sinceOrigin(rec.Timing, rec.replicatedAt))
		rec.IsReplicated = true
	}
	r.revision++
	rec.Revision = r.revision
	r.changed.Wake()
}

// CopyTiming gives a failover the Timing of another node. If a loss of quorum has delayed the failover, and that node
// does not know it, the durations become longer by the delay.
func (r *Recorder) CopyTiming(id ID, timing Timing) {
	r.updateTiming(id, func(rec *record) Timing { return r.quorum.extend(timing, rec.committedAt) })
}

// UseOwnTiming gives a failover the Timing that this node has observed, unless it already has one. The caller asks the
// primaries next. hasWaited reports whether it has waited for another node's Timing first.
func (r *Recorder) UseOwnTiming(id ID, hasWaited bool) {
	r.updateTiming(id, func(rec *record) Timing {
		timing := r.bestTiming(rec)
		timing.IsLate = hasWaited && rec.isLateAt(time.Now(), timing)
		return timing
	})
}

// bestTiming returns the Timing of rec. If it has none yet, it returns what this node has observed.
func (r *Recorder) bestTiming(rec *record) Timing {
	if rec.MeasuredBy != "" {
		return rec.Timing
	}
	timing := r.quorum.extend(rec.own, rec.committedAt)
	timing.MeasuredBy = r.self
	return timing
}

// MarkServed records that all partitions of a failover are served now. The failover must have a Timing.
func (r *Recorder) MarkServed(id ID) {
	r.updateTiming(id, func(rec *record) Timing {
		timing := rec.Timing
		timing.Served = rec.sinceOrigin(timing, time.Now())
		timing.IsServed = true
		return timing
	})
}

// updateTiming replaces the Timing of a failover. It ignores an unknown failover, and one that is already served.
func (r *Recorder) updateTiming(id ID, next func(*record) Timing) {
	r.mu.Lock()
	defer r.mu.Unlock()
	rec := r.find(id)
	if rec == nil || rec.IsServed {
		return
	}
	timing := next(rec)
	if timing == rec.Timing {
		return
	}
	rec.setTiming(timing)
	if timing.IsServed && timing.isAccurate() {
		r.totals[rec.Cause] = r.totals[rec.Cause].withDuration(timing.Served)
	}
	r.markChanged(rec)
}

func (r *Recorder) find(id ID) *record {
	i := slices.IndexFunc(r.records, func(rec *record) bool { return rec.ID == id })
	if i < 0 {
		return nil
	}
	return r.records[i]
}

// snapshot returns the Failover of rec as of now.
func (r *Recorder) snapshot(rec *record) Failover {
	f := rec.Failover
	f.Elapsed = rec.sinceOrigin(r.bestTiming(rec), time.Now())
	return f
}

// Find returns a failover, and whether the Recorder has it.
func (r *Recorder) Find(id ID) (Failover, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if rec := r.find(id); rec != nil {
		return r.snapshot(rec), true
	}
	return Failover{}, false
}

// Interrupted returns the indexes of the partitions that a failover waits for, or nil if it is served or unknown. The
// caller must not modify the result.
func (r *Recorder) Interrupted(id ID) []int {
	r.mu.Lock()
	defer r.mu.Unlock()
	if rec := r.find(id); rec != nil {
		return rec.interrupted
	}
	return nil
}

// ChangedSince returns the failovers that have changed after a revision, oldest first, and the current revision.
// Revision 0 selects all failovers.
func (r *Recorder) ChangedSince(revision uint64) (failovers []Failover, current uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, rec := range r.records {
		if rec.Revision > revision {
			failovers = append(failovers, r.snapshot(rec))
		}
	}
	return failovers, r.revision
}

// Subscribe returns a channel of capacity 1 that is signaled after each change of a failover, and a function that
// cancels the subscription. The receivers are timing.Stopwatch and the event streams of the HTTP API.
func (r *Recorder) Subscribe() (<-chan struct{}, func()) { return r.changed.Subscribe() }

// Totals returns the totals of every cause, including the failovers that the Recorder has dropped. The caller owns
// the result.
func (r *Recorder) Totals() map[Cause]Totals {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.totals)
}
