// Package service is the node's side of tables. It collects the declarations, opens the server, and connects it to
// the node's own calls, to other processes, and to backups, statistics and reconcilers.
//
// Suppose that a client sets a key of the table "sessions", for which the catalog records a TTL of one hour. The
// request arrives on a stream. The service checks that the client's role may write the key, gives the write that TTL,
// and passes it to the engine. When the engine has committed it, the service responds on the same stream.
//
// A request from the node's own router has no connection, but takes the same steps:
//
//  1. The request is validated and authorized. The router does that for a local one.
//  2. prepare checks its tables against the catalog, and applies their recorded options.
//  3. The engine evaluates the request. A call of a method instead joins a round of the combiner, which sends
//     the engine a read and a write.
//  4. Complete counts the request, releases the memory budget of a remote one, and responds. It runs exactly
//     once, even if the caller has left.
//
// The service never forwards or retries a request. After a failover the engine refuses it, and the sender's
// router finds the new primary.
package service

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/backup"
	"github.com/skshohagmiah/clusterkit/replica/internal/combiner"
	"github.com/skshohagmiah/clusterkit/replica/internal/endpoints"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
	"github.com/skshohagmiah/clusterkit/replica/internal/reconcile"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/scrub"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
	"github.com/skshohagmiah/clusterkit/replica/internal/stats"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// Service holds all tables of one node. It implements attach.Tables. Its methods may be called concurrently.
type Service struct {
	node   attach.Host
	nodeID string
	// tasks runs all goroutines of the tables, except those that call methods and Reconcile functions.
	tasks  *wakeup.TaskGroup
	router *router.Router
	db     *rawtable.DB
	// undeclaredDB serves the HTTP API for the tables that the node does not declare. They can be dropped and created
	// again at any time, so it verifies their formats as a client does.
	undeclaredDB *rawtable.DB
	// methodCalls combines the calls of methods that run on this node.
	methodCalls *combiner.Combiner
	// possibleLosses calls the tables' OnPossibleLoss functions, which must not block the server.
	possibleLosses guard.Queue
	// snapshots holds the exports of local partitions. exportSlots is a semaphore for reading them.
	snapshots   idleSnapshots
	exportSlots chan struct{}
	// logSlots is a semaphore for reading pages of the logs.
	logSlots chan struct{}
	// loggedSinceExport is set by each write to the log, and cleared by each page of an export.
	loggedSinceExport atomic.Bool
	// catalog and accepted cache the results of latestCatalog and isAccepted.
	catalog  atomic.Pointer[catalog]
	accepted atomic.Bool
	// running is set when Open has succeeded. The fields below do not change after that.
	running atomic.Bool

	// mu guards the declarations until Open.
	mu     sync.Mutex
	opened bool
	// declarationErrs make Start fail.
	declarationErrs []error
	declared        map[string]*declaredTable
	reconcileFuncs  map[string]reconcile.Func
	options         Options
	// serverAdjustments let tests inject faults.
	serverAdjustments []func(*server.Config)
	// testBuild, unless it is 0, replaces the hash of the binary, because a test deploys within one process.
	testBuild uint64
	// reconcileQueueLimit is reconcile.MaxQueuedKeys, unless a test has lowered it.
	reconcileQueueLimit int
	// untestedPebble is the result of storage.UntestedPebble, unless a test has replaced it.
	untestedPebble string

	// Open sets these fields. A method that may run earlier must check running before it uses them.
	logger          *slog.Logger
	serverConfig    server.Config
	server          *server.Server
	listeners       []net.Listener
	reportListener  net.Listener
	scrubListener   net.Listener
	machineListener net.Listener
	machines        *machine.Manager
	scrubber        *scrub.Scrubber
	reconcilers     *reconcile.Runner
	counters        *stats.Counters
	reporter        *stats.Reporter
	backups         *backup.Manager
	rebuild         *tableRebuild // nil unless the table store is damaged
}

func newService(node attach.Host) *Service {
	s := &Service{node: node, nodeID: node.ID(), declared: make(map[string]*declaredTable)}
	s.reconcileFuncs = make(map[string]reconcile.Func)
	s.reconcileQueueLimit = reconcile.MaxQueuedKeys
	s.untestedPebble = storage.UntestedPebble()
	s.possibleLosses.Limit = math.MaxInt // A dropped call would hide a loss, and failovers are rare.
	s.exportSlots = make(chan struct{}, maxExportPages)
	s.logSlots = make(chan struct{}, maxLogPages)
	config := router.NodeConfig(node)
	config.Transport = localTransport{Transport: config.Transport, service: s}
	config.OnGiveUp = s.countGiveUp
	s.tasks = config.Tasks
	s.undeclaredDB = rawtable.NewRemoteDB(config)
	config.ReadCached = s.readCached
	s.router = router.New(config)
	s.db = rawtable.NewDB(s.router)
	s.db.Topology = node.Topology
	s.methodCalls = combiner.New(combiner.Config{Spawn: s.spawnForMethods, Send: s.sendToEngine, Slots: s.methodSlots})
	return s
}

// Attach returns the node's service, and attaches one if necessary. The error is ErrStarted if it is too late.
func Attach(node attach.Node) (*Service, error) {
	service, err := node.AttachTables(func(host attach.Host) attach.Tables {
		s := newService(host)
		endpoints.Register(node.API(), node.ID(), s)
		return s
	})
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errDeclaredLate, err)
	}
	return service.(*Service), nil
}

// Of returns the node's service, or nil if the node declares no tables.
func Of(node attach.Node) *Service {
	s, _ := node.Tables().(*Service)
	return s
}

// DB returns the DB for the node's own calls.
func (s *Service) DB() *rawtable.DB { return s.db }

// Server returns the server, or nil until Open has succeeded.
func (s *Service) Server() *server.Server {
	if !s.running.Load() {
		return nil
	}
	return s.server
}

// Open implements attach.Tables.
func (s *Service) Open(nodeOptions attach.TablesConfig) (attach.Replicas, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.opened = true
	err := s.open(nodeOptions)
	if errors.Is(err, server.ErrStoreDamaged) {
		s.rebuild = &tableRebuild{damage: err, opened: make(chan struct{})}
		return s.rebuild, nil // Run continues.
	}
	return s.finishOpen(err)
}

// finishOpen marks the service as running, or closes it if opening it has failed with err.
func (s *Service) finishOpen(err error) (attach.Replicas, error) {
	if err != nil {
		s.closeListeners()
		s.tasks.Close()
		return nil, err
	}
	s.running.Store(true)
	return s.server, nil
}

func (s *Service) open(nodeOptions attach.TablesConfig) error {
	options, err := s.options.withDefaults(nodeOptions.Volatile)
	if err := errors.Join(append(s.declarationErrs, err)...); err != nil {
		return err
	}
	s.options = options
	s.logger = nodeOptions.Logger
	for _, warning := range s.BuildWarnings() {
		s.logger.Warn("the program is built with an untested version of pebble, which could lose data",
			"pebble", s.untestedPebble, "tested", storage.TestedPebble, "advice", warning.Advice)
	}
	for _, listen := range []func(string) (net.Listener, error){s.node.ListenStream, s.node.ListenClients} {
		listener, err := listen(access.TableProtocol)
		if err != nil {
			return err
		}
		s.listeners = append(s.listeners, listener)
	}
	if s.reportListener, err = s.node.ListenStream(stats.ReportProtocol); err != nil {
		return err
	}
	if s.scrubListener, err = s.node.ListenStream(scrub.Protocol); err != nil {
		return err
	}
	if err := s.openMachines(nodeOptions); err != nil {
		return err
	}
	s.counters = stats.NewCounters(s.node)
	s.backups = backup.NewManager(s.node, s.router, s.machines)
	s.reconcilers = reconcile.NewRunner(s.node, nodeOptions, s.router, s.reconcileFuncs, s.reconcileQueueLimit)
	s.router.Tracer().SetProvider(nodeOptions.TracerProvider)
	s.undeclaredDB.Router().Tracer().SetProvider(nodeOptions.TracerProvider)
	config := server.Config{
		Host:    s.node,
		Options: nodeOptions,
		Storage: storage.Config{
			CacheBytes: options.CacheBytes, MemoryBytes: options.MemoryBytes, ReserveBytes: options.ReserveBytes,
			CallerHeapBytes: int64(options.RetainBytes) + int64(tablestate.HistoryBytes(options.RetainBytes)),
		},
		LogBytes:      options.LogBytes,
		RetainBytes:   options.RetainBytes,
		CatchUpBytes:  options.CatchUpBytes,
		SlowThreshold: options.SlowReplicaThreshold,
		Admit:         s.applyAwaitedCatalog,
		OnNotice:      s.handleNotice,
		OnLogWrite:    s.observeLogWrite,
		Machines:      s.machines,
	}
	for _, adjust := range slices.Backward(s.serverAdjustments) {
		adjust(&config)
	}
	config.VerifyPrimary = func(ctx context.Context, partition int) error {
		return s.scrubber.VerifyPrimary(ctx, partition) // openServer sets s.scrubber later.
	}
	s.serverConfig = config
	return s.openServer(server.Open)
}

// openServer creates the server, and everything that depends on it.
func (s *Service) openServer(open func(server.Config) (*server.Server, error)) (err error) {
	s.server, err = open(s.serverConfig)
	if err != nil {
		return err
	}
	s.machines.SetServer(s.server)
	declared := make(map[string]topology.Table, len(s.declared))
	for name, table := range s.declared {
		declared[name] = table.Table
	}
	s.reporter = stats.NewReporter(s.node, s.server, s.machines, s.counters, s.tasks, declared, s.Backlogs)
	s.reporter.UntestedPebble = s.untestedPebble
	s.scrubber = s.newScrubber(s.options, s.serverConfig.Options)
	return nil
}

func (s *Service) newScrubber(options Options, nodeOptions attach.TablesConfig) *scrub.Scrubber {
	config := scrub.Config{
		Host: s.node, Server: s.server, Tasks: s.tasks, Logger: s.logger,
		Interval: options.ScrubInterval, BytesPerSecond: options.ScrubBytesPerSecond,
		CompareMachines: s.machines.Compare,
	}
	if !nodeOptions.Volatile {
		config.ProgressFile = filepath.Join(server.Dir(nodeOptions.DataDir), "scrub.json")
	}
	return scrub.New(config)
}

func (s *Service) closeListeners() {
	others := []net.Listener{s.scrubListener, s.reportListener, s.machineListener}
	for _, listener := range slices.Concat(s.listeners, others) {
		if listener != nil {
			_ = listener.Close() // It fails only if the node has closed it already.
		}
	}
}

// Run implements attach.Tables.
func (s *Service) Run(ctx context.Context) error {
	if s.rebuild != nil {
		if err := s.replaceDamagedStore(ctx); err != nil {
			return err
		}
	}
	for _, listener := range s.listeners {
		s.tasks.Go(func() { s.accept(listener, s.ServeConn) })
	}
	s.tasks.Go(func() { s.accept(s.reportListener, s.reporter.SendReport) })
	s.tasks.Go(s.reporter.SampleLoad)
	s.tasks.Go(func() { s.accept(s.scrubListener, s.scrubber.Serve) })
	s.tasks.Go(s.scrubber.Run)
	s.tasks.Go(s.pruneSnapshots)
	s.tasks.Go(s.reviewDeclarations)
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var reconcileErr error
	s.tasks.Go(func() { reconcileErr = s.reconcilers.Run(s.tasks.Context(), stop) })
	s.tasks.Go(func() { s.accept(s.machineListener, s.machines.Serve) })
	s.tasks.Go(func() { s.machines.Run(ctx) })
	err := s.server.Run(ctx)
	stop()
	s.closeListeners()
	s.tasks.Close() // It waits for the reconcilers and the state machines.
	s.awaitMethods()
	s.flushQueues()
	return errors.Join(err, reconcileErr)
}

// flushQueues waits for the queued calls of the program's code. The queues share one second.
func (s *Service) flushQueues() {
	var flushes sync.WaitGroup
	flushes.Go(s.possibleLosses.Flush)
	flushes.Go(s.router.Tracer().Flush)
	flushes.Go(s.undeclaredDB.Router().Tracer().Flush)
	flushes.Wait()
}

// accept serves the connections of a listener until it is closed.
func (s *Service) accept(listener net.Listener, serve func(net.Conn)) {
	for {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		if !s.tasks.Go(func() { serve(conn) }) {
			_ = conn.Close() // The node is stopping.
		}
	}
}

func (s *Service) handleNotice(notice replication.Notice) {
	switch notice.Kind {
	case replication.NoticeEvicted:
		s.logger.Warn("a node is slow or unreachable and leaves the in-sync sets that can spare it",
			"node", notice.Node, "partition", notice.Partition)
	case replication.NoticeLostEntries:
		s.logger.Warn("a replica returned without writes that it had acknowledged; "+
			"check that its disk honors fsync and was not restored from a backup",
			"node", notice.Node, "partition", notice.Partition, "entries", notice.Entries)
	case replication.NoticeUncleanFailover:
		for _, recorded := range s.node.Topology().Tables {
			if !recorded.Options.PrimaryOnly {
				continue
			}
			name := recorded.Name
			s.counters.CountPossibleLoss()
			s.logger.Warn("a failover may have lost the last writes of a PrimaryOnly table", "table", name,
				"partition", notice.Partition, "previous_primary", notice.Node)
			table := s.declared[name]
			if table == nil || table.OnPossibleLoss == nil {
				continue
			}
			s.possibleLosses.Call(func() {
				if err := guard.Run(func() { table.OnPossibleLoss(notice.Partition) }); err != nil {
					s.logger.Error("OnPossibleLoss failed", "table", name, "error", guard.WithStack(err))
				}
			})
		}
	}
}

// BuildWarnings implements attach.Tables.
func (s *Service) BuildWarnings() []public.Problem {
	if s.untestedPebble == "" {
		return nil
	}
	return []public.Problem{endpoints.PebbleWarning(s.nodeID, s.untestedPebble, storage.TestedPebble)}
}
