package pool

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// Timeouts count ticks, not elapsed time. A ticker drops ticks while this process is paused, so the pause does not
// count against its peers.
const (
	tick = 500 * time.Millisecond
	// silenceTicks without a heartbeat close the connections to a peer. Package rpc waits as long.
	silenceTicks = 6
	// connectTicks without a connection for the heartbeat make a peer count as disconnected. The cluster usually
	// marks a crashed node as down sooner, so that it never counts.
	connectTicks = 2
	// idleTicks without a connection end the heartbeat.
	idleTicks = 20
)

// Status is what the cluster has committed about a node.
type Status uint8

const (
	// Failed means that the cluster has given up on the node's process.
	Failed Status = iota
	// Active means that the node is a running member.
	Active
	// Departed means that the node has stopped gracefully or has left. It may still be finishing its requests.
	Departed
)

// Process tells the processes of one node apart.
type Process struct {
	// Incarnation is 0 if it is unknown.
	Incarnation uint64
	Address     string
}

// Listing is the entry of a node in the topology.
type Listing struct {
	Status  Status
	Process Process
}

// ListingOf returns the entry of a node in t.
func ListingOf(t *topology.Topology, nodeID string) Listing {
	n := t.Node(nodeID)
	switch {
	case n == nil || n.Reason == topology.DownStopped:
		return Listing{Status: Departed}
	case n.State != topology.NodeActive:
		return Listing{Status: Failed}
	}
	return Listing{Status: Active, Process: Process{Incarnation: n.Incarnation, Address: n.RaftAddr}}
}

// state is what the pool has concluded about one process of another node.
type state uint8

const (
	// responsive allows new connections. A peer starts in this state.
	responsive state = iota
	// silent has no connections and allows none, until the heartbeat returns.
	silent
	// leaving keeps its connections, and allows no new ones.
	leaving
	// gone has no connections. It is final.
	gone
)

func (s state) String() string { return [...]string{"responsive", "silent", "leaving", "gone"}[s] }

// next is the rule for when a peer is gone. It returns the state of a process that has not sent a heartbeat for
// quietTicks, given the latest listing of its node. It is pure.
func (s state) next(process Process, listing Listing, quietTicks int) state {
	isQuiet := quietTicks >= silenceTicks
	switch {
	case s == gone:
		return gone
	case s == leaving || listing.Status == Departed:
		// The topology says nothing more about this process. It may already list its successor.
		if isQuiet {
			return gone
		}
		return leaving
	case listing.Status == Failed || listing.Process != process:
		return gone
	case isQuiet:
		return silent
	}
	return responsive
}
