package clusterkit

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/node"
)

// FencingToken identifies one period during which one node owns a partition. No other node, and
// no other incarnation of the same node, ever has the same PartitionID and Epoch.
//
// Send the token with each write or side effect. The receiver must persist the highest epoch that
// it has seen and reject lower ones. This blocks a primary that was replaced while it was paused
// or partitioned, and it does not depend on clocks.
type FencingToken struct {
	// PartitionID is "partition-" followed by Partition.
	PartitionID string
	// Partition is the index of the partition.
	Partition int
	// Epoch increases whenever the partition's primary changes or restarts, and with each restore.
	Epoch uint64
}

// Write calls write while this node owns the key's partition. It returns nil only if the node was
// the owner for the whole call. The write function passes the token to the storage that it changes,
// which rejects a former primary by it. Its context is canceled when ctx is done or when the node
// loses the partition. A gap in a short lease does not cancel it, so a node that is cut off notices
// the loss up to 300 ms after its last renewal, when a new primary may already serve.
//
// Write does not store or replicate anything, and Settings.MinInSyncReplicas does not apply to it.
// If the data is on the nodes, the write function must bring it to each node of GetReplicas, or
// call MarkOutOfSync for that node. docs/own-storage.md has the rules.
//
// Writes of the same key run one at a time, and writes of different keys run concurrently.
// A planned move waits up to three seconds for the writes in flight.
//
// Errors:
//   - A *NotPrimaryError if another node owns the partition, or if it has no owner for five
//     seconds. The write function was not called.
//   - ErrUnknown if the node lost the partition during the call. The value may or may not be
//     stored, so retry the write.
//   - ErrNotReady, the error of write, or ctx.Err() while waiting.
func (c *ClusterKit) Write(ctx context.Context, key string, write func(context.Context, FencingToken) error) error {
	return c.node.Ownership.Write(ctx, key, func(ctx context.Context, token node.Token) error {
		return write(ctx, FencingToken(token))
	})
}

// Read calls read while this node owns the key's partition. It returns nil only if the node was
// the owner for the whole call. The read function then saw every write that was acknowledged
// before Read was called, and possibly a write in flight.
//
// Read may call read more than once, so use the result only after Read has returned.
// The errors are those of Write, except for ErrUnknown.
func (c *ClusterKit) Read(ctx context.Context, key string, read func(*Partition) error) error {
	return c.node.Ownership.Read(ctx, key, read)
}

// Token returns the fencing token of a partition that this node owns. If the node does not own
// it, the error is ErrNotPrimary. Token does not block.
func (c *ClusterKit) Token(p *Partition) (FencingToken, error) {
	token, err := c.node.Ownership.Lookups().Token(p)
	return FencingToken(token), err
}

// Acquire waits until this node owns the partition. It does not request ownership; use
// Admin.MovePartition for that. A planned move does not wait for the caller. If it must, use
// [ClusterKit.RunOnPrimary] or [ClusterKit.Singleton].
//
// Acquire returns the fencing token and a context derived from ctx. That context is canceled when
// the node loses the partition: the epoch changes, a move revokes the role, the lease expires, or
// the node stops. Cancel ctx when you no longer need it. A paused process observes the cancellation
// late, so protect side effects with the token.
//
// The context never outlasts the lease, so a slow election of the Raft leader cancels it too, and so
// does any gap in a short lease. Use a job for work that should continue; see Failover.RideThrough.
//
// The error is ctx.Err(), ErrStopped, or ErrConflict if the partition has been split.
// After an error the returned context is nil.
func (c *ClusterKit) Acquire(ctx context.Context, p *Partition) (FencingToken, context.Context, error) {
	token, owned, err := c.node.Ownership.Lookups().Acquire(ctx, p)
	return FencingToken(token), owned, err
}

// MarkOutOfSync removes a replica from the in-sync set of a partition that this node owns. Call it
// when the replica has failed to accept a write. The primary may acknowledge that write only after
// MarkOutOfSync returns nil, because until then the replica could become the primary.
//
// The replica's hook is then called to copy the partition again. A learner restarts its copy,
// because the data that it has copied may be missing the write.
//
// The error is ErrNotPrimary if the token's epoch has ended, ErrInvalid, ErrUnavailable or
// ErrUnknown. It is safe to repeat the call, and concurrent writes may all make it for one replica.
func (c *ClusterKit) MarkOutOfSync(ctx context.Context, token FencingToken, nodeID string) error {
	return c.node.Ownership.Mark(ctx, node.Token(token), nodeID, 0, false)
}

// MarkDisconnected is MarkOutOfSync for a replica that may have missed the write only because of a
// short network outage. A node loses its primary roles when most primaries have called MarkOutOfSync
// for it, and MarkDisconnected does not count toward that. Call MarkOutOfSync if the outage lasts.
// The errors are those of MarkOutOfSync.
func (c *ClusterKit) MarkDisconnected(ctx context.Context, token FencingToken, nodeID string) error {
	return c.node.Ownership.MarkDisconnected(ctx, node.Token(token), nodeID)
}

// MarkInSync adds a learner to the in-sync set of a partition that this node owns. Use it if
// the primary decides when a learner has caught up. Normally the learner's hook decides that.
//
// Pass the Replica.Session in which the learner caught up. If the learner has restarted its copy
// since then, the error is ErrConflict. A session of 0 skips this check. The other errors are those
// of MarkOutOfSync.
//
// In a program with tables the error is ErrInvalid, because a learner copies them after its hooks.
func (c *ClusterKit) MarkInSync(ctx context.Context, token FencingToken, nodeID string, session uint64) error {
	return c.node.MarkInSync(ctx, node.Token(token), nodeID, session)
}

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
