package attach

import (
	"context"
	"errors"
	"log/slog"
	"net"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/trace"

	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/pool"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// Errors about the state of the node. Package clusterkit exports and documents them.
var (
	ErrNotReady = ownership.ErrNotReady
	ErrStarted  = errors.New("clusterkit: already started")
	ErrStopped  = ownership.ErrStopped
)

// ErrNoCluster means that RequestRebuild has no cluster to ask yet.
var ErrNoCluster = errors.New("the node cannot find its cluster")

// TablesConfig holds the node's options that tables use, with their defaults filled in.
type TablesConfig struct {
	DataDir  string
	Volatile bool
	Logger   *slog.Logger
	// TracerProvider is nil if tracing is off.
	TracerProvider trace.TracerProvider
}

// Tables is what a node needs from its tables. The node calls Open and Run once. It calls the other methods
// concurrently and at any time, even before Open.
//
// Tables take none of the application's hooks, so a program can keep its own storage next to them.
type Tables interface {
	// Open recovers the local replicas. The node has locked DataDir, and has not joined its cluster yet.
	// If the store is damaged, Open succeeds, and Run replaces the store once the cluster has approved that.
	Open(TablesConfig) (Replicas, error)
	// AwaitOpen waits until the node may register and use the result of Open, which must have returned. It blocks only
	// while Run replaces a damaged store, and then returns false if ctx is done first.
	AwaitOpen(ctx context.Context) bool
	// Declarations returns the tables for the node's registration. Open must have returned.
	Declarations() []fsm.TableDeclaration
	// Run serves the tables until ctx is done, and then closes their files. An error stops the node.
	Run(ctx context.Context) error
	// StopMachines saves and ends the state machines, at the end of a graceful stop. It gives up when ctx is done.
	StopMachines(ctx context.Context)

	// MachineProblems returns the problems of the local replicas that have stopped or fail to copy a snapshot, sorted
	// by name. An Error may have any length and content. The caller owns the result.
	MachineProblems() []topology.ServiceProblem
	// BuildWarnings describes the risks of the way in which this program was built. It does not block.
	BuildWarnings() []public.Problem
	// ReadyObstacle returns why the state machines keep a starting node from being ready, or "".
	ReadyObstacle() string
	// CheckPromotion returns topology.ErrConflict if a partition without an intact replica has only stopped state
	// machines, which a promotion would not start.
	CheckPromotion(ctx context.Context, p *topology.Partition) error
	// SplitObstacle returns why this node could not split its state machines and what to do about it, or "".
	SplitObstacle() string
	// Collect sends the current metrics.
	Collect(chan<- prometheus.Metric)
}

// Replicas is the part of the open Tables that takes part in moves and elections. Tables learn their roles and
// splits from the topology, so the node only asks them before it reports progress to the cluster.
// The methods may be called concurrently.
type Replicas interface {
	// Drain waits until the tables have applied the topology version, and the other replicas have stored the
	// partition's writes in flight. The node calls it until it succeeds, and only then gives up a primary role.
	Drain(ctx context.Context, partition int, version uint64) error
	// WaitServing waits until the tables have applied the topology version, and accept requests as the primary of
	// the partition. The primary first commits the writes that it has inherited, and those in flight.
	WaitServing(ctx context.Context, partition int, version uint64) error
	// FinishCopy is called repeatedly once all hooks have succeeded for the session of a local learner. If it
	// returns true, the tables mark the learner as in-sync later, and the node does not. It must not block.
	FinishCopy(partition int, session uint64) bool
	// Position waits until the tables have applied the topology version. It then returns the last write in the local
	// replica of a partition, and the last write that the replica knows to be committed.
	Position(ctx context.Context, partition int, version uint64) (last, committed topology.Position, err error)
}

// Host is what tables need from their node. Its methods may be called concurrently, and before the node starts.
// Package clusterkit documents the errors of the methods that it also has.
type Host interface {
	View
	Leases
	Streams
	Control
}

// View is what a node knows about itself and its cluster.
type View interface {
	// ID returns the ID of the node.
	ID() string
	// Incarnation returns the Node.Incarnation of this process. It is known before the first topology arrives.
	Incarnation() uint64
	// Topology returns the latest topology. It is immutable and never nil. The call takes no lock.
	Topology() *topology.Topology
	// WaitVersion blocks until the node has applied a topology version, the node stops, or ctx is done.
	WaitVersion(ctx context.Context, version uint64) error
	// HasQuorum reports whether a quorum has recently confirmed the node.
	HasQuorum() bool
	// ExplainNoQuorum says what a node without a quorum or a topology waits for, and what to do. It does not block.
	ExplainNoQuorum() string
	// StrandedErr returns an error while the node is stopping and no longer expects a quorum. Calls then end their
	// retries. It takes no lock.
	StrandedErr() error
	// Meter returns the meter that counts the requests that the node serves as a primary.
	Meter() *load.Meter
}

// Leases tells which partitions a node owns.
type Leases interface {
	// IsPrimary reports whether the node owns a partition now. It takes no lock and does not allocate.
	IsPrimary(p *topology.Partition) bool
	// Acquire waits until the node owns a partition. The returned context ends with that ownership.
	Acquire(ctx context.Context, p *topology.Partition) (ownership.Token, context.Context, error)
}

// Streams connects a node to other nodes and to clients. Each accepted connection is an rpc.Stream.
type Streams interface {
	// ListenStream accepts the streams that nodes open with DialStream.
	ListenStream(protocol string) (net.Listener, error)
	// ListenClients accepts the streams of programs outside the cluster.
	ListenClients(protocol string) (net.Listener, error)
	// DialStream is Peers().Dial. It times out by itself, and the stream fails when its peer is gone.
	DialStream(ctx context.Context, nodeID, protocol string) (net.Conn, error)
	// Peers returns the node's pool of connections.
	Peers() *pool.Pool
}

// Control changes the topology. Each method returns when its change is committed.
type Control interface {
	// ReportImpairment publishes the state of the node's disk.
	ReportImpairment(ctx context.Context, impairment topology.Impairment) error
	// WasReady reports whether this process has ever been ready.
	WasReady() bool
	// ReportDamage reports damage or repairs in this node's replicas, and new values of their MachineStopped, by
	// partition index. It waits until this node has applied the change.
	ReportDamage(ctx context.Context, damaged, stopped map[int]bool) error
	// RequestRebuild proposes fsm.RebuildTables once. The node need not be registered.
	RequestRebuild(ctx context.Context) error
	// Operate commits commands, and waits until this node has applied them.
	Operate(ctx context.Context, commands ...fsm.Command) error
}
