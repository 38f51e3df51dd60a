package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/hooks/report"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/status/lifecycle"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// localStore is a cache, a state or the tables: data that opens and closes together with the node.
type localStore struct {
	name string
	// open and run are described at attach.Node.AttachCache.
	open func() error
	run  func(context.Context) error
	// handOver is set for a cache; see attach.Node.AttachCache.
	handOver func(context.Context)
	isState  bool
}

// Stores holds the data that opens and closes together with a node: the caches and the tables.
// The program registers them before Start, which opens them in that order.
// The exported methods are safe for concurrent use.
type Stores struct {
	config    *config.Config
	logger    *slog.Logger
	lifecycle *lifecycle.Tracker
	positions *report.Positions

	hooks atomic.Uint32 // see declaredHooks
	// lateHookErr is set by chooseStorage if the node's storage excludes further hooks.
	lateHookErr atomic.Pointer[error]

	mu         sync.Mutex
	stores     []localStore
	collectors []collectFunc
	tables     attach.Tables // nil if the program declares no tables

	// open sets these fields, before the node joins its cluster.
	tablesOnDisk  bool                   // the value of topology.Node.TablesOnDisk
	tableReplicas attach.Replicas        // nil without tables
	declarations  []fsm.TableDeclaration // nil without tables
}

// declaredHooks returns the value of topology.Node.Hooks.
func (s *Stores) declaredHooks() topology.HookSet { return topology.HookSet(s.hooks.Load()) }

// register adds a store that Start opens. It fails if the name is taken, or if the node has started or stopped.
func (s *Stores) register(store localStore) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.lifecycle.CheckNotStarted(); err != nil {
		return err
	}
	if slices.ContainsFunc(s.stores, func(other localStore) bool { return other.name == store.name }) {
		return fmt.Errorf("%w: the name is taken: use another name", topology.ErrConflict)
	}
	s.stores = append(s.stores, store)
	return nil
}

// handOverCaches waits until the next owners have copied the entries of this node's caches, or ctx is done.
func (s *Stores) handOverCaches(ctx context.Context) {
	var handovers sync.WaitGroup
	for _, store := range s.registered() {
		if store.handOver != nil {
			handovers.Go(func() { store.handOver(ctx) })
		}
	}
	handovers.Wait()
}

// registered returns the stores in the order of their registration. The caller must not
// modify the result.
func (s *Stores) registered() []localStore {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stores
}

// readMarkers finds the replicated data sets that DataDir holds. Each one creates a marker
// file when the cluster enables it. The program must declare all of them. Otherwise the local
// replicas would miss writes while the cluster still counts them as in-sync.
func (s *Stores) readMarkers() error {
	markers, err := os.ReadDir(filepath.Join(s.config.DataDir, "stores"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("clusterkit: %w", err)
	}
	for _, marker := range markers {
		name := marker.Name()
		if name != topology.TableStore || s.attachedTables() == nil {
			return fmt.Errorf("clusterkit: DataDir %s has the store %q, which the program lacks: declare its tables "+
				"before Start; to give it up, stop all nodes, and move %[2]s, stores/%[2]s and any directory "+
				"machines out of each DataDir", s.config.DataDir, name)
		}
		s.tablesOnDisk = true
	}
	return nil
}

// errStoreWithoutStorage refuses a program whose data the cluster would neither copy nor wait for.
var errStoreWithoutStorage = fmt.Errorf("%w: Options.Storage is StorageNone, but the program declares a store "+
	"(a table, a state machine, locks, OnPartitionChange, OnTransition or OnPosition): "+
	"use StorageDurable or StorageVolatile", topology.ErrInvalid)

// errHookAfterStates refuses a store that may be on disk, on a node that the cluster already takes for volatile.
var errHookAfterStates = fmt.Errorf("%w: the node has started with only states in memory, and the program adds a "+
	"store: register its hooks before Start, or set Options.Storage to StorageVolatile", topology.ErrInvalid)

// chooseStorage makes the node volatile if states are its only stores. It precedes open.
// dataHooks counts the calls of OnTransition and OnPartitionChange.
func (s *Stores) chooseStorage(dataHooks int) {
	states := topology.CountFunc(s.registered(), func(store localStore) bool { return store.isState })
	hasOnlyStates := states == dataHooks && s.declaredHooks() == topology.HookTransition && s.attachedTables() == nil
	if hasOnlyStates && s.config.Storage != topology.StorageVolatile {
		s.config.Storage = topology.StorageVolatile
		s.lateHookErr.Store(&errHookAfterStates)
	} else if s.config.Storage == topology.StorageNone {
		s.lateHookErr.Store(&errStoreWithoutStorage)
	}
}

// open opens and starts the registered stores. The caller must have locked DataDir.
func (s *Stores) open(startTask func(name string, f func(context.Context) error)) error {
	if s.config.Storage == topology.StorageNone && (s.declaredHooks() != 0 || s.attachedTables() != nil) {
		return errStoreWithoutStorage
	}
	if s.attachedTables() != nil && s.positions.Callback.Load() != nil {
		return errPositionWithTables
	}
	if err := s.readMarkers(); err != nil {
		return err
	}
	for _, store := range s.registered() {
		err := guard.WithStack(guard.Isolate(store.open))
		if errors.Is(err, version.ErrIncompatible) {
			err = fsm.OutcomeIncompatibleVersion.Errorf("%w", err)
		}
		if err != nil {
			return fmt.Errorf("clusterkit: open store %q: %w", store.name, err)
		}
		startTask(store.name, func(ctx context.Context) error {
			return guard.WithStack(guard.Isolate(func() error { return store.run(ctx) }))
		})
	}
	return nil
}

// call runs a method of the tables on behalf of a request, and logs a fault.
func (s *Stores) call(method func() error) error {
	err := guard.Isolate(method)
	if guard.FaultOf(err) != nil {
		s.logger.Error("a request to the tables panicked", "error", guard.WithStack(err))
	}
	return err
}
