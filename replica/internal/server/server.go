// Package server drives a node's engine.Engine in production. It connects the engine to the topology,
// the log, pebble and the other nodes.
//
// Suppose that this node is the primary of a key, and that a handler sets it. The handler's goroutine gives the request
// to the engine, which appends an entry in memory. That wakes three goroutines: one writes the entry to the log, and
// two send it to the followers. The finished log write and the two acknowledgements are further inputs. The last of
// them commits the entry. No goroutine has waited for a disk or the network inside the engine.
//
// One mutex serializes the inputs of the engine. The goroutine that has an input delivers it, and no
// goroutine blocks or runs application code while it holds the mutex. All slow work runs on other
// goroutines, which report their results as further inputs. Cached reads are not inputs, so they share the mutex.
//
// # Inputs and effects
//
// Every input follows the same steps. lock advances the engine's clock, and the goroutine calls the engine. unlock then
// takes the engine's effects, wakes the goroutines that perform them, and releases the mutex. Only after that does it
// complete operations, so a Completer may submit the next one.
//
// One goroutine writes the log, one writes storage, and one sends to each other node. Each takes its next batch from
// the engine when it has finished the last one. Batches therefore grow with the load. One timer ends the waits of
// group commit.
//
// # The node
//
// The server reaches its node only through attach.Host, and implements attach.Replicas for it. Invariants:
//
//   - The engine sees no topology until the cluster has registered this process. Earlier ones have the roles of
//     an earlier process.
//   - A marker file is durable before the engine sees a topology. A node whose tables have disappeared then refuses
//     to start, instead of returning as an empty in-sync replica.
//   - A learner ignores its primary until FinishCopy names its current session. The primary can therefore mark it as
//     in-sync only after the application's hooks have copied their data too.
//
// # Failures
//
// A failover is only another topology. A request that arrives before its topology waits for up to topologyTimeout.
// A broken connection may have lost packets, so both ends reset the peer in the engine, which probes the logs again.
// An error of the log or of storage ends Run, which completes every operation. The node then stops, and its
// partitions fail over. Damaged data does not end Run: the engine repairs it.
package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/puzpuzpuz/xsync/v4"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/lag"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

const (
	// topologyTimeout is how long an operation waits for the topology version that its sender has used.
	topologyTimeout = time.Second
	// queueBytes limits the writes that wait for admission.
	queueBytes = 64 << 20
)

// Log is the part of wal.Log that the server uses.
type Log interface {
	Append(batch []byte) error
	Rotate(batch []byte) error
	Remaining() int
	SegmentBytes() int
	Close() error
}

// Config holds the parameters of a Server.
type Config struct {
	// Host is the node that the server belongs to, and Options are its options.
	Host    attach.Host
	Options attach.TablesConfig
	// Storage configures pebble. Open sets its Dir, SealPath, Volatile and Logger.
	Storage storage.Config
	// LogBytes is the size of a new log.
	LogBytes int64
	// RetainBytes and SlowThreshold are described in replication.Config.
	RetainBytes   int
	SlowThreshold time.Duration
	// CatchUpBytes limits the engine's catch-up log. With 0, only the free space does. A negative value disables it.
	CatchUpBytes int64
	// Admit, if set, receives each operation once the engine has the topology of its request. A result other than ""
	// is the message of a StatusRedirect. The server holds its mutex, so the function must not block.
	Admit func(*tablestate.Operation) (refusal string)
	// OnNotice receives the engine's notices. It may be called concurrently, and must not block.
	OnNotice func(replication.Notice)
	// OnLogWrite, if set, receives the duration of each write to the log. It must not block.
	OnLogWrite func(time.Duration)
	// SparseLog lets a test create the log without allocating its space.
	SparseLog bool
	// IgnoreCPU makes the CPU count as idle, which disables group commit. Virtual time has no relation to CPU time.
	IgnoreCPU bool
	// WallClockOffset, if set, lets a test shift the wall clock of TTLs. It must not block.
	WallClockOffset func() time.Duration
	// SetAsideRetention, unless it is 0, lets a test replace the constant of that name.
	SetAsideRetention time.Duration
	// WrapLog, if set, lets a test inject faults into the log.
	WrapLog func(Log) Log
	// VerifyPrimary returns nil if the primary of a partition can read all of it from disk. A rebuild requires it.
	VerifyPrimary func(ctx context.Context, partition int) error
	// Machines, if set, are the node's state machines.
	Machines Machines
}

// Completer receives the result of an operation. Every operation has one as its Context.
type Completer interface {
	// Complete is called once, when the operation has its Response. It must not block.
	Complete()
}

// Server runs the engine of one node. Its methods may be called concurrently.
type Server struct {
	config  Config
	logger  *slog.Logger
	storage *storage.DB
	log     Log // nil on a volatile node
	started time.Time

	// ctx ends when the server stops. Its cause is the error of a failure.
	ctx   context.Context
	fail  context.CancelCauseFunc
	tasks sync.WaitGroup

	replicationListener, snapshotListener net.Listener
	logReady, storageReady                chan struct{}
	// stateChanged wakes the goroutines that wait for a condition of the engine.
	stateChanged wakeup.Set
	// snapshotSlots and membershipSlots are semaphores.
	snapshotSlots, membershipSlots chan struct{}
	checkpoints                    checkpointQueue
	// lagTimer fires when the engine is due a call of CheckLag.
	lagTimer *time.Timer
	// snapshotLackedRoom is set when an incoming snapshot does not fit on the disk.
	snapshotLackedRoom atomic.Bool

	// mu has a slot for the readers of each core. Lock visits the slots only if a reader has come since the last Lock.
	mu     *xsync.RBMutex
	engine *engine.Engine
	// topology is the last topology that the engine was given, or nil.
	topology *topology.Topology
	stopped  bool
	// wakeTimer fires at wakeAt, which is the last Effects.WakeAt.
	wakeTimer *time.Timer
	wakeAt    time.Duration
	// early holds the operations that wait for a topology. earlyVersion is the engine's version when they
	// were last examined.
	early        []earlyOperation
	earlyVersion uint64

	shortLookups, longLookups lookupQueue
	// outgoing and incoming are the replication connections, by node ID.
	outgoing, incoming map[string]*link
	// memberships are the Effects.Requests in flight.
	memberships map[fsm.Command]bool
	// copySessions maps a partition to the last session that FinishCopy was called with.
	copySessions map[int]uint64
	// machineHealth is the last argument of SetMachineHealth, or nil.
	machineHealth map[int]MachineHealth
}

type earlyOperation struct {
	*tablestate.Operation
	arrived time.Time
}

// Now returns the time since Open. It is the clock of the engine.
func (s *Server) Now() time.Duration { return time.Since(s.started) }

// clocks returns Now, and the wall clock as the time since the Unix epoch.
func (s *Server) clocks() (now, wallTime time.Duration) {
	t := time.Now()
	now = t.Sub(s.started)
	if s.config.WallClockOffset != nil {
		t = t.Add(s.config.WallClockOffset())
	}
	return now, t.Sub(time.Unix(0, 0)) // UnixNano would overflow in a distant year.
}

// lock acquires the mutex and prepares the engine for inputs.
func (s *Server) lock() {
	s.mu.Lock()
	now, wallTime := s.clocks()
	s.engine.Advance(now)
	s.engine.Tables.SetWallTime(wallTime)
}

// unlock starts the work that the inputs have caused, and releases the mutex.
func (s *Server) unlock() {
	if len(s.early) > 0 {
		s.submitEarly()
	}
	effects := s.engine.TakeEffects()
	s.dispatch(&effects)
	s.mu.Unlock()

	for _, op := range effects.Completed {
		op.Context.(Completer).Complete()
	}
	for _, notice := range effects.Notices {
		s.config.OnNotice(notice)
	}
}

// dispatch hands effects to other goroutines. The caller holds the mutex.
func (s *Server) dispatch(effects *engine.Effects) {
	s.setWakeTimer(effects.WakeAt)
	if len(effects.LogEvents) > 0 && s.config.Machines != nil {
		s.config.Machines.Deliver(effects.LogEvents)
	}
	if effects.LogReady {
		wakeup.Signal(s.logReady)
	}
	if effects.StorageReady {
		wakeup.Signal(s.storageReady)
	}
	if effects.StateChanged {
		s.stateChanged.Wake()
	}
	if effects.CheckLag {
		s.lagTimer.Reset(lag.CheckInterval)
	}
	if effects.Flush {
		s.spawn(s.flush)
	}
	if patch := effects.Patch; patch != nil {
		s.spawn(func() { s.patch(patch) })
	}
	for _, span := range effects.Verifications {
		s.spawn(func() { s.verify(span) })
	}
	for _, lookup := range effects.Lookups {
		s.queueFor(lookup).push(lookup)
	}
	s.dispatchComparisons(effects)
	for _, task := range effects.CatchUpTasks {
		s.spawn(func() { s.runCatchUpTask(task) })
	}
	for _, node := range effects.Peers {
		s.wakeLink(node)
	}
	for _, snapshot := range effects.Snapshots {
		s.spawn(func() { s.sendSnapshot(snapshot) })
	}
	for _, snapshot := range effects.Installs {
		s.spawn(func() { s.install(snapshot) })
	}
	for _, drop := range effects.Drops {
		s.spawn(func() { s.drop(drop) })
	}
	for _, change := range effects.Requests {
		if !s.memberships[change] {
			s.memberships[change] = true
			s.spawn(func() { s.changeMembership(change) })
		}
	}
}

// setWakeTimer applies Effects.WakeAt. The caller holds the mutex.
func (s *Server) setWakeTimer(at time.Duration) {
	switch at {
	case s.wakeAt:
	case 0:
		s.wakeTimer.Stop()
	default:
		s.wakeTimer.Reset(at - s.Now())
	}
	s.wakeAt = at
}

// wakeEngine takes the engine's effects whenever wakeTimer fires.
func (s *Server) wakeEngine() {
	for {
		select {
		case <-s.wakeTimer.C:
			s.Inspect(func(*engine.Engine) {})
		case <-s.ctx.Done():
			return
		}
	}
}

// spawn starts a goroutine that Run waits for, unless the server has stopped. The caller holds the mutex.
func (s *Server) spawn(task func()) {
	if !s.stopped {
		s.tasks.Go(task)
	}
}

// Submit starts operations. Each must have a Completer as its Context, which may be called before Submit returns.
func (s *Server) Submit(operations ...*tablestate.Operation) {
	s.lock()
	defer s.unlock()
	for _, op := range operations {
		switch {
		case s.stopped:
			s.engine.Tables.Refuse(op, "the node has stopped")
		case op.Request.TopologyVersion > s.engine.Replication.TopologyVersion():
			// A new primary may learn of its role later than the sender.
			s.early = append(s.early, earlyOperation{Operation: op, arrived: time.Now()})
		default:
			s.admit(op)
		}
	}
}

// admit passes an operation to the engine, unless Config.Admit refuses it.
func (s *Server) admit(op *tablestate.Operation) {
	if s.config.Admit != nil {
		if refusal := s.config.Admit(op); refusal != "" {
			s.engine.Tables.Refuse(op, refusal)
			return
		}
	}
	if op.Request.TopologyVersion > s.engine.Replication.TopologyVersion() { // Admit may raise the version.
		s.engine.Tables.Refuse(op, "node "+s.config.Host.ID()+" has not applied the current topology")
		return
	}
	s.engine.Tables.Submit(op)
}

// submitEarly submits the operations whose topology has arrived, and refuses those that have waited too long.
func (s *Server) submitEarly() {
	version := s.engine.Replication.TopologyVersion()
	oldest := s.early[0]
	if version == s.earlyVersion && !s.stopped && time.Since(oldest.arrived) < topologyTimeout {
		return
	}
	s.earlyVersion = version
	s.early = slices.DeleteFunc(s.early, func(op earlyOperation) bool {
		switch {
		case s.stopped:
			s.engine.Tables.Refuse(op.Operation, "the node has stopped")
		case op.Request.TopologyVersion <= version:
			s.admit(op.Operation)
		case time.Since(op.arrived) >= topologyTimeout:
			s.engine.Tables.Refuse(op.Operation, "node "+s.config.Host.ID()+" has not applied the current topology")
		default:
			return false
		}
		return true
	})
}

// Cancel completes a submitted operation as soon as possible. It does nothing if the operation is complete.
func (s *Server) Cancel(op *tablestate.Operation) {
	s.lock()
	defer s.unlock()
	i := slices.IndexFunc(s.early, func(early earlyOperation) bool { return early.Operation == op })
	if i >= 0 {
		s.early = slices.Delete(s.early, i, i+1)
		s.engine.Tables.Refuse(op, "the request was canceled")
	}
	s.engine.Tables.Cancel(op)
}

// ReadCached calls tablestate.Evaluator.ReadCached on the caller's goroutine, in parallel with other such calls.
func (s *Server) ReadCached(read *protocol.CachedRead) (protocol.Record, bool) {
	token := s.mu.RLock()
	defer s.mu.RUnlock(token)
	record, ok := s.engine.Tables.ReadCached(read, s.clocks)
	return record, ok && !s.stopped
}

// Inspect calls f with exclusive access to the engine. The function must not block.
func (s *Server) Inspect(f func(*engine.Engine)) {
	s.lock()
	defer s.unlock()
	f(s.engine)
}

// Storage returns the node's storage, for its statistics.
func (s *Server) Storage() *storage.DB { return s.storage }

// Run drives the engine until ctx is done or the log or storage fails. It then completes all operations
// and closes the files. It returns nil if ctx has ended it.
func (s *Server) Run(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() { s.fail(errStopped) })()
	for range max(4, 2*runtime.GOMAXPROCS(0)) {
		s.tasks.Go(func() { s.runLookups(&s.shortLookups) })
	}
	for range 2 {
		s.tasks.Go(func() { s.runLookups(&s.longLookups) })
	}
	if s.log != nil {
		s.tasks.Go(s.writeLog)
		s.tasks.Go(s.deleteSetAsideStores)
		s.tasks.Go(s.watchFiles)
	}
	s.tasks.Go(s.writeStorage)
	s.tasks.Go(s.wakeEngine)
	s.tasks.Go(s.followTopology)
	s.tasks.Go(s.checkLag)
	s.tasks.Go(s.reportImpairments)
	s.tasks.Go(s.reportDamage)
	s.tasks.Go(s.reportSpace)
	s.tasks.Go(s.reserveRevisions)
	s.tasks.Go(func() { s.accept(s.replicationListener, s.receivePackets) })
	s.tasks.Go(func() { s.accept(s.snapshotListener, s.receiveSnapshot) })
	s.tick()

	s.lock()
	s.stopped = true
	s.engine.Stop()
	s.unlock()
	// Closing the storage interrupts the calls that wait for it.
	closeErr := errors.Join(s.closeListeners(), s.storage.Close())
	s.tasks.Wait()
	if s.log != nil {
		closeErr = errors.Join(closeErr, s.log.Close())
	}
	if cause := context.Cause(s.ctx); !errors.Is(cause, errStopped) {
		return cause
	}
	return closeErr
}

var errStopped = errors.New("the table server has stopped")

func (s *Server) tick() {
	ticker := time.NewTicker(uptime.TickInterval)
	defer ticker.Stop()
	cpu := cpuMeter{proc: os.DirFS("/proc")}
	var cpuSampled time.Time
	for {
		s.lock()
		s.engine.Replication.Lag().Disk().SetFull(s.storage.Full())
		s.engine.Replication.Rounds().SetCPUUtilization(cpu.utilization)
		measuresCPU := s.engine.Replication.Rounds().HasConcurrentWrites() && !s.config.IgnoreCPU
		s.updateDamage()
		s.updateCatchUpLogSpace()
		started := time.Now()
		s.engine.Tick()
		if time.Since(started) > uptime.TickInterval/2 {
			// A tick may visit every partition. With tens of thousands, the next one would be due immediately, and
			// requests would hardly ever get the mutex.
			ticker.Reset(uptime.TickInterval)
		}
		cachedBytes := s.engine.Tables.CachedBytes()
		s.unlock()
		if !measuresCPU {
			cpu.suspend()
		} else if started.Sub(cpuSampled) >= cpuSampleInterval {
			cpu.update(runtime.GOMAXPROCS(0))
			cpuSampled = started
		}
		s.storage.ReserveCache(cachedBytes)
		select {
		case <-ticker.C:
		case <-s.storage.Failed():
			s.fail(fmt.Errorf("the table storage has failed: %w", s.storage.Err()))
			return
		case <-s.ctx.Done():
			return
		}
	}
}

// await blocks until a condition of the engine holds. The engine must signal StateChanged when it may have changed.
func (s *Server) await(ctx context.Context, condition func() bool) error {
	changed, unsubscribe := s.stateChanged.Subscribe()
	defer unsubscribe()
	for {
		s.mu.Lock()
		holds := condition()
		s.mu.Unlock()
		if holds {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		case <-s.ctx.Done():
			return context.Cause(s.ctx)
		}
	}
}
