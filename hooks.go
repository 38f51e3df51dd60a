package clusterkit

import (
	"context"

	"github.com/skshohagmiah/clusterkit/hooks"
)

// OnPartitionChange registers a hook that is called when the node copyTo must copy a partition.
// copyFrom is an in-sync replica on an active node, or nil if there is none. The hook runs on every
// node, and most applications act only if copyTo is their own node.
//
// The hook may block. On copyTo, returning marks the replica as in-sync, so finish copying first.
// If the hook panics, the node logs the panic and calls the hook again.
//
// Calls for one partition run one at a time, and calls for different partitions run concurrently.
// A change that a newer one has superseded may be skipped. After a restart or a late registration,
// the hook is called for the transfers that are still pending.
//
// A node that restarts may have missed writes, so the hook is called for each of its partitions that
// another node has kept serving. The hook cannot report an error; use OnTransition if a copy can fail.
//
// Register the hook before Start. Without a hook, a new replica becomes in-sync immediately.
// A program with StorageNone has nothing to copy, so Start returns ErrInvalid if it has this hook.
// A registration after Start stops such a node with the same error; see [ClusterKit.Err].
func (c *ClusterKit) OnPartitionChange(f func(partitionID string, copyFrom *Node, copyTo *Node)) {
	c.node.OnPartitionChange(f)
}

// OnTransition registers a hook that is called when this node's role in a partition changes.
// [Transition] lists what the hook must do for each role. Unlike OnPartitionChange, it reports
// every kind of role change, and only on the affected node.
//
// Calls for one partition run one at a time, and calls for different partitions run concurrently.
// The hook may block. Its context is canceled when the transition is superseded or the node stops.
// If the hook fails or panics, the node calls it again after a backoff, so it must be idempotent.
//
// Register the hook before Start. You may register several OnTransition and OnPartitionChange
// hooks. A replica becomes in-sync when all of them have succeeded. Like OnPartitionChange, the hook
// excludes StorageNone.
func (c *ClusterKit) OnTransition(f func(ctx context.Context, t Transition) error) {
	c.node.OnTransition(func(ctx context.Context, t hooks.Transition) error { return f(ctx, Transition(t)) })
}

// OnSplit registers a hook that splits this node's data when Admin.SplitPartitions doubles the
// partition count. The hook moves each key for which s.Moves is true from s.From to s.Into. If s.Into
// already has the key, keep that value, because it is newer. The cluster refuses to split unless each
// OnTransition and OnPartitionChange hook has a matching OnSplit hook.
//
// After the split is committed, every node calls the hook concurrently for many partitions, including
// those that it does not hold. The hook may block, and writes wait for it. It must be idempotent,
// because a node that restarts during a split calls it again. An error stops the node, and other
// nodes take over. Register the hook before Start. The hook must not register other hooks.
func (c *ClusterKit) OnSplit(f func(ctx context.Context, s Split) error) {
	c.node.OnSplit(func(ctx context.Context, s hooks.Split) error { return f(ctx, Split(s)) })
}

// OnPosition registers a function that reports the position of this node's replica of a partition.
// The position is the epoch and sequence number of the last stored write, or zeros for an empty
// replica. Other pairs of numbers also work, if they increase in lexicographic order and are equal
// on all replicas once a write is acknowledged.
//
// When all in-sync replicas of a partition have stopped, as in a power failure, the running replica
// with the highest position becomes the primary. A node that was restored from an old backup therefore
// cannot roll the data back. Without this function, the first in-sync replica that returns wins.
// A replica whose hook has begun a copy and has not finished it wins only if no complete one runs.
// One disk cannot show that it is older, so the election needs Settings.MinInSyncReplicas replicas, which is
// usually two. It then waits 2 s for those that are still down, and 30 s for the function.
//
// A node calls the function for each of its replicas whose partition has no primary, or has elected
// one while the node was down. The function may block on disk reads. Register it before Start. A later
// registration replaces an earlier one. If the function panics, the node logs that and calls it again.
// Like OnPartitionChange, it excludes StorageNone.
//
// Start returns ErrInvalid if the program also has tables or locks, which report their own positions.
func (c *ClusterKit) OnPosition(f func(partition int) (epoch, sequence uint64)) {
	c.node.OnPosition(f)
}

// OnNodeJoin registers a hook that is called when a new member joins.
//
// It is a lifecycle hook, as are OnNodeRejoin, OnNodeLeave, OnRebalanceStart, OnRebalanceComplete,
// OnDataLoss and OnClusterHealthChange. Every node calls its lifecycle hooks for the changes that it
// applies after it has started. The calls run one at a time on one goroutine. A hook may block;
// the node coalesces the changes that happen during a call. It logs a panic and does not repeat
// the call.
func (c *ClusterKit) OnNodeJoin(f func(Node)) {
	hooks.On(c.node.Events(), func(e hooks.NodeJoin) { f(e.Node) })
}

// OnNodeRejoin registers a lifecycle hook that is called when a member returns. See OnNodeJoin.
func (c *ClusterKit) OnNodeRejoin(f func(NodeRejoin)) {
	hooks.On(c.node.Events(), func(e hooks.NodeRejoin) { f(NodeRejoin(e)) })
}

// OnNodeLeave registers a lifecycle hook that is called when a member goes down or is removed.
// See OnNodeJoin.
func (c *ClusterKit) OnNodeLeave(f func(NodeLeave)) {
	hooks.On(c.node.Events(), func(e hooks.NodeLeave) { f(NodeLeave(e)) })
}

// OnRebalanceStart registers a lifecycle hook that is called when replicas or primary roles start
// to move. See OnNodeJoin.
func (c *ClusterKit) OnRebalanceStart(f func(RebalanceStart)) {
	hooks.On(c.node.Events(), func(e hooks.RebalanceStart) { f(RebalanceStart(e)) })
}

// OnRebalanceComplete registers a lifecycle hook that is called when the planner has nothing left
// to move. See OnNodeJoin.
func (c *ClusterKit) OnRebalanceComplete(f func(RebalanceComplete)) {
	hooks.On(c.node.Events(), func(e hooks.RebalanceComplete) { f(RebalanceComplete(e)) })
}

// OnDataLoss registers a lifecycle hook that is called when partitions resume from replicas that
// may be missing acknowledged writes. This happens when all in-sync replicas lose their disks, when
// they all restart with StorageVolatile, or when an operator discards them. It also happens when a
// replica that has missed an election returns with writes that the winner lacks, and for every
// partition with data after a disaster recovery. See OnNodeJoin.
func (c *ClusterKit) OnDataLoss(f func(DataLoss)) {
	hooks.On(c.node.Events(), func(e hooks.DataLoss) { f(DataLoss(e)) })
}

// OnClusterHealthChange registers a lifecycle hook that is called when Health.Status changes.
// See OnNodeJoin.
func (c *ClusterKit) OnClusterHealthChange(f func(before, after Health)) {
	hooks.On(c.node.Events(), func(e hooks.HealthChange) { f(publicHealth(e.Before), publicHealth(e.After)) })
}
