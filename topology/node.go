package topology

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// NodeState is the committed verdict on a node.
type NodeState uint8

const (
	// NodeActive means that the node's recorded incarnation runs and may hold roles.
	NodeActive NodeState = iota + 1
	// NodeDown means that the recorded incarnation is over, or cannot be
	// reached: it is primary of nothing. Its replicas wait for its return
	// until healing gives them to other nodes.
	NodeDown
	// NodeUnknown is never committed: see Topology.Unconfirmed.
	NodeUnknown
)

// String returns the state as the JSON form spells it.
func (s NodeState) String() string { return spelled("NodeState", s, "active", "down", "unknown") }

// spelled returns the name of a value, of which the first is 1; a number for one that this
// version does not know.
func spelled[T ~uint8](kind string, v T, names ...string) string {
	if v == 0 || int(v) > len(names) {
		return fmt.Sprintf("%s(%d)", kind, v)
	}
	return names[v-1]
}

// DownReason says why a node was committed as down.
type DownReason string

const (
	// DownCrash is a death that the process's kernel has told.
	DownCrash DownReason = "crash"
	// DownSilence is a node that stopped answering probes: hung, cut off or powered off.
	DownSilence DownReason = "silence"
	// DownStopped is a node that said goodbye and may come back.
	DownStopped DownReason = "stopped"
	// DownRestarted is an incarnation that is over, while a higher one is there.
	DownRestarted DownReason = "restarted"
)

// NodeIntent is what an operator wants of a node.
type NodeIntent string

const (
	// IntentNone is a node like any other.
	IntentNone NodeIntent = ""
	// IntentCordon keeps what the node has and gives it nothing new.
	IntentCordon NodeIntent = "cordon"
	// IntentDrain moves every role and every replica to other nodes.
	IntentDrain NodeIntent = "drain"
	// IntentLeave drains the node and then removes its record.
	IntentLeave NodeIntent = "leave"
)

func (i NodeIntent) drains() bool { return i == IntentDrain || i == IntentLeave }
func (i NodeIntent) valid() bool  { return i == IntentNone || i == IntentCordon || i.drains() }

// Node is one process that embeds ClusterKit. Values inside a Topology are
// immutable: copy before changing one, Services included.
type Node struct {
	// ID is the name the operator gave; unique among the nodes of a cluster.
	ID string
	// UUID was made once and is kept in DataDir; it is also the Raft server
	// ID. A wiped disk comes back with another one.
	UUID string
	// Incarnation names one start of the node, and no other process: it grows with each
	// start of its DataDir, and holds 32 random bits, which copies of that do not share.
	Incarnation uint64
	// Name is for people.
	Name string
	// IP is host:port of the node's HTTP address.
	IP string
	// RaftAddr is host:port of the cluster port (Raft streams, peer calls, crash links).
	RaftAddr string
	// GossipAddr is host:port of memberlist.
	GossipAddr string
	// Zone names the failure domain; "" means none.
	Zone string
	// Weight is the node's share of replicas and primaries relative to the others; at least 1.
	Weight int
	// Services maps a service name to the address at which this node offers it.
	Services map[string]string
	// Stores names the replicated stores of the node's program: the tables of package replica are one,
	// and so is each of its logs. See Topology.Lacking.
	Stores []string `json:",omitempty"`
	// Begun, in a registration, names those of Stores that had begun by the node's DataDir. It is not kept.
	Begun []string `json:",omitempty"`
	// Volatile means that the application's data dies with its process: a new run
	// holds nothing.
	Volatile bool `json:",omitempty"`
	// State is the committed verdict, and Reason says why when it is down.
	State  NodeState
	Reason DownReason

	// StateIndex is the Raft index at which State or the incarnation last
	// changed. It names one period of activity: a lease is granted for it.
	StateIndex uint64 `json:",omitempty"`
	// Since is that moment by the wall clock of the leader, in milliseconds of
	// Unix time: for people and for durations that need no precision.
	Since int64 `json:",omitempty"`

	// Intent is what an operator wants of the node; it outlives restarts.
	Intent NodeIntent `json:",omitempty"`
	// WeightSet means that an operator set Weight: a registration keeps it.
	WeightSet bool `json:",omitempty"`
	// Restart is for how long the node is expected to be away when it goes;
	// its next start ends the expectation. 0 means that none is announced.
	Restart time.Duration `json:",omitempty"`
	// Flapping means that the node went and came too often lately: it keeps
	// its replicas and leads nothing that another node can lead.
	Flapping bool `json:",omitempty"`
	// Unreached means that the node lives and others cannot deliver to it, see
	// Topology.Unreached: it leads nothing that another node can lead.
	Unreached bool `json:",omitempty"`
}

// Run names the process that the node is.
func (n *Node) Run() Incarnation { return Incarnation{UUID: n.UUID, Number: n.Incarnation} }

// Member returns the node as gossip has it while it is alive.
func (n *Node) Member() Member {
	return Member{
		NodeID: n.ID, UUID: n.UUID, Incarnation: n.Incarnation, State: MemberAlive,
		GossipAddr: n.GossipAddr, RaftAddr: n.RaftAddr, HTTPAddr: n.IP,
	}
}

// Eligible reports whether the node may be given replicas: it is active, and
// no operator has cordoned or drained it.
func (n *Node) Eligible() bool { return n.State == NodeActive && n.Intent == IntentNone }

// Draining reports whether an operator wants the node empty: it is drained, or leaves.
func (n *Node) Draining() bool { return n.Intent.drains() }

// Staying reports whether the node is active and not on its way out.
func (n *Node) Staying() bool { return n.State == NodeActive && !n.Draining() }

// MayLead reports whether the node should be given primary roles.
func (n *Node) MayLead() bool { return n.Eligible() && n.KeepsLeading() }

// KeepsLeading reports whether the node should keep the primary roles that it has.
func (n *Node) KeepsLeading() bool {
	return n.Staying() && n.Restart == 0 && !n.Flapping && !n.Unreached
}

// Service returns the address of the named service on the node, or "".
func (n *Node) Service(name string) string { return n.Services[name] }

// SameRecord reports whether a registration of m would change nothing in n. It does not
// change a weight that an operator has set.
func (n *Node) SameRecord(m *Node) bool {
	return n.ID == m.ID && n.UUID == m.UUID && n.Incarnation == m.Incarnation &&
		n.Name == m.Name && n.IP == m.IP && n.RaftAddr == m.RaftAddr && n.GossipAddr == m.GossipAddr &&
		n.Zone == m.Zone && (n.WeightSet || n.Weight == m.Weight) &&
		n.Volatile == m.Volatile && maps.Equal(n.Services, m.Services) && slices.Equal(n.Stores, m.Stores)
}
