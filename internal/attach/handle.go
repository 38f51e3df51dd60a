// Package attach connects the optional features to a node. It is not public API.
//
// Suppose that a program calls replica.New(ck, ...). Package replica gets the [Node] behind ck from [Of], and attaches
// its [Tables]. From then on, the node calls that interface when it starts, moves a partition or stops, and the tables
// call their [Host]. Neither side uses anything else of the other. The core thus imports no feature, and a program
// links only those that it imports itself.
//
//	feature        attaches with     the node calls
//	replica        AttachTables      Tables and Replicas
//	workload       AttachWorkloads   Workloads, and the hooks of its states
//	store          AttachStore       Store, and the hooks that it registers
//	cache          AttachCache       three functions
//
// Package internal/node implements the node's side in features.go.
package attach

import (
	"context"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// Node is what the features see of a node.
type Node interface {
	Host
	Liveness
	// AttachTables returns the node's tables. If there are none, it attaches the result of create, which must not
	// block or call AttachTables or Tables. It returns ErrStarted or ErrStopped if it is too late for that.
	AttachTables(create func(Host) Tables) (Tables, error)
	// AttachCache makes Start call open, after it has locked DataDir and before the node joins. An error fails Start.
	// The node then calls run on a new goroutine, and cancels its context at the end of Stop. An error stops the node.
	// AttachCache returns ErrConflict if the name is taken, and ErrStarted or ErrStopped if it is too late.
	//
	// A node that stops or leaves calls handOver when its partitions have moved, and remains active until it returns.
	AttachCache(name string, open func() error, run func(context.Context) error, handOver func(context.Context)) error
	// AttachState is AttachCache for a state of package workload, which also registers one OnTransition hook. If the
	// program has no other store, the node has StorageVolatile.
	AttachState(name string, open func() error, run func(context.Context) error) error
	// AttachStore makes s the node's own store, and returns the data path. Its errors are those of AttachCache.
	AttachStore(s Store) (*ownership.Manager, error)
	// AttachWorkloads returns the node's routes and jobs. If there are none, it attaches the result of create, which
	// must not block. It may be called at any time.
	AttachWorkloads(create func(WorkloadHost) Workloads) Workloads
	// Tables returns the attached Tables, or nil.
	Tables() Tables
	// API returns the handler of the node's HTTP API, to which tables add their endpoints.
	API() *ckhttp.Handler
	// Accepting returns a context that ends when a stopping node begins to wait for the application's requests.
	Accepting() context.Context
	// Logger returns the node's logger.
	Logger() *slog.Logger
	// DataDir returns Options.DataDir, with its default filled in.
	DataDir() string
	// AddMetrics makes each scrape of the node's metrics call collect. Scrapes may be concurrent.
	AddMetrics(collect func(chan<- prometheus.Metric))
	// SetAwaitsSuccessor sets the field of that name in the node's health.Observations.
	SetAwaitsSuccessor(awaits bool)
	// Abort stops a started node as a fatal error does: without a handover. It does not wait.
	// Package clustertest uses it to simulate a crash.
	Abort(cause error)
	// AdvancePlanner makes the planner of a running node act as if d had passed. Tests use it to skip hours.
	AdvancePlanner(d time.Duration)
	// GateMoves calls rebalance.Loop.GateMoves on a running node. Package clustertest uses it while a cluster forms.
	GateMoves(isOpen func(*topology.Topology) bool)
}

// Store is what a node needs from package store, besides its hooks.
type Store interface {
	// Open is called once, before the node serves HTTP or joins.
	Open(StoreStart) (StoreProof, error)
	// Admit precedes each attempt to join a cluster. partitions is its size, or 0 if the node is about to create it, or
	// has it in DataDir. After ErrNotReady the node tries again, and any other error stops it.
	Admit(ctx context.Context, clusterID string, partitions int, ask AskMembers) error
	// Run follows a successful Open. It returns once ctx has ended, with the cause ErrStopped after a graceful stop.
	Run(ctx context.Context) error
	// Problems returns the methods of the store that fail or hang, and Counts its counters. Neither blocks.
	Problems() []topology.ServiceProblem
	Counts() map[string]uint64
	// WithWait returns the problems of the node's hooks, with the reason why its promotions wait. It does not block.
	WithWait(ofHooks []topology.ServiceProblem) []topology.ServiceProblem
	// EndWait lets a restarted primary serve partitions although no other replica has confirmed the age of its data.
	// No IDs mean all partitions. It returns the IDs of those that were waiting.
	EndWait(ctx context.Context, nodeID string, partitionIDs []string) []string
}

// AskMembers returns the responses of the other initial members of a new cluster, by ID. A silent one has a zero value.
type AskMembers func() map[string]ckhttp.JoinInfo

// StoreStart is what a node tells its Store.
type StoreStart struct {
	ClusterID  string       // of DataDir, or ""
	Count      uint64       // the starts of DataDir
	Partitions int          // of a cluster that the node would create
	MayImport  bool         // whether such a cluster would begin with this node alone
	IsVolatile bool         // whether Options.Storage is StorageVolatile
	RecordLoss func() error // ReportDataLoss without the wait for the commit
}

// StoreProof is what a Store has found out about its data.
type StoreProof struct {
	// IsChecked says that the store notices if its data is replaced.
	IsChecked bool
	// Incarnation is an earlier process whose writes the store still has, even if it has crashed, or 0.
	Incarnation uint64
}

// Liveness tells how long the cluster cannot pass the work of a node on to another.
type Liveness interface {
	// WorkRemaining returns how long the work of a registration, which is a Node.StateIndex, may continue: until
	// Failover.RideThrough after the node's lease. It is 0 once the node knows that the registration has ended.
	WorkRemaining(registration uint64) time.Duration
	// HasCurrentLease reports whether the node has a lease for the registration in the node's topology.
	// It usually needs no system call.
	HasCurrentLease() bool
	// HoldLease registers work that the node cancels before it stops or leaves. See ownership.Manager.HoldLease.
	HoldLease(cancel context.CancelCauseFunc) (end func(), err error)
	// Subscribe returns a channel that signals changes of the topology and the lease, and a function that ends
	// the subscription.
	Subscribe() (<-chan struct{}, func())
	// WaitUntil evaluates condition after each such change, until it holds or fails, the node stops, or ctx is done.
	WaitUntil(ctx context.Context, condition func() (bool, error)) error
}

// Handle refers to a Node. It has no exported methods, so clusterkit.ClusterKit embeds it without adding to
// the public API.
type Handle interface{ attachedNode() Node }

type handle struct{ node Node }

func (h handle) attachedNode() Node { return h.node }

// NewHandle returns a Handle for a node.
func NewHandle(node Node) Handle { return handle{node: node} }

// Of returns the Node of a *clusterkit.ClusterKit.
func Of(kit Handle) Node { return kit.attachedNode() }
