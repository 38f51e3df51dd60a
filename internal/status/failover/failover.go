// Package failover records the outages that a node witnesses, and how long their stages took. It only observes.
// No decision of the cluster depends on it.
//
// The usual outage is the failure of a node. Suppose that node-3 crashes while it is the primary of 13 partitions. A
// commit marks it as down and names new primaries, and 20 ms after the crash they all confirm that they accept writes.
// The partitions are then served. A new primary is not enough: a partition that is left with too few in-sync replicas
// refuses writes, so its failover lasts until a copy has finished.
//
// Another node witnesses that failover if it is active both before and after the commit. A node that replays its log
// after a restart is not active, so it does not record old failovers again. It inherits them. See history.go.
//
// A loss of quorum has no commit. Each node notices it when its own lease is not renewed, and records it as a
// [Failover] of its own. See quorum.go.
//
// # Clocks
//
// No duration is a difference between the clocks of two machines. One node measures a [Timing] on its monotonic
// clock. That is normally the Raft leader, because only the leader hears from every node. The other witnesses copy
// its durations. If the leader is not a witness, each witness measures a Timing from its own observations.
//
// Full replication can take hours, and the leader may change in that time. Each witness therefore times that stage
// itself, from the moment at which it applied the commit.
package failover

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// ID identifies a failover. The ID of a failed node's failover is the same on all its witnesses.
type ID struct {
	// Node is the ID of the failed node. It is empty for a loss of quorum.
	Node string `json:"node"`
	// Version is the topology version that marked the node as down, or the last one before the loss of quorum.
	Version uint64 `json:"version"`
	// Lapse numbers the times that this process has been without a quorum, from 1. It is 0 for a failed node.
	Lapse uint64 `json:"-"`
}

// Cause is the reason for a failover. For a failed node, it is the [topology.DownReason] that the commit gives.
type Cause string

const (
	// CauseQuorumLost means that this node could not reach a quorum. Until it reaches one again, it cannot tell
	// whether the other nodes have one.
	CauseQuorumLost Cause = "quorum_lost"
	// CauseCutOff replaces CauseQuorumLost when this node learns that the cluster has marked it as down. The other
	// nodes had a quorum then, and they report the failover of this node.
	CauseCutOff Cause = "cut_off"
)

// Origin names the event from which the durations of a failover count. No survivor observes the failure itself.
type Origin string

const (
	// OriginLastContact is the last lease message from the failed node, or the last lease that a quorum granted. The
	// failure happened after that, so the durations are upper bounds.
	OriginLastContact Origin = "last_contact"
	// OriginConnectionClosed is the first report that a crash link of the failed process has closed. The kernel frees
	// the memory of a process first, so the durations omit that time.
	OriginConnectionClosed Origin = "connection_closed"
	// OriginQuorumLost is the start of a loss of quorum that has delayed the failover. The partitions have not been
	// served since, but the node may have failed up to one lease earlier.
	OriginQuorumLost Origin = "quorum_lost"
	// OriginElection is the election of a leader that has never heard from the failed node. The node failed earlier.
	OriginElection Origin = "election"
	// OriginCommit is the commit itself, on a witness that has observed nothing else. The node may have failed any
	// time before.
	OriginCommit Origin = "commit"
)

// Bound says how the durations of a Timing relate to the real ones.
type Bound string

const (
	// BoundUpper means that the real durations are not longer.
	BoundUpper Bound = "upper"
	// BoundLower means that the real durations are not shorter.
	BoundLower Bound = "lower"
	// BoundNone means that the real durations may be shorter or longer.
	BoundNone Bound = "none"
)

// Timing holds the durations that one node has measured. They all count from Origin. The JSON form is part of the
// cluster protocol.
type Timing struct {
	// MeasuredBy is the ID of that node. It is empty in the zero Timing, which means that none is known yet.
	MeasuredBy string `json:"measured_by"`
	Origin     Origin `json:"origin"`
	// Detected lasts until the node had evidence of the failure, and Committed until it applied the failover.
	// In a loss of quorum, they last until the node's lease expired, and until it had a new one.
	Detected  time.Duration `json:"detected"`
	Committed time.Duration `json:"committed"`
	// Served lasts until all partitions accepted writes, and their primaries had confirmed it. It is valid only if
	// IsServed.
	Served   time.Duration `json:"served"`
	IsServed bool          `json:"is_served"`
	// IsLate is true if the node asked the primaries so late that Served may be far too long.
	IsLate bool `json:"is_late,omitempty"`
}

// Bound returns the relation of the durations to the real ones, or "" for the zero Timing.
func (t Timing) Bound() Bound {
	switch {
	case t.Origin == "":
		return ""
	case t.Origin == OriginLastContact:
		return BoundUpper
	case t.IsLate || t.Origin == OriginQuorumLost:
		return BoundNone
	}
	return BoundLower
}

// isAccurate reports whether Served is close enough to the real duration for the histogram.
func (t Timing) isAccurate() bool { return !t.IsLate && t.Origin != OriginCommit }

// Partition is a partition that a failed node has interrupted.
type Partition struct {
	// Index is the index of the partition.
	Index int `json:"index"`
	// OldPrimary is the ID of its primary before the commit. NewPrimary is the ID of the first one after it, and is
	// empty while the partition is offline. They are equal if the partition has lost only a follower.
	OldPrimary string `json:"old_primary"`
	NewPrimary string `json:"new_primary"`
}

// Failover is what a witness knows about one outage. It is a snapshot, and the caller must not modify its slice.
// The JSON form is part of the cluster protocol.
type Failover struct {
	ID
	Timing
	Cause Cause `json:"cause"`
	// At is when this node applied the commit. In a loss of quorum, it is when the node's lease expired.
	At time.Time `json:"at"`
	// AwaitsQuorum is true until a loss of quorum has ended. Timing.Committed is not valid before that.
	AwaitsQuorum bool `json:"-"`
	// PartitionCount is the number of partitions that the failover waits for. A failed node interrupts those whose
	// primary it was, and those that refuse writes without its replica. A loss of quorum interrupts all that
	// accepted writes before.
	PartitionCount int `json:"partition_count"`
	// Partitions lists them for a failed node, in index order. It is empty for a loss of quorum.
	Partitions []Partition `json:"partitions"`
	// Refusal counts those that refuse writes now. It is zero once the failover is served.
	Refusal topology.WriteRefusal `json:"-"`
	// Elapsed is the time from the origin until the snapshot.
	Elapsed time.Duration `json:"elapsed"`
	// Replicated lasts until each partition with a replica on the failed node had as many in-sync replicas as before.
	// It counts from Origin, is at least Served, and is valid only if IsReplicated. A loss of quorum has no such stage.
	Replicated   time.Duration `json:"replicated"`
	IsReplicated bool          `json:"is_replicated"`
	// IsInherited is true if this process has the failover from another node's History.
	IsInherited bool `json:"-"`
	// Revision is the Recorder's revision at the last change of this failover.
	Revision uint64 `json:"-"`
}

// RefusalAmong counts the partitions with the given indexes that refuse writes in t. A split keeps all indexes valid.
func RefusalAmong(t *topology.Topology, indexes []int) topology.WriteRefusal {
	partitions := make([]*topology.Partition, len(indexes))
	for i, index := range indexes {
		partitions[i] = t.Partitions[index]
	}
	return t.WriteRefusal(partitions...)
}
