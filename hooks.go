package clusterkit

import (
	"context"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/topology"
)

// OnPartitionChange registers a hook that is called when the node copyTo must copy a partition.
// copyFrom is an in-sync replica on an active node, or nil if there is none. The hook runs on every
// node, and most applications act only if copyTo is their own node. After a crash, it runs when
// healing starts: two seconds later if this hook is the only store; see Config.HealAfter.
//
// It reports copies, not new owners: a follower that becomes the primary causes no call. To move data in memory with
// that role, use workload.NewState.
//
// The hook may block, or copy in goroutines. On copyTo, the copy lasts until the hook has returned and all goroutines
// that it has started have ended, and at least 5 s; see Options.MinCopyTime. Start permanent goroutines elsewhere.
// If you finish the copy before you return, set that option to -1.
//
// When the hook is called on copyTo, GetReplicas on copyFrom already includes copyTo. The node calls the hook
// again if it panics, or if copyFrom has stopped or cannot be reached when the copy should have ended.
//
// Calls for one partition run one at a time, and calls for different partitions run concurrently.
// A change that a newer one has superseded may be skipped. After a restart or a late registration,
// the hook is called for the transfers that are still pending.
//
// A node that restarts may have missed writes, so the hook is called for each of its partitions that
// another node has kept serving. The hook cannot report an error; use OnTransition if a copy can fail.
//
// Register the hook before Start. If the other nodes have it, a node's copies wait for it, and so does
// WaitReady. They wait only 5 s if the node has OnTransition or tables, which may have replaced the hook.
// A program with StorageNone has nothing to copy, so Start returns ErrInvalid if it has this hook.
// A registration after Start stops such a node with the same error; see [ClusterKit.Err].
func (c *ClusterKit) OnPartitionChange(f func(partitionID string, copyFrom *Node, copyTo *Node)) {
	c.node.OnPartitionChange(f)
}

// OnTransition registers a hook that is called when this node's role in a partition changes.
// [Transition] lists what the hook must do for each role. Unlike OnPartitionChange, it reports
// every kind of role change, and only on the affected node.
//
// Write, Read, routes and jobs wait until the hook has succeeded for RolePrimary in the current
// epoch, and they end before it is called for another role. The hook itself may pass its context to
// Write, Read and a route's ServeHTTP for the keys of its partition. Its calls for another partition
// wait for that promotion, and fail like any other. IsPrimary, Token, tables and locks do not wait.
//
// During RoleRevoked the partition serves nothing, so save to tables in workload.RunOnPrimary. A call
// with the hook's context fails immediately with ErrInvalid if its partition waits for the hook. If the
// hook's error contains that one and wraps no other, Health reports it, and the move continues, so demote a store
// first. If the hooks of two nodes call each other's partitions, the move may never finish.
//
// A primary that is cut off gets RoleRevoked when its jobs end (see Failover.RideThrough). It gets
// another transition when it reaches the cluster again. A node that stops revokes its remaining
// primaries, and gives those calls one attempt and 1.5 s in total.
//
// Calls for one partition run one at a time, and calls for different partitions run concurrently.
// The hook may block. Its context is canceled when the transition is superseded or the node stops.
// If the hook fails or panics, the node calls it again after a backoff, so it must be idempotent.
// Any transition but the newest may be skipped, so a primary can get RoleReplica without RoleRevoked.
//
// Promotions and demotions never wait for the calls of other partitions, so hundreds may run
// concurrently. One that outlasts Failover.RoleChangeTimeout counts as failing.
//
// Register the hook before Start. You may register several OnTransition and OnPartitionChange
// hooks. A replica becomes in-sync when all of them have succeeded. Like OnPartitionChange, the hook
// excludes StorageNone. To remove your last hook, keep an empty one, or stop all nodes.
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
	c.node.Splitter.OnSplit(func(ctx context.Context, s hooks.Split) error { return f(ctx, Split(s)) })
}

// OnPosition registers a function that reports the position of this node's replica of a partition.
// The position is the epoch and sequence number of the last stored write, or zeros for an empty
// replica. Other pairs of numbers also work, if they increase in lexicographic order and are equal
// on all replicas once a write is acknowledged.
//
// When a primary fails or becomes unfit, the in-sync follower with the highest position takes over. That waits
// up to 3 s for a follower's answer, and needs cluster version 14. A store that replicates itself must bring the
// other followers up to date, and must do so for its successor before it returns from RoleRevoked.
//
// When all in-sync replicas of a partition have stopped, as in a power failure, the running replica
// with the highest position becomes the primary. A node that was restored from an old backup therefore
// cannot roll the data back. Without this function, the first in-sync replica that returns wins.
// A replica whose hook has begun a copy and has not finished it wins only if no complete one runs.
// One disk cannot show that it is older, so the election needs Settings.MinInSyncReplicas replicas, which is
// usually two. It waits up to 30 s for the function.
//
// A node calls the function for each of its replicas whose partition has no primary, or has elected
// one while the node was down. With Options.StoreUsesWrite, it also does so while a partition refuses
// writes, and for all its replicas during Start and Stop, which wait up to 2 s for that.
// The function may block on disk reads, and runs concurrently for different partitions. Register it before Start.
// A later registration replaces an earlier one. If the function panics, the node logs that and calls it again.
// Like OnPartitionChange, it excludes StorageNone.
//
// Start returns ErrInvalid if the program also has tables or locks, which report their own positions.
func (c *ClusterKit) OnPosition(f func(partition int) (epoch, sequence uint64)) {
	c.node.OnPosition(f)
}

// OnEvent registers a hook that observes the cluster: nodes that join, leave and return, failovers, rebalances,
// data loss and changes of health. For example:
//
//	ck.OnEvent(func(e topology.Event) {
//		if e.Kind == topology.EventNodeLeave {
//			log.Print(e) // node-3 is down: its process exited
//		}
//	})
//
// Every node calls its hooks for the changes that it applies after it has started. The calls run one at a time.
// A hook may block; the node coalesces the changes that happen during a call. It logs a panic and does not repeat
// the call. The cluster does not wait for the hook, so move data with OnPartitionChange or OnTransition instead.
func (c *ClusterKit) OnEvent(f func(topology.Event)) {
	c.node.Events().OnEvent(f)
}

// Transition is a change of this node's role in one partition. The hook may keep it, because it
// shares no memory with the node. The new role determines what the hook must do:
//
//	RoleLearner  Copy the data from Sources and also accept new writes.
//	             Returning nil makes the replica in-sync. Keep any older data until the copy has
//	             arrived: if the sources are lost first, that data is the last copy.
//	             A new primary cancels the call, and causes another.
//	RoleReplica  Accept writes from Primary. Each new epoch causes another call.
//	RolePrimary  Accept writes under Epoch and replicate them.
//	RoleRevoked  Reject new writes and finish those in flight.
//	             In a planned move, returning nil transfers the primary role. The move does not
//	             wait for a store that is reported as down, or whose hook keeps failing.
//	RoleLeaving  Keep the data. Another node has replaced this one, but not all nodes know yet.
//	RoleOut      Keep the data, and do not act as the primary. The replica may lack writes, and gets
//	             none. RoleLearner follows when it is the replica's turn to copy, if it needs one.
//	RoleNone     Delete the data.
type Transition struct {
	// PartitionID is "partition-" followed by Partition.
	PartitionID string
	// Partition is the index of the partition.
	Partition int
	// Epoch is the fencing token of the partition's primary.
	Epoch uint64
	// Session identifies one attempt to copy the partition. Partition, Epoch and Session
	// together identify a copy. They do not identify a promotion, which can recur within an epoch.
	Session uint64
	// Version is the topology version that caused the transition. A learner sends it to its
	// source, which passes it to WaitVersion before it reads. From that version on, GetReplicas
	// includes the learner, so that the primary also sends new writes to it.
	Version uint64
	// Before is the role in the previous transition, even if that call failed. It is empty
	// after a restart, when the previous role is unknown. After is the new role.
	Before, After Role
	// Sources are the other in-sync replicas on active nodes, with the primary first.
	Sources []Node
	// Primary is the partition's primary, or nil if there is none. It may be this node, or a
	// node that is transferring the role.
	Primary *Node
	// Targets are the in-sync replicas and learners that a new primary must send writes to.
	// A replica that is added later causes no transition on the primary, so call GetReplicas
	// for each write.
	Targets []Node
	// Reason is the cause of the partition's move: a topology.MoveReason, such as "heal", "balance" or "load".
	// It is empty if no move is in progress.
	Reason string
	// Stage is the progress of that move, or 0.
	Stage topology.MoveStage
	// Resumed means that the assignment is older than this process or this hook, so the
	// application may have handled it before.
	Resumed bool
	// Attempt counts the calls for this assignment, starting at 1. A copy that is retried keeps counting.
	Attempt int
}

// Split describes a partition that is being split in two. See [ClusterKit.OnSplit].
type Split struct {
	// From is the index of the existing partition. Into is the index of the new partition,
	// which takes some of its keys.
	From, Into int
	// Locate returns the index of a key's partition after the split.
	Locate func(key string) int
}

// Moves reports whether key must move to the new partition, s.Into.
func (s Split) Moves(key string) bool { return s.Locate(key) == s.Into }
