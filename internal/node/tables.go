package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/tablehost"
	"github.com/skshohagmiah/clusterkit/internal/transport/pool"
	"github.com/skshohagmiah/clusterkit/topology"
)

// tableHost adapts a Node for its tables.
type tableHost struct{ *Node }

// TableHost returns the node as its tables see it.
func (n *Node) TableHost() tablehost.Node { return tableHost{n} }

// HasQuorum implements tablehost.Host.
func (h tableHost) HasQuorum() bool { return h.hasLease() }

// WorkRemaining implements tablehost.Node.
func (h tableHost) WorkRemaining(registration uint64) time.Duration {
	m := h.member.Load()
	if m == nil || h.Registration() != registration {
		return 0
	}
	return m.leases.WorkRemaining(registration)
}

// DialStream implements tablehost.Host.
func (h tableHost) DialStream(ctx context.Context, nodeID, protocol string) (net.Conn, error) {
	return h.connections.pool.Dial(ctx, nodeID, protocol)
}

// Peers implements tablehost.Host.
func (h tableHost) Peers() *pool.Pool { return h.connections.pool }

// ReportDamage implements tablehost.Host.
func (h tableHost) ReportDamage(ctx context.Context, damaged map[int]bool) error {
	return h.Operate(ctx, fsm.ReportDamage{Node: h.ID(), Incarnation: h.Incarnation(), Damaged: damaged})
}

// MarkFallingBehind implements tablehost.Host.
func (h tableHost) MarkFallingBehind(
	ctx context.Context, token Token, nodeID string, session uint64, behind bool,
) error {
	return h.Operate(ctx, fsm.MarkFallingBehind{
		Partition: token.Partition, Epoch: token.Epoch, Node: nodeID, Session: session, FallingBehind: behind,
	})
}

// Attach implements tablehost.Node. The tables open, close and appear in backups like a store.
func (h tableHost) Attach(create func(tablehost.Host) tablehost.Service) (tablehost.Service, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.tables != nil {
		return h.tables, nil
	}
	if err := h.checkNotStarted(); err != nil {
		return nil, err
	}
	h.tables = create(h)
	h.program.declare(topology.ProgramStateful)
	h.stores = append(h.stores, Store{
		Name: topology.TableStore, Open: h.openTables, Run: h.runTables,
		Export: h.tables.Export, Import: h.tables.Import,
	})
	return h.tables, nil
}

// AttachCache implements tablehost.Node. A cache opens and closes like a store, but has nothing to lose.
func (h tableHost) AttachCache(
	name string, open func() error, run func(context.Context) error, handOver func(context.Context),
) error {
	store := Store{Name: "cache " + name, Open: func(config.Options) error { return open() }, Run: run}
	store.handOver = handOver
	return h.addStore(store, topology.ProgramStateless)
}

// Service implements tablehost.Node.
func (h tableHost) Service() tablehost.Service { return h.attachedTables() }

// HasCurrentLease implements tablehost.Node.
func (h tableHost) HasCurrentLease() bool {
	m := h.member.Load()
	return m != nil && m.leases.Valid(h.Registration())
}

// Logger implements tablehost.Node.
func (h tableHost) Logger() *slog.Logger { return h.logger }

// Abort implements tablehost.Node.
func (h tableHost) Abort(cause error) { h.terminate(cause) }

// AdvancePlanner implements tablehost.Node.
func (h tableHost) AdvancePlanner(d time.Duration) {
	if m := h.member.Load(); m != nil {
		m.rebalancer.Advance(d)
	}
}

// collectFunc sends current metrics.
type collectFunc = func(chan<- prometheus.Metric)

// AddMetrics implements tablehost.Node.
func (h tableHost) AddMetrics(collect collectFunc) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.collectors = append(h.collectors, collect)
}

// attachedTables returns the node's tables, or nil if the program declares none.
func (n *Node) attachedTables() tablehost.Service {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.tables
}

func (n *Node) openTables(o config.Options) (err error) {
	n.tableReplicas, err = n.attachedTables().Open(tablehost.Config{
		DataDir: o.DataDir, Volatile: o.Volatile, Logger: o.Logger, TracerProvider: o.TracerProvider,
	})
	if errors.Is(err, tablehost.ErrStoreDamaged) {
		n.rebuild = &tableRebuild{damage: err, opened: make(chan struct{})}
		n.tableReplicas = n.rebuild
		err = nil // runTables continues.
	}
	n.declarations = n.attachedTables().Declarations()
	n.positions.tables = n.tableReplicas
	n.positions.durableTables = !o.Volatile
	return err
}

// MarkInSync adds a learner to the in-sync set for the application. That set also covers the tables, and the
// application cannot know whether the learner has them.
func (n *Node) MarkInSync(ctx context.Context, token Token, nodeID string, session uint64) error {
	if n.attachedTables() != nil {
		return fmt.Errorf("%w: the learner must also copy the tables: instead of calling MarkInSync, "+
			"return from its hook when it has caught up", topology.ErrInvalid)
	}
	return n.Mark(ctx, token, nodeID, session, true)
}

// Tables returns the size and the load of the cluster's tables. A node without tables reports only the catalog.
func (n *Node) Tables(ctx context.Context) (api.TableReport, error) {
	if tables := n.attachedTables(); tables != nil {
		return tables.TableReport(ctx)
	}
	report := api.NewTableReport()
	report.Tables = tablehost.ListTables(n.Topology())
	return report, nil
}

// VerifyTables checks all replicas of the cluster's tables. It returns topology.ErrNotFound if this node declares none.
func (n *Node) VerifyTables(ctx context.Context, progress func(api.VerifyReport)) (api.VerifyReport, error) {
	if tables := n.attachedTables(); tables != nil {
		return tables.Verify(ctx, progress)
	}
	return api.VerifyReport{}, fmt.Errorf("%w: this node declares no tables, so there is nothing to verify",
		topology.ErrNotFound)
}

// ServeKeys passes an authorized HTTP request to the tables.
func (n *Node) ServeKeys(w http.ResponseWriter, r *http.Request, table string) error {
	if tables := n.attachedTables(); tables != nil {
		return tables.ServeKeys(w, r, table)
	}
	return fmt.Errorf("%w: this node's program has no tables: declare them with replica.New", topology.ErrNotFound)
}

// CollectStores sends the metrics of the caches and the tables.
func (n *Node) CollectStores(out chan<- prometheus.Metric) {
	n.mu.Lock()
	collectors := n.collectors
	n.mu.Unlock()
	for _, collect := range collectors {
		collect(out)
	}
	if tables := n.attachedTables(); tables != nil {
		// After a fault the scrape continues with the node's own metrics.
		_ = n.callStore(topology.TableStore, func() error {
			tables.Collect(out)
			return nil
		})
	}
}
