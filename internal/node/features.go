package node

import (
	"context"
	"log/slog"
	"net"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/mesh"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/internal/transport/pool"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/propose"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
)

// featureHost adapts a Node for the features that attach to it.
type featureHost struct{ *Node }

// Host returns the node as the features that attach to it see it.
func (n *Node) Host() attach.Node { return featureHost{n} }

// Of returns the Node of a *clusterkit.ClusterKit, for tests that start their nodes with package clustertest.
func Of(kit attach.Handle) *Node { return attach.Of(kit).(featureHost).Node }

// WaitVersion implements attach.Host.
func (h featureHost) WaitVersion(ctx context.Context, version uint64) error {
	return h.Ownership.WaitVersion(ctx, version)
}

// IsPrimary implements attach.Host.
func (h featureHost) IsPrimary(p *topology.Partition) bool { return h.Ownership.IsPrimary(p) }

// Acquire implements attach.Host.
func (h featureHost) Acquire(ctx context.Context, p *topology.Partition) (Token, context.Context, error) {
	return h.Ownership.Acquire(ctx, p)
}

// ListenStream implements attach.Host.
func (h featureHost) ListenStream(protocol string) (net.Listener, error) {
	return h.Connections.ListenStream(protocol)
}

// ListenClients implements attach.Host.
func (h featureHost) ListenClients(protocol string) (net.Listener, error) {
	return h.Connections.ListenClients(protocol)
}

// Operate implements attach.Host.
func (h featureHost) Operate(ctx context.Context, commands ...fsm.Command) error {
	if len(commands) == 1 && propose.ContainsOnlyAcks(commands) { // A replica has caught up.
		return h.Operator.Acknowledge(ctx, commands[0])
	}
	return h.Operator.Operate(ctx, commands...)
}

// HasQuorum implements attach.Host.
func (h featureHost) HasQuorum() bool { return h.member.hasQuorum() }

// ExplainNoQuorum implements attach.Host.
func (h featureHost) ExplainNoQuorum() string { return h.Readiness.ExplainNoQuorum() }

// StrandedErr implements attach.Host.
func (h featureHost) StrandedErr() error { return h.Ownership.StrandedErr() }

// Meter implements attach.Host.
func (h featureHost) Meter() *load.Meter { return h.Ownership.Meter() }

// HoldLease implements attach.Node.
func (h featureHost) HoldLease(cancel context.CancelCauseFunc) (end func(), err error) {
	return h.Ownership.HoldLease(cancel)
}

// Subscribe implements attach.Node.
func (h featureHost) Subscribe() (<-chan struct{}, func()) { return h.Ownership.Subscribe() }

// WaitUntil implements attach.Node.
func (h featureHost) WaitUntil(ctx context.Context, condition func() (bool, error)) error {
	return h.Ownership.WaitUntil(ctx, condition)
}

// WorkRemaining implements attach.Node.
func (h featureHost) WorkRemaining(registration uint64) time.Duration {
	m := h.member.Load()
	if m == nil || h.Ownership.Registration() != registration {
		return 0
	}
	return m.leases.WorkRemaining(registration)
}

// DialStream implements attach.Host.
func (h featureHost) DialStream(ctx context.Context, nodeID, protocol string) (net.Conn, error) {
	return h.Connections.Pool.Dial(ctx, nodeID, protocol)
}

// Peers implements attach.Host.
func (h featureHost) Peers() *pool.Pool { return h.Connections.Pool }

// WasReady implements attach.Host.
func (h featureHost) WasReady() bool { return h.Readiness.WasReady() }

// ReportDamage implements attach.Host.
func (h featureHost) ReportDamage(ctx context.Context, damaged, stopped map[int]bool) error {
	id, incarnation := h.ID(), h.Incarnation()
	cmds := []fsm.Command{fsm.ReportDamage{Node: id, Incarnation: incarnation, Damaged: damaged, Stopped: stopped}}
	if len(stopped) > 0 { // Calls may fail from now on, so health must not wait for the next regular report.
		problems := h.problems.Current(h.Topology())
		cmds = append(cmds, fsm.ReportProblems{Node: id, Incarnation: incarnation, Problems: problems})
	}
	return h.Operator.Operate(ctx, cmds...)
}

// RequestRebuild implements attach.Host.
func (h featureHost) RequestRebuild(ctx context.Context) error {
	m := h.member.Load()
	if m == nil {
		return attach.ErrNoCluster
	}
	err := m.maintainer.RequestRebuild(ctx)
	if err != nil && ctx.Err() == nil {
		m.maintainer.RegistrationError.Store(new("its table store is damaged: " + err.Error()))
	}
	return err
}

// AttachTables implements attach.Node.
func (h featureHost) AttachTables(create func(attach.Host) attach.Tables) (attach.Tables, error) {
	return h.Stores.attachTables(func() attach.Tables { return create(h) })
}

// AttachCache implements attach.Node.
func (h featureHost) AttachCache(
	name string, open func() error, run func(context.Context) error, handOver func(context.Context),
) error {
	return h.Stores.register(localStore{name: "cache " + name, open: open, run: run, handOver: handOver})
}

// AttachState implements attach.Node.
func (h featureHost) AttachState(name string, open func() error, run func(context.Context) error) error {
	return h.Stores.register(localStore{name: "state " + name, open: open, run: run, isState: true})
}

// AttachStore implements attach.Node.
func (h featureHost) AttachStore(s attach.Store) (*ownership.Manager, error) {
	if err := h.lifecycle.CheckNotStarted(); err != nil {
		return nil, err
	}
	if !h.problems.Store.CompareAndSwap(nil, &s) {
		return nil, topology.ErrConflict
	}
	return &h.Ownership, nil
}

// AttachWorkloads implements attach.Node.
func (h featureHost) AttachWorkloads(create func(attach.WorkloadHost) attach.Workloads) attach.Workloads {
	return h.Workloads.Attach(func() attach.Workloads {
		return create(attach.WorkloadHost{
			NodeID: h.config.NodeID, ForwardOnly: h.config.ForwardOnly, Lifetime: h.ctx, Ownership: &h.Ownership,
			Requests: &h.mount.Requests, Policy: h.ports.HTTPAccess().Policy,
			Dial: func(ctx context.Context, nodeID string) (net.Conn, error) {
				return h.DialStream(ctx, nodeID, mesh.RouteProtocol)
			},
			MaxConns: peer.DefaultRoutes(), TracerProvider: h.config.TracerProvider, Go: goDetached, Logger: h.logger,
		})
	})
}

// Tables implements attach.Node.
func (h featureHost) Tables() attach.Tables { return h.Stores.attachedTables() }

// HasCurrentLease implements attach.Node.
func (h featureHost) HasCurrentLease() bool {
	m := h.member.Load()
	return m != nil && m.leases.Valid(h.Ownership.Registration())
}

// API implements attach.Node.
func (h featureHost) API() *ckhttp.Handler { return h.mount.API }

// Accepting implements attach.Node.
func (h featureHost) Accepting() context.Context { return h.stop.accepting }

// Logger implements attach.Node.
func (h featureHost) Logger() *slog.Logger { return h.logger }

// DataDir implements attach.Node.
func (h featureHost) DataDir() string { return h.config.DataDir }

// Abort implements attach.Node.
func (h featureHost) Abort(cause error) {
	h.hooks.Abort()
	h.terminate(cause)
}

// GateMoves implements attach.Node.
func (h featureHost) GateMoves(isOpen func(*topology.Topology) bool) {
	if m := h.member.Load(); m != nil {
		m.rebalancer.GateMoves(isOpen)
	}
}

// SetAwaitsSuccessor implements attach.Node.
func (h featureHost) SetAwaitsSuccessor(awaits bool) { h.awaitsSuccessor.Store(awaits) }

// AdvancePlanner implements attach.Node.
func (h featureHost) AdvancePlanner(d time.Duration) {
	if m := h.member.Load(); m != nil {
		m.rebalancer.Advance(d)
	}
}

// collectFunc sends current metrics.
type collectFunc = func(chan<- prometheus.Metric)

// AddMetrics implements attach.Node.
func (h featureHost) AddMetrics(collect collectFunc) { h.Stores.addCollector(collect) }

// addCollector adds a function to those that collect calls.
func (s *Stores) addCollector(collect collectFunc) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.collectors = append(s.collectors, collect)
}

// attachTables returns the node's tables. The first call creates them, and must precede Start.
func (s *Stores) attachTables(create func() attach.Tables) (attach.Tables, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.tables != nil {
		return s.tables, nil
	}
	if err := s.lifecycle.CheckNotStarted(); err != nil {
		return nil, err
	}
	s.tables = create()
	s.stores = append(s.stores, localStore{name: topology.TableStore, open: s.openTables, run: s.tables.Run})
	return s.tables, nil
}

// attachedTables returns the node's tables, or nil if the program declares none.
func (s *Stores) attachedTables() attach.Tables {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.tables
}

func (s *Stores) openTables() (err error) {
	o := &s.config.Options
	s.tableReplicas, err = s.attachedTables().Open(attach.TablesConfig{
		DataDir: o.DataDir, Volatile: o.Storage == topology.StorageVolatile,
		Logger: s.logger, TracerProvider: o.TracerProvider,
	})
	s.declarations = s.attachedTables().Declarations()
	s.positions.Tables = s.tableReplicas
	s.positions.DurableTables = o.Storage == topology.StorageDurable
	return err
}

// awaitOpen waits until all stores are open. It returns false if ctx is done first.
func (s *Stores) awaitOpen(ctx context.Context) bool {
	tables := s.attachedTables()
	return tables == nil || tables.AwaitOpen(ctx)
}

// collect sends the metrics of the caches and the tables.
func (s *Stores) collect(out chan<- prometheus.Metric) {
	s.mu.Lock()
	collectors := s.collectors
	s.mu.Unlock()
	for _, collect := range collectors {
		collect(out)
	}
	if tables := s.attachedTables(); tables != nil {
		// After a fault the scrape continues with the node's own metrics.
		_ = s.call(func() error {
			tables.Collect(out)
			return nil
		})
	}
}
