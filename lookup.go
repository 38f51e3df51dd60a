package clusterkit

import (
	"context"
	"fmt"
	"iter"
	"strconv"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/topology"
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

// GetReplicas returns the nodes other than the primary that must receive the partition's writes.
// These are the active in-sync replicas and learners; p.Replicas has the state of each. The result
// is empty until this process has registered with the leader. It omits a learner whose node reports
// ImpairmentStoreDown, because that copy begins again when the store is back.
//
// The result is shared: do not modify it. GetReplicas allocates at most once for each partition
// and topology version.
func (c *ClusterKit) GetReplicas(p *Partition) []Node {
	return c.node.Ownership.Lookups().GetReplicas(p)
}

// GetNodes returns the primary, if there is one, followed by the result of GetReplicas.
// The result is shared: do not modify it.
func (c *ClusterKit) GetNodes(p *Partition) []Node {
	return c.node.Ownership.Lookups().GetNodes(p)
}

// IsPrimary reports whether this node owns the partition now. That requires that this incarnation
// of the node is the committed primary, that no move has revoked the role, and that the node holds
// a lease. IsPrimary is true on at most one node, unless Failover.OnQuorumLoss is Serve.
//
// The process may be paused right after the call and lose the partition. To be safe, use Write, and
// send its FencingToken with each write. IsPrimary takes no lock and does not allocate.
func (c *ClusterKit) IsPrimary(p *Partition) bool {
	return c.node.Ownership.Lookups().IsPrimary(p)
}

// IsReplica reports whether this node is currently an in-sync replica or a learner of the partition,
// and not its primary. It does not allocate.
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

// TopologyUpdate is the difference between two versions of the topology. See [ClusterKit.Watch].
type TopologyUpdate struct {
	// Before and After are the two versions. To resume watching later, pass After.Version to Watch.
	Before, After *Topology
	// Changes lists the partitions that differ, in index order. To find other changes, such as to nodes, compare
	// Before and After.
	Changes []PartitionChange
}

// PartitionChange is a partition that differs between two versions of the topology.
type PartitionChange struct {
	// Before is the older version, or nil for a new partition. After is the newer version.
	Before, After *Partition
}

// publicUpdate returns the update from before to after, in which the given partitions have changed.
func publicUpdate(before, after *Topology, changes []topology.Change) TopologyUpdate {
	publicChange := func(c topology.Change) PartitionChange {
		change := PartitionChange{After: after.Partitions[c.After.Index]}
		if c.Before != nil {
			change.Before = before.Partitions[c.Before.Index]
		}
		return change
	}
	return TopologyUpdate{Before: before, After: after, Changes: convertEach(changes, publicChange)}
}

// Watch yields the changes of the topology after the version from. Pass the Version of a Snapshot
// or of the last update that you received. The sequence ends when ctx is done or the node stops.
// Nothing is queued for a slow consumer, which receives fewer and larger updates instead.
//
// The only error is ErrCompacted, and it ends the sequence. It means that the node does not have
// the version, because it is too old or belongs to another cluster. A node retains about 1,000
// versions of a small cluster. Take a new Snapshot and watch from its Version.
func (c *ClusterKit) Watch(ctx context.Context, from uint64) iter.Seq2[TopologyUpdate, error] {
	return func(yield func(TopologyUpdate, error) bool) {
		latest := c.node.Ownership.Lookups().Projection() // Its records spare each watcher a copy of them all.
		for update, err := range c.node.Watch(ctx, from) {
			if err != nil {
				yield(TopologyUpdate{}, err)
				return
			}
			if latest.State != update.Before {
				latest = latest.Next(update.Before)
			}
			before := latest.Public
			latest = latest.Next(update.After)
			if !yield(publicUpdate(before, latest.Public, update.Changes), nil) {
				return
			}
		}
	}
}

// WaitVersion blocks until this node has applied the given topology version or a later one.
// The error is ctx.Err(), or ErrStopped if the node stops first.
func (c *ClusterKit) WaitVersion(ctx context.Context, version uint64) error {
	return c.node.Ownership.WaitVersion(ctx, version)
}
