package clusterkit

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/node"
)

// Store is application data that opens and closes together with a node. A store may keep
// files in its own subdirectory of Options.DataDir. Add one with [ClusterKit.RegisterStore].
//
// A store may also implement [BackupStore].
type Store interface {
	// Open prepares the store. Start calls it after it has locked DataDir and before the node
	// joins its cluster. If Open fails, Start returns the error.
	Open(StoreConfig) error
	// Run does the store's background work. Start calls it on a new goroutine after Open.
	// The node cancels ctx at the end of Stop. Run must close its files before it returns,
	// because the node then unlocks DataDir. An error stops the node; see [ClusterKit.Err].
	Run(ctx context.Context) error
}

// StoreConfig holds the options of a node that a Store needs, with their defaults filled in.
type StoreConfig struct {
	// NodeID is Options.NodeID.
	NodeID string
	// DataDir is the node's directory, which exists and is locked. ClusterKit uses the subdirectories
	// "replica" for tables and "machines" for state machines.
	DataDir string
	// Storage is StorageDurable or StorageVolatile. With the latter, the cluster assumes that the store starts empty.
	Storage Storage
	// Logger is the node's logger. It is never nil.
	Logger *slog.Logger
}

// BackupStore is a Store whose data is included in "clusterkit backup" and restored with it.
// The backup identifies the store by the name that was passed to RegisterStore.
// The methods may be called concurrently.
type BackupStore interface {
	Store
	// Export returns one chunk of the store's data as JSON, about 1 MiB in size. Together the
	// chunks cover the whole cluster, not only this node. The first call has an empty cursor.
	// next is the cursor of the following chunk, or "" after the last one. A chunk that is too
	// large to restore, at about 8 MiB, makes the backup fail.
	Export(ctx context.Context, cursor string) (chunk json.RawMessage, next string, err error)
	// Import restores a chunk that was exported from this cluster or another one.
	// It must be idempotent.
	Import(ctx context.Context, chunk json.RawMessage) error
}

// RegisterStore adds a store that Start opens and Stop closes. Stores open in the order
// of their registration.
//
// The name identifies the store in backups, so it must be the same on all nodes and in all
// versions of the program. It has 1 to 128 bytes and contains no slash. The name "replica" is always
// taken, because backups use it for tables.
//
// The error is ErrInvalid for a bad name or a nil store, ErrConflict if the name is taken,
// ErrStarted after Start, and ErrStopped after Stop.
func (c *ClusterKit) RegisterStore(name string, store Store) error {
	if store == nil {
		return fmt.Errorf("%w: store %q is nil", ErrInvalid, name)
	}
	entry := node.Store{
		Name: name,
		Open: func(o config.Options) error {
			return store.Open(StoreConfig{NodeID: o.NodeID, DataDir: o.DataDir, Storage: o.Storage, Logger: o.Logger})
		},
		Run: store.Run,
	}
	if backup, ok := store.(BackupStore); ok {
		entry.Export = backup.Export
		entry.Import = backup.Import
	}
	return c.node.Stores.Register(entry)
}
