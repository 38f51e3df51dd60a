package http

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/history"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Node is what the handler asks of the node that it belongs to. Its methods
// are called concurrently and must not block.
type Node interface {
	// Topology returns the newest applied topology, never nil.
	Topology() *topology.Topology
	// Subscribe returns a cap-1 channel that is woken after each change, and
	// the function that ends the subscription.
	Subscribe() (<-chan struct{}, func())
	// History has the topologies that the node remembers.
	History() *history.History
	// GetPartition returns the partition of a key; an error before there is one.
	GetPartition(key string) (*topology.Partition, error)
	// Encoding names how the cluster's hash is read as a number.
	Encoding() string
	// ID returns the NodeID.
	ID() string
	// Consensus returns what the node knows of Raft.
	Consensus() topology.Consensus
	// Ready returns named checks; the node is ready when there are some and
	// all are OK.
	Ready() []Check
	// Hooks returns the counters of the hooks.
	Hooks() topology.HookStats
	// GossipAddr returns the host:port at which this process gossips; "" before
	// it does.
	GossipAddr() string
	// ClusterID returns the cluster that the node's DataDir belongs to, which it
	// knows before it has a map; "" when it belongs to none.
	ClusterID() string
	// Lease says what the node's lease is like.
	Lease() Lease
	// Certificates returns how long this node's certificates are still good, by the
	// names of their files.
	Certificates() map[string]time.Duration
	// Gauges sends how the stores are that live with the node, by their names.
	Gauges(send func(name, help, store string, value float64))
	// Conflicts returns the rules of placement that cannot be kept, in words.
	Conflicts() []string
	// Knows reports whether a request may come from a node, as far as anybody can tell.
	Knows(*http.Request) bool
	// Take greets a stream for an application's own protocol, which somebody with
	// permission has opened, and owns it.
	Take(net.Conn)
	Operator
	Archive
}

// Operator carries out what the mutating endpoints ask for, from any node. A
// method returns when the change is committed and applied on this node. Its
// methods are called concurrently. Errors are those of package topology; any other
// is an internal error.
type Operator interface {
	// Operate has commands committed; without any it makes the leader plan now.
	Operate(ctx context.Context, cmds ...topology.Command) error
	// SplitPartitions makes two of each partition.
	SplitPartitions(ctx context.Context, count int) error
	// MovePartition begins a move; from "" means the primary.
	MovePartition(ctx context.Context, partition, from, to string) error
	// ResetReplica lets a replica in error copy again.
	ResetReplica(ctx context.Context, partition, node string) error
	// PromoteReplica has a node serve offline partitions with what it has; without
	// partitions all of which it has a copy.
	PromoteReplica(ctx context.Context, node string, partitions ...string) error
	// Preview is a dry run.
	Preview(topology.Scenario) (topology.Preview, error)
	// SafeToStop says whether a node can be stopped.
	SafeToStop(node string) topology.Safety
}

// Check is one condition of readiness. Detail says what is missing.
type Check struct {
	Name   string `json:"name"`
	OK     bool   `json:"ok"`
	Detail string `json:"detail,omitempty"`
}

// Lease is a node's right to act as primary.
type Lease struct {
	Valid bool `json:"valid"`
	// Remaining is what is left of it, in seconds.
	Remaining float64 `json:"remaining_seconds"`
}

// Config says what a Handler shows. Node and Started are required.
type Config struct {
	Node Node
	// Access says who may ask for what. Default: everybody reads, and this
	// machine operates.
	Access Access
	// Names are host names by which this node is reached, with or without a port.
	// Requests for others are refused, but for those of probes and over TLS:
	// a page of another site can have a name of its own lead here. Addresses,
	// localhost and the machine's name need not be listed.
	Names []string
	// Profiles serves the profiles of the Go runtime under /debug/pprof/, to who
	// may operate. Default: not served.
	Profiles bool
	// Insecure says that the node was told to speak unprotected with other
	// machines.
	Insecure bool
	// Logger takes panics of handlers. Default: none.
	Logger *slog.Logger
	// Started is when the node was made.
	Started time.Time
}
