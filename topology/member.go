package topology

import "time"

// Incarnation names one run of one node.
type Incarnation struct {
	UUID   string
	Number uint64
}

// Lease is what the leader knows of a node's right to act as primary; the zero value is
// that it knows nothing.
type Lease struct {
	// Ended means that the node holds none, and gets none before it registers anew.
	Ended bool
	// Renewing means that the node asked for renewal a moment ago.
	Renewing bool
	// Left is the time until Ended, if nothing is granted meanwhile.
	Left time.Duration
}

// MemberState is what gossip and crash links say about one incarnation of a
// node. It is an observation, not a committed fact: the leader turns it into
// commands.
type MemberState string

const (
	// MemberAlive answers probes.
	MemberAlive MemberState = "alive"
	// MemberDead is over by the evidence given.
	MemberDead MemberState = "dead"
	// MemberLeft said goodbye.
	MemberLeft MemberState = "left"
)

// Evidence says how a death was noticed.
type Evidence string

const (
	// EvidenceNone belongs to members that are not dead.
	EvidenceNone Evidence = ""
	// EvidenceSilence means that SWIM probes stayed unanswered.
	EvidenceSilence Evidence = "silence"
	// EvidenceCrash means that the kernel under the process has ended its crash
	// links, two at least: it is gone.
	EvidenceCrash Evidence = "crash"
)

// Member is one row of the member table: the newest known incarnation of a node.
type Member struct {
	NodeID      string
	UUID        string
	Incarnation uint64
	State       MemberState
	Evidence    Evidence
	// Gone is the incarnation whose end was proven last, by a farewell or by its
	// kernel: this one or an earlier one. 0 is none.
	Gone       uint64
	GossipAddr string // host:port
	RaftAddr   string // host:port
	HTTPAddr   string // host:port
}

// Crash is a witness's word that the kernel under an incarnation of a node has ended one of
// their links. Two links make a death: a node's own, or those of two witnesses.
type Crash struct {
	UUID        string `json:"uuid"`
	Incarnation uint64 `json:"incarnation"`
	// Witness is the UUID of the node that has noticed, and Link its number of the link.
	Witness string `json:"witness"`
	Link    uint64 `json:"link"`
}
