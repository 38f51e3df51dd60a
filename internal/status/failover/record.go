package failover

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// lateDivisor limits the delay with which a node may ask the primaries to a tenth of the duration that it measures.
// A delay of 100 ms makes a failover of 20 ms meaningless, but not an outage of a minute.
const lateDivisor = 10

// record is a failover and the state that its remaining stages need. Its methods read no clock.
type record struct {
	Failover
	own         Timing    // what this node has observed until the commit
	committedAt time.Time // when Timing.Committed ends on this node's clock
	interrupted []int     // the indexes of the partitions that the failover waits for; nil once it is served
	acceptingAt time.Time // when the topology last began to let all those partitions accept writes
	wasCutOff   bool      // this node has been down since the commit, so it has applied other commits late

	underReplicated []underReplicatedPartition // the partitions that still lack a replica
	replicatedAt    time.Time                  // when the last of them regained it
}

// underReplicatedPartition is a partition that has lost an in-sync replica.
type underReplicatedPartition struct {
	index  int
	inSync int // the number of in-sync replicas before the failover
}

// newRecord describes what the failure of n has done to the partitions.
func newRecord(before, after *topology.Topology, n *topology.Node, now time.Time) *record {
	rec := &record{
		Failover:    Failover{ID: ID{Node: n.ID, Version: n.StateIndex}, Cause: Cause(n.Reason), At: now},
		committedAt: now, acceptingAt: now,
	}
	for i, p := range before.Partitions {
		replica := p.Replica(n.ID)
		if replica == nil {
			continue
		}
		// A learner counts too, because a primary can evict a silent follower before the cluster marks it as down.
		if p.Primary == n.ID || after.WriteRefusal(after.Partitions[i]).Count() > 0 {
			rec.interrupted = append(rec.interrupted, i)
			rec.Partitions = append(rec.Partitions, Partition{Index: i, OldPrimary: p.Primary})
		}
		if replica.State == topology.ReplicaInSync {
			partition := underReplicatedPartition{index: i, inSync: before.ActiveInSync(p)}
			rec.underReplicated = append(rec.underReplicated, partition)
		}
	}
	rec.PartitionCount = len(rec.interrupted)
	if len(rec.underReplicated) == 0 {
		rec.replicatedAt = now
	}
	rec.advance(0, after, now)
	return rec
}

// advance follows the partitions into t, and reports whether the Failover has changed. checked is the version that the
// previous call has seen.
func (rec *record) advance(checked uint64, t *topology.Topology, now time.Time) (changed bool) {
	if !rec.IsServed {
		changed = rec.followPrimaries(t)
		changed = rec.followRefusal(t, now) || changed
	}
	return rec.followReplication(checked, t, now) || changed
}

// followPrimaries records the first primary of each partition that was offline.
func (rec *record) followPrimaries(t *topology.Topology) (changed bool) {
	for i, p := range rec.Partitions {
		primary := t.Partitions[p.Index].Primary
		if p.NewPrimary != "" || primary == "" {
			continue
		}
		if !changed {
			rec.Partitions = slices.Clone(rec.Partitions) // Earlier snapshots share the slice.
			changed = true
		}
		rec.Partitions[i].NewPrimary = primary
	}
	return changed
}

// followRefusal counts the partitions that refuse writes. The count can rise again, when a second node fails.
func (rec *record) followRefusal(t *topology.Topology, now time.Time) (changed bool) {
	refusal := RefusalAmong(t, rec.interrupted)
	if refusal == rec.Refusal {
		return false
	}
	rec.Refusal = refusal
	if refusal.Count() == 0 {
		rec.acceptingAt = now
	}
	return true
}

// followReplication reports whether the last partition has regained its replicas. It skips the partitions that
// have not changed after the version checked.
func (rec *record) followReplication(checked uint64, t *topology.Topology, now time.Time) (ended bool) {
	if len(rec.underReplicated) == 0 {
		return false
	}
	rec.underReplicated = slices.DeleteFunc(rec.underReplicated, func(s underReplicatedPartition) bool {
		p := t.Partitions[s.index]
		return p.Version > checked && p.Primary != "" && t.ActiveInSync(p) >= min(s.inSync, t.Config.ReplicationFactor)
	})
	if len(rec.underReplicated) > 0 {
		return false
	}
	rec.underReplicated = nil
	rec.replicatedAt = now
	return true
}

// sinceOrigin converts a time on this node's clock to a duration of a timing. The commit links the two clocks:
// the conversion assumes that this node and the measuring node have applied it at the same moment.
func (rec *record) sinceOrigin(timing Timing, at time.Time) time.Duration {
	return timing.Committed + at.Sub(rec.committedAt)
}

// isLateAt reports whether a node that starts to ask the primaries now is too late to measure the failover.
func (rec *record) isLateAt(now time.Time, timing Timing) bool {
	if rec.Refusal.Count() > 0 {
		return false
	}
	return rec.wasCutOff || now.Sub(rec.acceptingAt) > rec.sinceOrigin(timing, now)/lateDivisor
}

// setTiming replaces the Timing. A served failover no longer follows its partitions.
func (rec *record) setTiming(timing Timing) {
	rec.Timing = timing
	if timing.IsServed {
		rec.interrupted = nil
		rec.Refusal = topology.WriteRefusal{}
	}
}
