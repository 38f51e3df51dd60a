package clusterkit

import (
	"context"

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
//   - A *NotPrimaryError if another node owns the partition, or if for five seconds it has no
//     owner or OnTransition has not succeeded for RolePrimary. The write function was not called.
//   - ErrNotReady, ErrStopped or ctx.Err() while waiting. The write function was not called.
//   - ErrUnknown if the node lost the partition during the call. The value may or may not be
//     stored, so retry the write.
//   - The error of write. If that claims that nothing was done, as ErrUnavailable, ErrNotPrimary,
//     ErrConflict and ErrInvalid do, it matches ErrUnknown instead, because write may have stored
//     the value before that step failed. Your own errors still match.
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

// MarkOutOfSync removes a replica from the in-sync set of a partition that this node owns. Call it
// when the replica has failed to accept a write. The primary may acknowledge that write only after
// MarkOutOfSync returns nil, because until then the replica could become the primary. If several replicas
// miss a write, fail it rather than mark the last one that is in sync: this node may be the faulty one,
// and only an in-sync replica can replace it. With a replication factor of 2, always mark the replica,
// because Health would otherwise not show the fault.
//
// The replica's hook is then called to copy the partition again, and the replica is back in sync when the hook
// succeeds. A learner restarts its copy, because the data that it has copied may be missing the write.
// Each restart is a Raft commit. A node avoids them by reporting ImpairmentStoreDown.
//
// The error is ErrNotPrimary if the token's epoch has ended, ErrInvalid, ErrUnavailable or
// ErrUnknown. It is safe to repeat the call, and concurrent writes may all make it for one replica.
func (c *ClusterKit) MarkOutOfSync(ctx context.Context, token FencingToken, nodeID string) error {
	return c.node.Ownership.MarkOutOfSync(ctx, node.Token(token), nodeID)
}
