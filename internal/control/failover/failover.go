// Package failover records the failovers that a node witnesses, and how long their stages took. It only observes.
// No decision of the cluster depends on it.
//
// A failover is a commit that marks a node as down while that node is the primary of a partition. Another node
// witnesses it if that node is active both before and after the commit. A node that replays its log after a restart
// is not active, so it does not report old failovers again.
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

	"github.com/skshohagmiah/clusterkit/topology"
)

// ID identifies a failover on all its witnesses.
type ID struct {
	// Node is the ID of the failed node.
	Node string `json:"node"`
	// Version is the topology version that marked the node as down.
	Version uint64 `json:"version"`
}

// Origin names the event from which the durations of a failover count. No survivor observes the failure itself.
type Origin string

const (
	// OriginLastContact is the last lease message from the failed node. The node failed after it sent that message,
	// so the durations are upper bounds.
	OriginLastContact Origin = "last_contact"
	// OriginConnectionClosed is the first report that a crash link of the failed process has closed. The kernel frees
	// the memory of a process first, so the durations omit that time.
	OriginConnectionClosed Origin = "connection_closed"
	// OriginElection is the election of a leader that has never heard from the failed node. The node failed earlier.
	OriginElection Origin = "election"
	// OriginCommit is the commit itself, on a witness that has observed nothing else.
	OriginCommit Origin = "commit"
)

// PrecedesFailure reports whether durations from this origin are upper bounds. Otherwise they are lower bounds.
func (o Origin) PrecedesFailure() bool { return o == OriginLastContact }

// Timing holds the durations that one node has measured. They all count from Origin. The JSON form is part of the
// cluster protocol.
type Timing struct {
	// MeasuredBy is the ID of that node. It is empty in the zero Timing, which means that none is known yet.
	MeasuredBy string `json:"measured_by"`
	Origin     Origin `json:"origin"`
	// Detected lasts until the node had evidence of the failure, and Committed until it applied the failover.
	Detected  time.Duration `json:"detected"`
	Committed time.Duration `json:"committed"`
	// Served lasts until every partition had a primary that confirmed that it serves. It is valid only if IsServed.
	Served   time.Duration `json:"served"`
	IsServed bool          `json:"is_served"`
	// IsLate is true if the node did not start to ask the primaries at the commit. Served is then too long.
	IsLate bool `json:"is_late,omitempty"`
}

// Promotion names the successor of a failed primary.
type Promotion struct {
	// Partition is the index of the partition.
	Partition int
	// Primary is the ID of the partition's next primary. It is empty while the partition is offline.
	Primary string
}

// Failover is what a witness knows about one failover. It is a snapshot, and the caller must not modify its slice.
type Failover struct {
	ID
	Timing
	// Cause is the reason that the commit gives.
	Cause topology.DownReason
	// AppliedAt is when this node applied the commit.
	AppliedAt time.Time
	// Promotions lists the partitions whose primary was the failed node, in index order.
	Promotions []Promotion
	// Replicated lasts until each partition with a replica on the failed node had as many in-sync replicas as before.
	// It counts from Origin, is at least Served, and is valid only if IsReplicated.
	Replicated   time.Duration
	IsReplicated bool
	// Revision is the Recorder's revision at the last change of this failover.
	Revision uint64
}

// Offline returns the number of partitions that have had no primary since the failover.
func (f Failover) Offline() int {
	offline := 0
	for _, p := range f.Promotions {
		if p.Primary == "" {
			offline++
		}
	}
	return offline
}
