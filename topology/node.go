package topology

import "fmt"

// Node describes one member of the cluster: a process that embeds ClusterKit. A Node inside a [Topology] is immutable.
// To change one, copy it, including Services.
type Node struct {
	// ID is the node ID that the operator configured. It is unique within the cluster.
	ID string
	// UUID identifies the node's data directory. A node that loses its data directory returns with a new UUID.
	UUID string
	// Incarnation identifies one start of the node, and increases with each start.
	Incarnation uint64
	// Name is a human-readable name.
	Name string
	// IP is the host:port of the node's HTTP server.
	IP string
	// RaftAddr is the host:port of the cluster port, which carries Raft traffic and requests between nodes.
	RaftAddr string
	// GossipAddr is the host:port on which the node gossips.
	GossipAddr string
	// Zone is the node's failure domain. It may be empty.
	Zone string
	// Weight determines the node's share of replicas and primaries, relative to other nodes. It is at least 1.
	Weight int
	// ForwardOnly reports whether the node has asked to own no partitions.
	ForwardOnly bool
	// NonVoter reports whether the node has asked not to vote in Raft. If it is false, the node may or may not vote.
	NonVoter bool
	// Services maps the name of each service that the node offers to its address.
	Services map[string]string
	// Storage says what becomes of the node's replicas when its process exits.
	Storage Storage
	// State says whether the node is running.
	State NodeState
	// Intent is the maintenance state that an operator has requested. It persists across restarts.
	Intent NodeIntent
	// Impairment is the fault that this incarnation has reported about itself. An impaired node is a primary only where
	// no other node can be.
	Impairment Impairment
}

// Service returns the address of the named service on the node, or "" if the node does not offer it.
func (n *Node) Service(name string) string { return n.Services[name] }

// NodeState is the committed liveness state of a node.
type NodeState uint8

const (
	// NodeActive means that the registered incarnation of the node is running.
	NodeActive NodeState = iota + 1
	// NodeDown means that the registered incarnation has exited or cannot be reached. A node that is down is never a
	// primary. It keeps its replicas until the planner reassigns them to other nodes.
	NodeDown
	// NodeUnknown appears only in the HTTP API of a node whose topology no quorum confirms.
	NodeUnknown
)

// String returns "active", "down" or "unknown", as in the JSON documents.
func (s NodeState) String() string { return enumName("NodeState", s, "active", "down", "unknown") }

// NodeIntent is the maintenance state that an operator has requested for a node.
type NodeIntent string

const (
	// IntentNone means normal operation.
	IntentNone NodeIntent = ""
	// IntentCordon lets the node keep its replicas and primary roles, but assigns it no new ones.
	IntentCordon NodeIntent = "cordon"
	// IntentDrain moves all replicas and primary roles to other nodes.
	IntentDrain NodeIntent = "drain"
	// IntentLeave drains the node and then removes it from the cluster.
	IntentLeave NodeIntent = "leave"
)

// Impairment is a fault that a running node has reported about itself.
type Impairment string

const (
	// ImpairmentNone means normal operation.
	ImpairmentNone Impairment = ""
	// ImpairmentDiskFull means that the node has too little disk space to accept writes.
	ImpairmentDiskFull Impairment = "disk full"
	// ImpairmentDiskSlow means that the node's disk completes writes, but too slowly.
	ImpairmentDiskSlow Impairment = "disk slow"
	// ImpairmentDiskStuck means that a write to the node's disk does not return.
	ImpairmentDiskStuck Impairment = "disk stuck"
	// ImpairmentApplySlow means that a state machine applies commands much more slowly here than on the followers.
	ImpairmentApplySlow Impairment = "apply slow"
	// ImpairmentStoreDown means that the program's own store, such as a server next to the node, does not respond.
	ImpairmentStoreDown Impairment = "store down"
)

// Storage says what becomes of a node's replicas when its process exits.
type Storage uint8

const (
	// StorageDurable means that the data is on a disk, and returns with the node. It is the zero value.
	StorageDurable Storage = iota
	// StorageVolatile means that the data is in memory, and ends with the process.
	StorageVolatile
	// StorageNone means that the replicas have no data, so any other node can serve their partitions.
	StorageNone
)

// String returns "durable", "volatile" or "none".
func (s Storage) String() string {
	if s == StorageDurable {
		return "durable"
	}
	return enumName("Storage", s, "volatile", "none")
}

// enumName returns the name of v in an enumeration that starts at 1. It formats an unknown value as "typeName(v)".
func enumName[T ~uint8](typeName string, v T, names ...string) string {
	if v == 0 || int(v) > len(names) {
		return fmt.Sprintf("%s(%d)", typeName, v)
	}
	return names[v-1]
}
