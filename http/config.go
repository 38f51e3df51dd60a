package http

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skshohagmiah/clusterkit/internal/node/membership"
	"github.com/skshohagmiah/clusterkit/internal/status/events"
	"github.com/skshohagmiah/clusterkit/internal/status/failover"
	"github.com/skshohagmiah/clusterkit/internal/status/health"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
)

// Node is the handler's view of the node that it serves. Its methods are called concurrently. They
// must not block, except for Load and those of Forwarder and Operator.
type Node interface {
	// Topology returns the latest applied topology, never nil.
	Topology() *topology.Topology
	// Subscribe returns a channel of capacity 1 that is signaled after each topology change, and a
	// function that cancels the subscription.
	Subscribe() (<-chan struct{}, func())
	// History returns the recent topologies that the node retains.
	History() *events.History
	// Failovers returns the recent failovers that the node has witnessed or inherited.
	Failovers() *failover.Recorder
	// GetPartition returns the partition of a key. It fails if the node has no topology yet.
	GetPartition(key string) (*topology.Partition, error)
	// Encoding names the way in which a key's hash is converted to an integer. GET /cluster reports it.
	Encoding() string
	// ID returns the NodeID.
	ID() string
	// Builds returns the application build of each process that the node knows through gossip.
	Builds() map[topology.Incarnation]string
	// Consensus returns the node's Raft status.
	Consensus() fsm.RaftStatus
	// Ready returns the readiness checks. The node is ready if there is at least one and all are OK.
	Ready() []Check
	// Hooks returns the hook statistics.
	Hooks() fsm.HookStats
	// WorkloadStats returns the counters of the node's routes and jobs.
	WorkloadStats() []WorkloadStats
	// DroppedLogRecords returns how many records the node has dropped because its logger was stalled or too slow.
	DroppedLogRecords() uint64
	// GossipAddr returns this process's gossip address as host:port, or "" before gossip starts.
	GossipAddr() string
	// ClusterID returns the cluster that the node's DataDir belongs to, or "" if there is none. The ID is
	// available before the node has a topology.
	ClusterID() string
	// Ballot returns the node's vote for a bootstrap node, or nil if it has none.
	Ballot() *membership.Ballot
	// Lease returns the state of the node's lease.
	Lease() Lease
	// Observations returns what the node knows about the cluster's health besides its topology.
	Observations() health.Observations
	// Certificates returns the time until each of the node's certificates expires, by file name.
	Certificates() map[string]time.Duration
	// CollectStores sends the metrics of the node's caches and tables.
	CollectStores(chan<- prometheus.Metric)
	// Load returns the leader's summary of the load, or nil if no leader has provided one recently. It waits for
	// another node only for a fraction of a second. The caller must not modify the result.
	Load(context.Context) *load.Summary
	// Conflicts describes the placement rules that cannot be satisfied.
	Conflicts() []string
	// IsNodeRequest reports whether the request presented a node certificate. Without TLS nodes cannot be
	// identified, so it returns true.
	IsNodeRequest(*http.Request) bool
	// AcceptStream takes ownership of an authorized connection, performs the stream handshake and passes the
	// stream to the application. access.OfConn returns the connection's client.
	AcceptStream(net.Conn)
	Forwarder
	Operator
}

// Operator executes the operations of the POST endpoints, on any node. A method that changes the
// cluster returns once the change is committed and applied on this node. The methods are called
// concurrently. The errors of package topology map to HTTP statuses; any other error results in status
// 500.
type Operator interface {
	// Operate commits cmds. Without commands, it makes the leader run the rebalance planner immediately.
	Operate(ctx context.Context, cmds ...fsm.Command) error
	// SplitPartitions splits every partition in two. count must be twice the current partition count.
	SplitPartitions(ctx context.Context, count int) error
	// MovePartition starts moving a replica. An empty from selects the primary.
	MovePartition(ctx context.Context, partition, from, to string) error
	// UnpinPartition releases the pins that manual moves have set on a partition.
	UnpinPartition(ctx context.Context, partition string) error
	// ResetReplica starts the copy of a replica that is out.
	ResetReplica(ctx context.Context, partition, node string) error
	// PromoteReplica makes node the primary of offline partitions, even though its data may be stale.
	// Without partitions, it promotes every offline partition that the node has a replica of.
	PromoteReplica(ctx context.Context, node string, partitions ...string) error
	// Preview returns the moves that a scenario would cause, without changing the cluster.
	Preview(topology.Scenario) (topology.Preview, error)
	// SafeToStop reports whether the node can stop without a loss of quorum or of a partition.
	SafeToStop(node string) topology.StopCheck
}

// Check is one readiness check. If it fails, Detail gives the reason.
type Check struct {
	Name   string `json:"name"`
	OK     bool   `json:"ok"`
	Detail string `json:"detail,omitempty"`
}

// Lease is the state of a node's time-limited permission to act as primary.
type Lease struct {
	Valid bool `json:"valid"`
	// Remaining is the time until the lease expires, in seconds.
	Remaining float64 `json:"remaining_seconds"`
	// Duration is the current duration of the leases, in seconds. It exceeds MinDuration while nodes respond slowly.
	Duration float64 `json:"duration_seconds"`
	// MinDuration is the node's Failover.MinLease, in seconds.
	MinDuration float64 `json:"min_duration_seconds"`
	// Warning is a sentence for an operator while the lease keeps growing beyond MinDuration, and otherwise "".
	Warning string `json:"warning,omitempty"`
	// InGap means that a short lease has expired so recently that the node still expects its renewal.
	InGap bool `json:"-"`
}

// Config configures a Handler. Node and Started are required.
type Config struct {
	Node Node
	// Access configures authorization. Default: any client may read, and only the owner of the node's
	// DataDir may run operations.
	Access Access
	// Names lists the host names under which clients reach this node, with or without a port. Requests
	// with any other Host header are rejected, to prevent DNS rebinding. Health probes and HTTPS requests
	// are exempt. IP addresses, localhost and the machine's host name are always allowed.
	Names []string
	// ForwardServices names the services that POST /forward connects clients to. Other services need
	// the permission to operate.
	ForwardServices []string
	// Build is the node's option of that name, with its default.
	Build string
	// ForwardOnly is the node's option of that name.
	ForwardOnly bool
	// Insecure is true if Security.Insecure leaves the cluster port or gossip unprotected. The handler only
	// exports it as a metric.
	Insecure bool
	// Options describes the node's options in GET /debug/clusterkit. It must hold no secret.
	Options map[string]any
	// Logger receives panics in endpoints. Default: they are not logged.
	Logger *slog.Logger
	// Started is the time at which the node was created.
	Started time.Time
}
