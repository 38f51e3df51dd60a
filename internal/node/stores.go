package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/tablehost"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

// maxStoreNameBytes is the maximum length of a store's name in bytes.
const maxStoreNameBytes = 128

// Store describes application data that opens and closes together with the node.
// Package clusterkit documents the functions in its Store and BackupStore interfaces.
type Store struct {
	// Name identifies the store in backups.
	Name string

	// Open and Run are required.
	Open func(config.Options) error
	Run  func(context.Context) error

	// Export and Import are nil if backups do not include the store.
	Export func(ctx context.Context, cursor string) (chunk json.RawMessage, next string, err error)
	Import func(ctx context.Context, chunk json.RawMessage) error

	// handOver is set for a cache; see tablehost.Node.AttachCache.
	handOver func(context.Context)
}

// Stores holds the data that opens and closes together with a node: the application's stores, the caches and the
// tables. The program registers them before Start, which opens them in that order.
// The exported methods are safe for concurrent use.
type Stores struct {
	config    *config.Config
	logger    *slog.Logger
	lifecycle *lifecycle
	member    *memberSlot
	positions *positionSource

	hasOwnStore atomic.Bool // the value of topology.Node.HasOwnStore

	mu         sync.Mutex
	stores     []Store
	collectors []collectFunc
	tables     tablehost.Service // nil if the program declares no tables

	// open sets these fields, before the node joins its cluster.
	names         []string               // the value of topology.Node.Stores
	onDisk        []string               // the names of the stores that have data in DataDir
	tableReplicas tablehost.Replicas     // nil without tables
	declarations  []fsm.TableDeclaration // nil without tables
	rebuild       *tableRebuild          // nil unless the table store is damaged
}

// Register adds a store that Start opens. It fails if the name is invalid or taken, or if
// the node has started or stopped.
func (s *Stores) Register(store Store) error {
	// A backup cursor has the form "name/cursor", so a name cannot contain a slash.
	if store.Name == "" || len(store.Name) > maxStoreNameBytes || strings.Contains(store.Name, "/") {
		return fmt.Errorf("%w: store name %q: use 1 to %d bytes and no slash",
			topology.ErrInvalid, store.Name, maxStoreNameBytes)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.lifecycle.checkNotStarted(); err != nil {
		return fmt.Errorf("%w: cannot register store %q: call RegisterStore before Start", err, store.Name)
	}
	if store.Name == topology.TableStore || indexOfStore(s.stores, store.Name) >= 0 {
		return fmt.Errorf("%w: the store name %q is taken: use another name", topology.ErrConflict, store.Name)
	}
	s.stores = append(s.stores, store)
	if isCache := store.handOver != nil; !isCache {
		s.hasOwnStore.Store(true)
	}
	return nil
}

// handOverCaches waits until the next owners have copied the entries of this node's caches, or ctx is done.
func (s *Stores) handOverCaches(ctx context.Context) {
	s.mu.Lock()
	stores := s.stores
	s.mu.Unlock()
	var handovers sync.WaitGroup
	for _, store := range stores {
		if store.handOver != nil {
			handovers.Go(func() { store.handOver(ctx) })
		}
	}
	handovers.Wait()
}

// indexOfStore returns the index of the named store, or -1.
func indexOfStore(stores []Store, name string) int {
	return slices.IndexFunc(stores, func(store Store) bool { return store.Name == name })
}

// registered returns the stores in the order of their registration. The caller must not
// modify the result.
func (s *Stores) registered() []Store {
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
	if s.attachedTables() != nil {
		s.names = []string{topology.TableStore}
	}
	for _, marker := range markers {
		name := marker.Name()
		if !slices.Contains(s.names, name) {
			return fmt.Errorf("clusterkit: DataDir %s has the store %q, which the program lacks: declare its tables "+
				"before Start; to discard it, stop all nodes and delete %[2]s and stores/%[2]s in each "+
				"DataDir, and the directory machines if it has one", s.config.DataDir, name)
		}
		s.onDisk = append(s.onDisk, name)
	}
	return nil
}

// errStoreWithoutStorage refuses a program whose data the cluster would neither copy nor wait for.
var errStoreWithoutStorage = fmt.Errorf("%w: Options.Storage is StorageNone, but the program declares a store "+
	"(a table, a state machine, locks, RegisterStore, OnPartitionChange, OnTransition or OnPosition): "+
	"use StorageDurable or StorageVolatile", topology.ErrInvalid)

// open opens and starts the registered stores. The caller must have locked DataDir.
func (s *Stores) open(startTask func(name string, f func(context.Context) error)) error {
	if s.config.Storage == topology.StorageNone && (s.hasOwnStore.Load() || s.attachedTables() != nil) {
		return errStoreWithoutStorage
	}
	if s.attachedTables() != nil && s.positions.callback.Load() != nil {
		return errPositionWithTables
	}
	if err := s.readMarkers(); err != nil {
		return err
	}
	options := s.config.Options
	options.Logger = s.logger
	for _, store := range s.registered() {
		err := guard.WithStack(guard.Isolate(func() error { return store.Open(options) }))
		if errors.Is(err, version.ErrIncompatible) {
			err = fsm.OutcomeIncompatibleVersion.Errorf("%w", err)
		}
		if err != nil {
			return fmt.Errorf("clusterkit: open store %q: %w", store.Name, err)
		}
		startTask(store.Name, func(ctx context.Context) error {
			return guard.WithStack(guard.Isolate(func() error { return store.Run(ctx) }))
		})
	}
	return nil
}

// inBackups returns the stores that backups include. They are sorted by name, so that all
// nodes export them in the same order.
func (s *Stores) inBackups() []Store {
	stores := slices.Clone(s.registered())
	stores = slices.DeleteFunc(stores, func(store Store) bool { return store.Export == nil })
	slices.SortFunc(stores, func(a, b Store) int { return strings.Compare(a.Name, b.Name) })
	return stores
}

// Export returns the chunk of a backup that starts at cursor. The cursor is "" for the first
// chunk. Otherwise it is the name of a store, a slash, and that store's own cursor.
func (s *Stores) Export(ctx context.Context, cursor string) (ckhttp.BackupChunk, error) {
	if s.config.ForwardOnly { // Its program need not declare every store, so the backup could lack some.
		return ckhttp.BackupChunk{}, fmt.Errorf("%w: node %s has ForwardOnly: back up through a node that owns "+
			"partitions", topology.ErrInvalid, s.config.NodeID)
	}
	name, storeCursor, _ := strings.Cut(cursor, "/")
	stores := s.inBackups()
	if name == "" {
		if len(stores) == 0 {
			return ckhttp.BackupChunk{}, nil
		}
		name = stores[0].Name
	}
	i := indexOfStore(stores, name)
	if i < 0 {
		return ckhttp.BackupChunk{}, noBackupStoreError(name)
	}
	var data json.RawMessage
	var next string
	err := s.call(name, func() (err error) {
		data, next, err = stores[i].Export(ctx, storeCursor)
		return err
	})
	chunk := ckhttp.BackupChunk{Store: name, Data: data}
	switch {
	case next != "":
		chunk.Next = name + "/" + next
	case i+1 < len(stores):
		chunk.Next = stores[i+1].Name + "/"
	}
	return chunk, err
}

// Import restores one chunk of a backup. For a chunk without data, it only checks that the store exists.
func (s *Stores) Import(ctx context.Context, chunk ckhttp.BackupChunk) error {
	if chunk.Store == "" {
		return nil // Export returns such a chunk on a node without backup stores.
	}
	stores := s.inBackups()
	i := indexOfStore(stores, chunk.Store)
	if i < 0 {
		return noBackupStoreError(chunk.Store)
	}
	if len(chunk.Data) == 0 {
		return nil
	}
	return s.call(chunk.Store, func() error { return stores[i].Import(ctx, chunk.Data) })
}

// call runs a method of a store on behalf of a request, and logs a fault.
func (s *Stores) call(name string, method func() error) error {
	err := guard.Isolate(method)
	if guard.FaultOf(err) != nil {
		s.logger.Error("a store panicked", "store", name, "error", guard.WithStack(err))
	}
	return err
}

func noBackupStoreError(name string) error {
	return fmt.Errorf("%w: this node has no backup store %q: use a node whose program registers it",
		topology.ErrNotFound, name)
}
