package topology

import "time"

// Lease is the leader's view of a node's lease, which permits the node to act as a primary. The zero value means that
// the leader has no information.
type Lease struct {
	// Expired reports whether the lease is over. The node cannot get a new lease until it registers again.
	Expired bool
	// Renewing reports whether the node has renewed its lease recently.
	Renewing bool
	// Slow reports whether the node's round trips keep taking hundreds of milliseconds, unlike those of most nodes.
	Slow bool
	// Remaining is the time until the lease expires, unless it is renewed.
	Remaining time.Duration
	// Duration is the current duration of all leases.
	Duration time.Duration
}

// MemberState is the liveness of an incarnation according to gossip and crash detection. It is a local observation
// and is not committed. The leader turns its observations into commands.
type MemberState string

const (
	// MemberAlive means that the node responds to probes.
	MemberAlive MemberState = "alive"
	// MemberDead means that the node has failed. Member.Evidence records how the failure was detected.
	MemberDead MemberState = "dead"
	// MemberLeft means that the node announced a graceful shutdown.
	MemberLeft MemberState = "left"
)

// Evidence is the way in which a failure was detected.
type Evidence string

const (
	// EvidenceNone means that the member has not failed.
	EvidenceNone Evidence = ""
	// EvidenceSilence means that SWIM probes timed out. The process may still be running.
	EvidenceSilence Evidence = "silence"
	// EvidenceCrash means that the process has exited: its kernel closed at least two of its crash links. A crash
	// link is an idle TCP connection that exists only to detect this.
	EvidenceCrash Evidence = "crash"
)

// Member is an entry in the gossip membership table. It describes the newest known incarnation of a node.
type Member struct {
	NodeID      string
	UUID        string
	Incarnation uint64
	State       MemberState
	Evidence    Evidence
	// LastExited is the latest incarnation that is known to have exited, through a leave message or closed crash links.
	// It is at most Incarnation, and 0 if there is none.
	LastExited uint64
	GossipAddr string // host:port
	RaftAddr   string // host:port
	HTTPAddr   string // host:port
	// Build is the process's Options.Build, or "" if it is unknown. It is only for display. Gossip carries it, and not
	// the Raft log, so that it needs no cluster version and already shows during an upgrade from release 0.1.0.
	Build string
	// HasLoopbackServer means that only the process's own machine can reach the application's server, although its
	// node is on a network. It is only for health. Gossip carries it like Build.
	HasLoopbackServer bool
}

// MemberOf returns the membership entry that describes n while it is alive.
func MemberOf(n *Node) Member {
	return Member{
		NodeID: n.ID, UUID: n.UUID, Incarnation: n.Incarnation, State: MemberAlive,
		GossipAddr: n.GossipAddr, RaftAddr: n.RaftAddr, HTTPAddr: n.IP,
	}
}

// CrashReport states that a node's kernel closed a crash link. Two closed links prove that the process has
// exited. Another node can see both links close, or it can receive reports from two witnesses.
type CrashReport struct {
	// UUID and Incarnation identify the process that is suspected to have exited.
	UUID        string `json:"uuid"`
	Incarnation uint64 `json:"incarnation"`
	// Witness is the UUID of the node that observed the closed link.
	Witness string `json:"witness"`
	// Link is the number that the witness assigned to the link.
	Link uint64 `json:"link"`
}
