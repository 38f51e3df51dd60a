package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/topology"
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

// RegisterStore adds a store that Start opens. It fails if the name is invalid or taken, or if
// the node has started or stopped.
func (n *Node) RegisterStore(store Store) error { return n.addStore(store, topology.ProgramStateful) }

// addStore implements RegisterStore. kind says whether the store has data that the cluster must keep.
func (n *Node) addStore(store Store, kind topology.Program) error {
	// A backup cursor has the form "name/cursor", so a name cannot contain a slash.
	if store.Name == "" || len(store.Name) > maxStoreNameBytes || strings.Contains(store.Name, "/") {
		return fmt.Errorf("%w: store name %q: use 1 to %d bytes and no slash",
			topology.ErrInvalid, store.Name, maxStoreNameBytes)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if err := n.checkNotStarted(); err != nil {
		return fmt.Errorf("%w: cannot register store %q: call RegisterStore before Start", err, store.Name)
	}
	if store.Name == topology.TableStore || indexOfStore(n.stores, store.Name) >= 0 {
		return fmt.Errorf("%w: the store name %q is taken: use another name", topology.ErrConflict, store.Name)
	}
	n.stores = append(n.stores, store)
	n.program.declare(kind)
	return nil
}

// handOverCaches waits until the next owners have copied the entries of this node's caches, or ctx is done.
func (n *Node) handOverCaches(ctx context.Context) {
	n.mu.Lock()
	stores := n.stores
	n.mu.Unlock()
	var handovers sync.WaitGroup
	for _, store := range stores {
		if store.handOver != nil {
			handovers.Go(func() { store.handOver(ctx) })
		}
	}
	handovers.Wait()
}

// checkNotStarted returns ErrStopped or ErrStarted unless the node is new.
func (n *Node) checkNotStarted() error {
	switch current := n.lifecycle.state(); {
	case current.wasStopCalled():
		return ErrStopped
	case current != stateNew:
		return ErrStarted
	}
	return nil
}

// indexOfStore returns the index of the named store, or -1.
func indexOfStore(stores []Store, name string) int {
	return slices.IndexFunc(stores, func(store Store) bool { return store.Name == name })
}

// registeredStores returns the stores in the order of their registration. The caller must not
// modify the result.
func (n *Node) registeredStores() []Store {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.stores
}

// readStoreMarkers finds the replicated data sets that DataDir holds. Each one creates a marker
// file when the cluster enables it. The program must declare all of them. Otherwise the local
// replicas would miss writes while the cluster still counts them as in-sync.
func (n *Node) readStoreMarkers() error {
	markers, err := os.ReadDir(filepath.Join(n.config.DataDir, "stores"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("clusterkit: %w", err)
	}
	if n.attachedTables() != nil {
		n.storeNames = []string{topology.TableStore}
	}
	for _, marker := range markers {
		name := marker.Name()
		if !slices.Contains(n.storeNames, name) {
			return fmt.Errorf("clusterkit: DataDir %s has the store %q, which the program lacks: declare its tables "+
				"before Start; to discard it, stop all nodes and delete %[2]s and stores/%[2]s in each "+
				"DataDir", n.config.DataDir, name)
		}
		n.storesOnDisk = append(n.storesOnDisk, name)
	}
	return nil
}

// openStores opens and starts the registered stores. The caller must have locked DataDir.
func (n *Node) openStores() error {
	if n.attachedTables() != nil && n.positions.callback.Load() != nil {
		return errPositionWithTables
	}
	if err := n.readStoreMarkers(); err != nil {
		return err
	}
	options := n.config.Options
	options.Logger = n.logger
	for _, store := range n.registeredStores() {
		err := guard.WithStack(guard.Isolate(func() error { return store.Open(options) }))
		if errors.Is(err, version.ErrIncompatible) {
			err = fsm.OutcomeIncompatibleVersion.Errorf("%w", err)
		}
		if err != nil {
			return fmt.Errorf("clusterkit: open store %q: %w", store.Name, err)
		}
		n.startTask(store.Name, func(ctx context.Context) error {
			return guard.WithStack(guard.Isolate(func() error { return store.Run(ctx) }))
		})
	}
	return nil
}

// backupStores returns the stores that backups include. They are sorted by name, so that all
// nodes export them in the same order.
func (n *Node) backupStores() []Store {
	stores := slices.Clone(n.registeredStores())
	stores = slices.DeleteFunc(stores, func(store Store) bool { return store.Export == nil })
	slices.SortFunc(stores, func(a, b Store) int { return strings.Compare(a.Name, b.Name) })
	return stores
}

// Export returns the chunk of a backup that starts at cursor. The cursor is "" for the first
// chunk. Otherwise it is the name of a store, a slash, and that store's own cursor.
func (n *Node) Export(ctx context.Context, cursor string) (ckhttp.BackupChunk, error) {
	name, storeCursor, _ := strings.Cut(cursor, "/")
	stores := n.backupStores()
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
	err := n.callStore(name, func() (err error) {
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
func (n *Node) Import(ctx context.Context, chunk ckhttp.BackupChunk) error {
	if chunk.Store == "" {
		return nil // Export returns such a chunk on a node without backup stores.
	}
	stores := n.backupStores()
	i := indexOfStore(stores, chunk.Store)
	if i < 0 {
		return noBackupStoreError(chunk.Store)
	}
	if len(chunk.Data) == 0 {
		return nil
	}
	return n.callStore(chunk.Store, func() error { return stores[i].Import(ctx, chunk.Data) })
}

// callStore runs a method of a store on behalf of a request, and logs a fault.
func (n *Node) callStore(name string, method func() error) error {
	err := guard.Isolate(method)
	if guard.FaultOf(err) != nil {
		n.logger.Error("a store panicked", "store", name, "error", guard.WithStack(err))
	}
	return err
}

func noBackupStoreError(name string) error {
	return fmt.Errorf("%w: this node has no backup store %q: use a node whose program registers it",
		topology.ErrNotFound, name)
}
