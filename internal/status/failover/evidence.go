package failover

import (
	"maps"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// evidence holds what a node has observed about the liveness of the active nodes.
//
// A leader hears from every node, and a follower hears only from its leader. When the leader fails, its successor
// therefore knows the last contact with it.
type evidence struct {
	contacts  map[string]contact // by UUID
	crashes   map[topology.Incarnation]crash
	leader    string    // the UUID of the leader that last pinged this node; empty while this node leads
	electedAt time.Time // when this node became the leader; zero while another node leads
}

// contact describes the lease messages of one node. Either time may be zero.
type contact struct {
	heardAt     time.Time // the arrival of the last message
	suspectedAt time.Time // the first timeout since then
}

// crash describes the closed crash links of one process.
type crash struct{ firstReportAt, confirmedAt time.Time }

func newEvidence() evidence {
	return evidence{contacts: make(map[string]contact), crashes: make(map[topology.Incarnation]crash)}
}

func (e *evidence) recordContact(uuid string, now time.Time) {
	e.contacts[uuid] = contact{heardAt: now}
}

// recordPing discards the contacts with all other nodes, because those nodes now talk to this leader. An old contact
// would be a correct bound, but a useless one.
func (e *evidence) recordPing(leader string, now time.Time) {
	clear(e.contacts)
	e.leader = leader
	e.electedAt = time.Time{}
	e.recordContact(leader, now)
}

func (e *evidence) recordTimeout(uuid string, now time.Time) {
	if c := e.contacts[uuid]; c.suspectedAt.IsZero() {
		c.suspectedAt = now
		e.contacts[uuid] = c
	}
}

// retainActive discards the evidence about the processes that are not active in t.
func (e *evidence) retainActive(t *topology.Topology) {
	active := make(map[string]uint64, len(t.Nodes)) // incarnations by UUID
	for _, n := range t.ActiveNodes() {
		active[n.UUID] = n.Incarnation
	}
	maps.DeleteFunc(e.contacts, func(uuid string, _ contact) bool { return active[uuid] == 0 })
	maps.DeleteFunc(e.crashes, func(p topology.Incarnation, _ crash) bool { return active[p.UUID] != p.Number })
}

// hasHeardFrom reports whether this node knows a time at which the failed process of n was alive. A lease message names
// only the UUID. If n has restarted, the message may be from its new process, which can lead before it registers.
func (e *evidence) hasHeardFrom(n *topology.Node) bool {
	return n.Reason != topology.DownRestarted && !e.contacts[n.UUID].heardAt.IsZero()
}

// timing returns the stages until the commit that has marked n as down.
func (e *evidence) timing(n *topology.Node, committedAt time.Time) Timing {
	last := e.contacts[n.UUID]
	exit, hasCrashed := e.crashes[n.Process()]
	origin, start, detectedAt := OriginCommit, committedAt, last.suspectedAt
	switch {
	case hasCrashed && n.Reason != topology.DownSilence: // Otherwise a handshake has refuted the crash.
		origin, start, detectedAt = OriginConnectionClosed, exit.firstReportAt, exit.confirmedAt
	case !last.heardAt.IsZero():
		origin, start = OriginLastContact, last.heardAt
	case !e.electedAt.IsZero():
		origin, start = OriginElection, e.electedAt
	}
	if detectedAt.Before(start) { // This node has learned of the failure from the commit.
		detectedAt = committedAt
	}
	return Timing{Origin: origin, Detected: detectedAt.Sub(start), Committed: committedAt.Sub(start)}
}
