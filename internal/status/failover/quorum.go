package failover

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// This file records losses of quorum. A node holds a lease only while a quorum of voters renews it, so the lease is
// the evidence. Suppose that two of three nodes are killed at 0 s, and that one of them returns at 8 s. The survivor
// observes this:
//
//	-0.1 s  its last renewal         the origin
//	 0.3 s  its lease expires        Detected
//	 1.3 s  it still has no lease    the record appears, and AwaitsQuorum
//	 8.2 s  it has a new lease       Committed
//	 9.7 s  all primaries confirm    Served
//
// A node that is cut off observes the same until it reconnects. It then applies the commit that has marked it as down,
// which only a quorum can have made. Its record becomes CauseCutOff.

const (
	// minQuorumLoss is how long a node must be without a lease before it records a loss of quorum. The election after
	// a leader's failure can outlast the leases too, but not by this much, and that failover reports the delay.
	minQuorumLoss = time.Second
	// settlingTime is how long after a new lease the cluster may still discover failures that happened earlier. It is
	// twice the longest lease, which a new leader waits for once.
	settlingTime = 3 * time.Second
)

// quorumWatch follows the lease of this node. The zero value describes a process that has not had a lease yet.
type quorumWatch struct {
	firstLeaseAt time.Time
	// renewedAt and expiresAt bound the last lease. They are zero while the node wants none.
	renewedAt, expiresAt time.Time
	isMarkedDown         bool    // the cluster has ended the registration of the last lease
	lapses               uint64  // the number of records that the watch has created
	last                 *record // the latest of them, or nil
}

// LeaseRenewed records that a quorum has granted this node a lease, which began age ago and lasts for remaining.
func (r *Recorder) LeaseRenewed(age, remaining time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	r.checkQuorum(now) // A paused process has missed the call of CheckQuorum.
	q := &r.quorum
	if q.firstLeaseAt.IsZero() {
		q.firstLeaseAt = now
	}
	q.renewedAt, q.expiresAt, q.isMarkedDown = now.Add(-age), now.Add(remaining), false
	if !q.isLapsed() {
		return
	}
	rec := q.last
	timing := rec.Timing
	timing.Committed = rec.sinceOrigin(timing, now)
	if rec.Cause == CauseCutOff {
		timing.Served, timing.IsServed = timing.Committed, true
	} else {
		r.totals[rec.Cause] = r.totals[rec.Cause].withFailover()
	}
	rec.AwaitsQuorum, rec.committedAt = false, now
	rec.setTiming(timing)
	r.markChanged(rec)
}

// LeaseReleased records that this node has given up its lease, because it stops.
func (r *Recorder) LeaseReleased() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.quorum.renewedAt, r.quorum.expiresAt = time.Time{}, time.Time{}
}

// CheckQuorum records a loss of quorum if this node has been without a lease for long enough. It returns the time
// after which the caller must call it again.
func (r *Recorder) CheckQuorum() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.checkQuorum(time.Now())
}

func (r *Recorder) checkQuorum(now time.Time) (next time.Duration) {
	q := &r.quorum
	if q.expiresAt.IsZero() || q.isLapsed() {
		return minQuorumLoss
	}
	if wait := q.expiresAt.Add(minQuorumLoss).Sub(now); wait > 0 {
		return wait
	}
	r.add(q.beginLapse(r.topology, r.self))
	return minQuorumLoss
}

// IsRecovering reports whether the last loss of quorum has interrupted partitions that are not served again yet. The
// topology can look healthy in that time, because the cluster has not noticed yet which nodes are still missing.
func (r *Recorder) IsRecovering() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	last := r.quorum.last
	return last != nil && !last.IsServed && r.find(last.ID) != nil
}

// IsStarting reports whether this process has only just joined a quorum, or not yet. The cluster may then still
// discover failures that happened before the process began.
func (r *Recorder) IsStarting() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.quorum.wasStartingAt(time.Now())
}

// applyOwnAbsence handles a commit during which this process is not active.
func (r *Recorder) applyOwnAbsence() {
	r.quorum.isMarkedDown = true
	for _, rec := range r.records {
		rec.wasCutOff = true
	}
	if r.quorum.isLapsed() && r.quorum.last.Cause != CauseCutOff {
		r.quorum.last.becomeCutOff()
		r.markChanged(r.quorum.last)
	}
}

// isLapsed reports whether the last record still waits for a lease.
func (q *quorumWatch) isLapsed() bool { return q.last != nil && q.last.AwaitsQuorum }

// beginLapse returns the record of a loss of quorum that began after the last renewal. t is the last known topology.
func (q *quorumWatch) beginLapse(t *topology.Topology, self string) *record {
	q.lapses++
	expiry := q.expiresAt.Sub(q.renewedAt)
	rec := &record{committedAt: q.expiresAt, Failover: Failover{
		ID:     ID{Version: t.Version, Lapse: q.lapses},
		Timing: Timing{MeasuredBy: self, Origin: OriginLastContact, Detected: expiry, Committed: expiry},
		Cause:  CauseQuorumLost, At: q.expiresAt, AwaitsQuorum: true,
	}}
	allAccept := t.WriteRefusal(t.Partitions...).Count() == 0
	for i, p := range t.Partitions {
		if p.Primary != "" && (allAccept || t.WriteRefusal(p).Count() == 0) { // The others belong to another outage.
			rec.interrupted = append(rec.interrupted, i)
		}
	}
	rec.PartitionCount = len(rec.interrupted)
	if q.isMarkedDown {
		rec.becomeCutOff()
	}
	q.last = rec
	return rec
}

// becomeCutOff turns a loss of quorum into an outage of this node alone.
func (rec *record) becomeCutOff() {
	rec.Cause = CauseCutOff
	rec.interrupted, rec.PartitionCount, rec.Refusal = nil, 0, topology.WriteRefusal{}
}

// wasStartingAt reports whether this process had only just joined a quorum at the given time, or not yet.
func (q *quorumWatch) wasStartingAt(at time.Time) bool {
	return q.firstLeaseAt.IsZero() || at.Before(q.firstLeaseAt.Add(settlingTime))
}

// extend moves the origin of a failed node's timing back to the start of the loss of quorum in which it lies. It
// returns other timings unchanged. committedAt is when this node applied the commit.
//
// For example, a node that restarts after 8 s and wins the election sees a failover of 73 ms. The survivor knows that
// the partitions have not been served since the quorum was lost.
func (q *quorumWatch) extend(timing Timing, committedAt time.Time) Timing {
	loss := q.last
	if loss == nil || loss.Cause != CauseQuorumLost || timing.Origin == "" {
		return timing
	}
	origin := committedAt.Add(-timing.Committed)
	sinceLoss := loss.sinceOrigin(loss.Timing, origin)
	hasEnded := !loss.AwaitsQuorum && sinceLoss > loss.Committed+settlingTime
	if sinceLoss < loss.Detected || hasEnded || (loss.IsServed && sinceLoss > loss.Served) {
		return timing
	}
	timing.Origin = OriginQuorumLost
	timing.Detected += sinceLoss
	timing.Committed += sinceLoss
	if timing.IsServed {
		timing.Served += sinceLoss
	}
	return timing
}
