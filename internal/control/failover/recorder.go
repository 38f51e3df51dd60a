package failover

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

// MaxFailovers is the number of failovers that a Recorder keeps.
const MaxFailovers = 64

// Recorder keeps the recent failovers of one process. Its methods are safe for concurrent use. They do not block and
// call no other component, so Raft, gossip and leases may call them while they hold locks.
type Recorder struct {
	mu       sync.Mutex
	evidence evidence
	records  []*record // oldest first
	revision uint64    // increases with each change of a record
	totals   map[topology.DownReason]Totals
	changed  wakeup.Set
}

// record is a failover and the state that its remaining stages need.
type record struct {
	Failover
	own          Timing      // what this node has observed until the commit
	shortfalls   []shortfall // the partitions that still lack a replica
	replicatedAt time.Time   // when the last shortfall ended
}

// shortfall is a partition that has lost an in-sync replica.
type shortfall struct {
	partition int
	inSync    int // the number of in-sync replicas before the failover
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
	for _, rec := range r.records {
		if rec.advance(before.Version, after, now) {
			r.markChanged(rec)
		}
	}
	if slices.Equal(before.Nodes, after.Nodes) {
		return
	}
	if isWitness(before, after, self) {
		for _, n := range after.Nodes {
			r.applyNode(before, after, n, now)
		}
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
		if len(rec.Promotions) == 0 {
			return
		}
		rec.own = r.evidence.timing(n, now)
		if len(r.records) == MaxFailovers {
			r.records = slices.Delete(r.records, 0, 1)
		}
		r.records = append(r.records, rec)
		r.totals[rec.Cause] = r.totals[rec.Cause].withFailover()
		r.markChanged(rec)
	}
}

// newRecord describes what the failure of n has done to the partitions.
func newRecord(before, after *topology.Topology, n *topology.Node, now time.Time) *record {
	rec := &record{Failover: Failover{ID: ID{Node: n.ID, Version: n.StateIndex}, Cause: n.Reason, AppliedAt: now}}
	for i, p := range before.Partitions {
		if p.Primary == n.ID {
			rec.Promotions = append(rec.Promotions, Promotion{Partition: i})
		}
		if replica := p.Replica(n.ID); replica != nil && replica.State == topology.ReplicaInSync {
			rec.shortfalls = append(rec.shortfalls, shortfall{partition: i, inSync: before.ActiveInSync(p)})
		}
	}
	rec.advance(0, after, now)
	return rec
}

// advance records the new primaries and replicas in t, and reports whether the Failover has changed. It skips the
// partitions that have not changed after the version checked. A split keeps all indexes valid.
func (rec *record) advance(checked uint64, t *topology.Topology, now time.Time) (changed bool) {
	if len(rec.shortfalls) == 0 {
		return false // An offline partition always has a shortfall.
	}
	for i, promotion := range rec.Promotions {
		primary := t.Partitions[promotion.Partition].Primary
		if promotion.Primary != "" || primary == "" {
			continue
		}
		if !changed {
			rec.Promotions = slices.Clone(rec.Promotions) // Earlier snapshots share the slice.
			changed = true
		}
		rec.Promotions[i].Primary = primary
	}
	rec.shortfalls = slices.DeleteFunc(rec.shortfalls, func(s shortfall) bool {
		p := t.Partitions[s.partition]
		return p.Version > checked && p.Primary != "" && t.ActiveInSync(p) >= min(s.inSync, t.Config.ReplicationFactor)
	})
	if len(rec.shortfalls) > 0 {
		return changed
	}
	rec.shortfalls = nil
	rec.replicatedAt = now
	return true
}

// sinceOrigin converts a time on this node's clock to a duration of the failover. The commit links the two clocks:
// the conversion assumes that this node and the measuring node have applied it at the same moment.
func (rec *record) sinceOrigin(at time.Time) time.Duration {
	return rec.Committed + at.Sub(rec.AppliedAt)
}

// markChanged derives the last stage of rec, gives it a new revision, and wakes the subscribers.
func (r *Recorder) markChanged(rec *record) {
	if rec.IsServed && !rec.replicatedAt.IsZero() {
		rec.Replicated = max(rec.Served, rec.sinceOrigin(rec.replicatedAt))
		rec.IsReplicated = true
	}
	r.revision++
	rec.Revision = r.revision
	r.changed.Wake()
}

// CopyTiming gives a failover the Timing of another node.
func (r *Recorder) CopyTiming(id ID, timing Timing) {
	r.updateTiming(id, func(*record) Timing { return timing })
}

// UseOwnTiming gives a failover the Timing that this node has observed, unless it already has one. self is the ID of
// this node. isLate sets Timing.IsLate.
func (r *Recorder) UseOwnTiming(id ID, self string, isLate bool) {
	r.updateTiming(id, func(rec *record) Timing {
		timing := rec.Timing
		if timing.MeasuredBy == "" {
			timing = rec.own
			timing.MeasuredBy = self
		}
		timing.IsLate = isLate
		return timing
	})
}

// MarkServed records that all partitions of a failover are served now. The failover must have a Timing.
func (r *Recorder) MarkServed(id ID) {
	r.updateTiming(id, func(rec *record) Timing {
		timing := rec.Timing
		timing.Served = rec.sinceOrigin(time.Now())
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
	rec.Timing = timing
	if timing.IsServed && !timing.IsLate {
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

// Find returns a failover, and whether the Recorder has it.
func (r *Recorder) Find(id ID) (Failover, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if rec := r.find(id); rec != nil {
		return rec.Failover, true
	}
	return Failover{}, false
}

// ChangedSince returns the failovers that have changed after a revision, oldest first, and the current revision.
// Revision 0 selects all failovers.
func (r *Recorder) ChangedSince(revision uint64) (failovers []Failover, current uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, rec := range r.records {
		if rec.Revision > revision {
			failovers = append(failovers, rec.Failover)
		}
	}
	return failovers, r.revision
}

// Subscribe returns a channel of capacity 1 that is signaled after each change of a failover, and a function that
// cancels the subscription.
func (r *Recorder) Subscribe() (<-chan struct{}, func()) { return r.changed.Subscribe() }

// Totals returns the totals of every cause, including the failovers that the Recorder has dropped. The caller owns
// the result.
func (r *Recorder) Totals() map[topology.DownReason]Totals {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.totals)
}
