package topology

import (
	"slices"
	"time"
)

// MaxRideThrough is the upper limit of Node.RideThrough.
const MaxRideThrough = time.Minute

// Straggler is a process that the cluster has marked as down without proof of its exit, and whose jobs and locks may
// still be running. Its lease has ended, but such work continues for Node.RideThrough without a lease.
//
// Suppose that node-3 loses its network, and is marked as down 0.5 s later. Its partitions get new primaries, which
// serve requests immediately. Their jobs wait, and so do the callers that want its locks. About 3 s later the leader
// removes the straggler from the topology, and they start.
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
	// Partitions has the sorted indexes of the partitions in which it may still run jobs. A split adds the children.
	Partitions []int `json:",omitempty"`
}

// IsStraggler reports whether the jobs and locks of a node's registration may still be running, although the
// registration has ended.
func (t *Topology) IsStraggler(nodeID string, registration uint64) bool {
	return slices.ContainsFunc(t.Stragglers, func(s Straggler) bool {
		return s.Node == nodeID && s.Registration == registration
	})
}

// JobsWaitFor returns the ID of a node that may still run jobs in the partition as a former primary, or "" if the
// current primary may start its own.
func (t *Topology) JobsWaitFor(partition int) string {
	for _, s := range t.Stragglers {
		if _, found := slices.BinarySearch(s.Partitions, partition); found {
			return s.Node
		}
	}
	return ""
}
