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
// Write does not store or replicate anything. If the data is on the nodes, the write function stores
// it and then calls [ClusterKit.Replicate]. docs/own-storage.md has the rules.
//
// The partition must have Settings.MinInSyncReplicas in-sync replicas before and after the call. There
// is no minimum for a program without tables and data hooks, such as one with StorageNone, or for the
// writes that OnTransition makes while it promotes the partition.
//
// Writes of the same key run one at a time, and writes of different keys run concurrently.
// A planned move waits up to three seconds for the writes in flight.
//
// Errors:
//   - A *NotPrimaryError if another node owns the partition, or if for five seconds it has no
//     owner or OnTransition has not succeeded for RolePrimary. The write function was not called.
//   - ErrNotReady, ErrStopped or ctx.Err() while waiting. The write function was not called.
//   - ErrUnavailable if the partition lacks its minimum. The write function was not called.
//   - ErrUnknown if the node lost the partition, or the partition lost its minimum, during the call.
//     The value may or may not be stored, so retry the write.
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
// The errors are those of Write, except for ErrUnknown. Read needs no minimum of replicas.
func (c *ClusterKit) Read(ctx context.Context, key string, read func(*Partition) error) error {
	return c.node.Ownership.Read(ctx, key, read)
}

// Token returns the fencing token of a partition that this node owns. If the node does not own
// it, the error is ErrNotPrimary. Token does not block.
func (c *ClusterKit) Token(p *Partition) (FencingToken, error) {
	token, err := c.node.Ownership.Lookups().Token(p)
	return FencingToken(token), err
}

// Replicate brings a change to the other replicas of the token's partition. Call it in the function of
// [ClusterKit.Write], after this node has stored the change, and return its error.
//
// It calls send concurrently for each node of GetReplicas. Send returns nil once that node has stored
// the change. Replicate marks a node out of sync if send fails or panics, or if the node is lastingly
// slower than the others; see Options.SlowStoreThreshold. It returns nil when every replica that could
// become the primary has the change, and they are at least Settings.MinInSyncReplicas. If too few have it,
// the write fails and the followers stay in sync. Validate the change first, because a follower that
// rejects it has to copy the whole partition.
//
// Canceling ctx does not stop the change between two replicas. Each send has five seconds, or until the
// deadline of ctx if that is later, and may set a shorter timeout itself. Replicate cancels a send that
// it no longer needs, and does not wait for it, so do not reuse the memory that send reads.
//
// The error is ErrInvalid for a bad argument. Any other matches ErrUnknown, because some replicas may
// have the change, and also the error of a failed send. It is safe to repeat the call.
func (c *ClusterKit) Replicate(
	ctx context.Context, token FencingToken, send func(ctx context.Context, to Node) error,
) error {
	return c.node.Ownership.Replicate(ctx, node.Token(token), send)
}

// MarkOutOfSync takes a replica out that has missed a write to a partition which this node owns. Only a
// store that cannot use [ClusterKit.Replicate] needs it. The primary may acknowledge the write only after
// MarkOutOfSync returns nil, because until then the replica could become the primary.
//
// The replica gets no more writes until the leader starts its copy, and is back in sync when its hook has
// succeeded. A learner must begin its copy again, because the data that it has copied may lack the write.
//
// MarkOutOfSync returns ErrUnavailable rather than leave fewer than Settings.MinInSyncReplicas in sync. This
// node may be the faulty one, and only an in-sync replica can replace it. Fail the write then. A store that
// has already acknowledged it must keep the change, and send it again. Marking a learner is never refused.
//
// The error is ErrNotPrimary if the token's epoch has ended, ErrInvalid, ErrUnavailable or
// ErrUnknown. It is safe to repeat the call, and concurrent writes may all make it for one replica.
func (c *ClusterKit) MarkOutOfSync(ctx context.Context, token FencingToken, nodeID string) error {
	return c.node.Ownership.MarkOutOfSync(ctx, node.Token(token), nodeID)
}
