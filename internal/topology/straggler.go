package topology

import (
	"slices"
	"time"
)

// MaxRideThrough is the upper limit of Node.RideThrough.
const MaxRideThrough = time.Minute

// GapTolerance is how long after its last renewal a node takes a missing lease for a gap, and not for the loss of its
// quorum. It matters only for leases that are shorter than this. It covers a retransmission by TCP, which takes 200 ms
// on Linux, and is below the default lease.
const GapTolerance = 300 * time.Millisecond

// StopMargin is the least time between the cancellation of a straggler's work and the start of its successors.
const StopMargin = 100 * time.Millisecond

// Straggler is a process that the cluster has marked as down without proof of its exit, and whose jobs and locks may
// still be running. Its lease has ended, but such work continues for Node.RideThrough without a lease.
//
// Suppose that node-3 loses its network, and is marked as down 0.5 s later. Its partitions get new primaries, which
// serve requests immediately. Their jobs wait, and so do the callers that want its locks. About 3 s later the leader
// removes the straggler from the topology, and they start.
//
// A node without a ride-through is a straggler too, because its work continues through a gap; see GapTolerance. It has
// asked that its handlers never overlap with their successors, so the routed requests of its partitions wait as well.
//
// A Straggler inside a Topology is immutable.
type Straggler struct {
	// Node is the ID of the node. Its record may have been replaced or removed since.
	Node string
	// Process identifies the process that may still be running.
	Process Incarnation
	// Registration is the Node.StateIndex at which that process became active.
	Registration uint64
	// RideThrough is the Node.RideThrough of that process.
	RideThrough time.Duration
	// Partitions has the sorted indexes of the partitions whose work waits for it. A split adds the children.
	Partitions []int `json:",omitempty"`
}

// MaxWorkTime returns how long the straggler's work may outlast its lease, on its own clock.
func (s Straggler) MaxWorkTime() time.Duration { return max(s.RideThrough, GapTolerance) }

// Delays reports whether work of the given kind waits for the straggler, in its Partitions.
func (s Straggler) Delays(kind WorkloadKind) bool { return kind != WorkloadRoute || s.RideThrough == 0 }

// IsStraggler reports whether the jobs and locks of a node's registration may still be running, although the
// registration has ended.
func (t *Topology) IsStraggler(nodeID string, registration uint64) bool {
	return slices.ContainsFunc(t.Stragglers, func(s Straggler) bool {
		return s.Node == nodeID && s.Registration == registration
	})
}

// HasEnded reports whether the node that became active at the index registration has since failed, stopped or left.
// It is false if t is older than that.
func (t *Topology) HasEnded(nodeID string, registration uint64) bool {
	n := t.Node(nodeID)
	return t.Version >= registration && (n == nil || n.StateIndex > registration)
}

// WorkWaitsFor returns the ID of a former primary of the partition for which work of the given kind must wait, or "" if
// the current primary may start it.
func (t *Topology) WorkWaitsFor(kind WorkloadKind, partition int) string {
	for _, s := range t.Stragglers {
		if _, found := slices.BinarySearch(s.Partitions, partition); found && s.Delays(kind) {
			return s.Node
		}
	}
	return ""
}
