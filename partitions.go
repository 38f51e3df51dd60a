package clusterkit

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/node"
)

// GetPartition returns the key's partition from the latest topology that this node has applied.
// The result is immutable and shared: do not modify it. The only error is ErrNotReady, before the
// node has a topology. GetPartition takes no lock and does not allocate.
//
// GetPartition hashes the whole key. For a key of a table, use replica.Table.Partition, which honors hash tags.
func (c *ClusterKit) GetPartition(key string) (*Partition, error) {
	return c.node.Ownership.Lookups().GetPartition(key)
}

// PartitionByID returns the partition with the given ID, such as "partition-3", from the latest
// topology that this node has applied. The result is immutable and shared: do not modify it.
// The error is ErrNotReady before the node has a topology, or ErrNotFound for an unknown ID.
func (c *ClusterKit) PartitionByID(id string) (*Partition, error) {
	partitions := c.Snapshot().Partitions
	if len(partitions) == 0 {
		return nil, ErrNotReady
	}
	index, err := strconv.Atoi(strings.TrimPrefix(id, "partition-"))
	if err != nil || index < 0 || index >= len(partitions) || partitions[index].ID != id {
		return nil, fmt.Errorf("%w: partition %q: use partition-0 to partition-%d", ErrNotFound, id, len(partitions)-1)
	}
	return partitions[index], nil
}

// GetPrimary returns the current primary of the partition, even if p comes from an older topology.
// It returns nil if there is no primary. It also returns nil until this process has registered with
// the leader, because the topology on disk may be stale.
//
// The result is this node only while IsPrimary is true, so a node never forwards a request to
// itself. The result is shared: do not modify it. GetPrimary does not allocate.
func (c *ClusterKit) GetPrimary(p *Partition) *Node {
	return c.node.Ownership.Lookups().GetPrimary(p)
}

// GetReplicas returns the followers that must receive the partition's writes: usually two, because the primary is one
// of the three replicas. They are on active nodes, and in sync or learners; p.Replicas has the state of each. The
// result is empty until this process has registered with the leader. It omits a learner whose node reports
// ImpairmentStoreDown, because that copy begins again when the store is back.
//
// The result is shared: do not modify it. GetReplicas allocates at most once for each partition
// and topology version.
func (c *ClusterKit) GetReplicas(p *Partition) []Node {
	return c.node.Ownership.Lookups().GetReplicas(p)
}

// GetNodes returns the nodes of the partition's replicas: the primary, if there is one, and then the followers of
// GetReplicas. The result is shared: do not modify it.
func (c *ClusterKit) GetNodes(p *Partition) []Node {
	return c.node.Ownership.Lookups().GetNodes(p)
}

// IsPrimary reports whether this node owns the partition now. That requires that this incarnation
// of the node is the committed primary, that no move has revoked the role, and that the node holds
// a lease. IsPrimary is true on at most one node.
//
// The process may be paused right after the call and lose the partition. To be safe, use Write, and
// send its FencingToken with each write. IsPrimary takes no lock and does not allocate.
func (c *ClusterKit) IsPrimary(p *Partition) bool {
	return c.node.Ownership.Lookups().IsPrimary(p)
}

// IsReplica reports whether this node is currently a follower of the partition, in sync or as a learner. It is false on
// the primary. It does not allocate.
func (c *ClusterKit) IsReplica(p *Partition) bool {
	return c.node.Ownership.Lookups().IsReplica(p)
}

// GetMyNodeID returns Options.NodeID.
func (c *ClusterKit) GetMyNodeID() string {
	return c.node.ID()
}

// Snapshot returns the latest topology that this node has applied. The result is never nil, but it
// is empty until the node has a topology. It is immutable and shared: do not modify it.
// Snapshot takes no lock.
func (c *ClusterKit) Snapshot() *Topology {
	return c.node.Ownership.Lookups().Topology()
}

// WaitVersion blocks until this node has applied the given topology version or a later one. To follow the topology,
// take a Snapshot, wait for its Version plus one, and repeat. A slow caller skips versions.
// The error is ctx.Err(), or ErrStopped if the node stops first.
func (c *ClusterKit) WaitVersion(ctx context.Context, version uint64) error {
	return c.node.Ownership.WaitVersion(ctx, version)
}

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
// it and then calls [ClusterKit.Replicate]. docs/own-protocol.md has the rules.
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

// Replicate brings a change to the followers of the token's partition. Call it in the function of [ClusterKit.Write],
// after this node has stored the change, and return its error.
//
// It calls send concurrently for each node of GetReplicas. Send returns nil once that node has stored the change.
// Replicate marks a node out of sync if send fails or panics, or if the node is lastingly slower than the others; see
// Options.SlowStoreThreshold. It returns nil when every replica that could become the primary has the change, and they
// are at least Settings.MinInSyncReplicas. If too few have it, the write fails and the followers stay in sync although
// they may differ, so repair the key as docs/own-protocol.md says. Validate the change first, because a follower that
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

// ReportLoad adds a cost to the load of a key, so that the planner can give its partition a less busy node.
//
// Routes, tables, caches and state machines already count 1 for each request that they serve. Call ReportLoad for work
// that they do not see, or that is much heavier than a request:
//
//	ck.ReportLoad(tenant, float64(len(batch))) // a job has processed a batch
//	ck.ReportLoad(tenant, 50)                  // this request has cost as much as 50 others
//
// The unit of cost is one ordinary request, because all kinds of load add up. A node with 100 a second always counts
// as busy. Report only work that moves with the primary of the key. Any node may report it.
//
// The key selects its partition as in [ClusterKit.GetPartition]. For a table, or a route with WithHashTags, pass
// the hash tag if the key has one. A job that works on a whole partition can call [ClusterKit.ReportPartitionLoad].
//
// ReportLoad is safe for concurrent use, does not block or allocate, and does not retain key. It ignores a cost that
// is not a positive number, and any call before the node has learned the topology. The resolution of cost is 0.001,
// and its limit is 1e9.
func (c *ClusterKit) ReportLoad(key string, cost float64) {
	if _, p := c.node.Ownership.Locate(key); p != nil {
		c.node.Ownership.Meter().Add(p.Index, key, cost)
	}
}

// ReportPartitionLoad is [ClusterKit.ReportLoad] for work that has no single key, such as that of a job of
// workload.RunOnPrimary. partition is an index, like FencingToken.Partition. One that does not exist is ignored.
func (c *ClusterKit) ReportPartitionLoad(partition int, cost float64) {
	c.node.Ownership.Meter().Add(partition, "", cost)
}
