package failover

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// This file passes failovers on to a process that has just started, so that they outlive a rollout. That process
// inherits them: it lists them, but does not count them in its Totals.

// maxHistoryPartitions limits the partitions that all failovers of a history list together. With the longest node IDs,
// a history then has 0.8 MB, which fits into one response on the cluster port.
const maxHistoryPartitions = 4096

// History returns the failovers for another node's Inherit, newest first. The older ones may list only some of their
// partitions. It omits CauseCutOff, because the other nodes have recorded that outage as the failover of this node.
func (r *Recorder) History() (history []Failover) {
	failovers, _ := r.ChangedSince(0)
	room := maxHistoryPartitions
	for _, f := range slices.Backward(failovers) {
		if f.Cause != CauseCutOff {
			f.Partitions = f.Partitions[:min(len(f.Partitions), room)]
			room -= len(f.Partitions)
			history = append(history, f)
		}
	}
	return history
}

// Inherit adds the unknown failovers of another node's History, up to the version at which this process has registered.
// It takes only those that are served, and reports whether it has left none for a later call.
func (r *Recorder) Inherit(history []Failover, registration uint64) (isComplete bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	isComplete = true
	for _, f := range history {
		switch {
		case f.Version > registration || slices.ContainsFunc(r.records, f.isOutageOf):
		case f.IsServed:
			r.add(inheritedRecord(f, r.topology, time.Now()))
		default:
			isComplete = false
		}
	}
	return isComplete
}

// isOutageOf reports whether rec describes the same outage. Each node has its own record of a loss of quorum, and those
// can differ in their last version, or by the nodes' clocks in their time.
func (f Failover) isOutageOf(rec *record) bool {
	return f.Node == rec.Node && (f.Version == rec.Version || f.Node == "" && f.At.Sub(rec.At).Abs() < minQuorumLoss)
}

// inheritedRecord returns the record of a served failover that another node has just described. If replicas are still
// missing, it waits for all partitions of t, because it does not know which ones have lost a replica.
func inheritedRecord(f Failover, t *topology.Topology, now time.Time) *record {
	f.IsInherited = true
	rec := &record{Failover: f, committedAt: now.Add(f.Committed - f.Elapsed)}
	if f.Node != "" && !f.IsReplicated {
		for i, p := range t.Partitions {
			rec.underReplicated = append(rec.underReplicated, underReplicatedPartition{i, len(p.Replicas)})
		}
		rec.followReplication(0, t, now)
	}
	return rec
}
