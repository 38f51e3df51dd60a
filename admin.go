package clusterkit

import (
	"context"
	"time"

	raftstate "github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/operator"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Admin performs administrative operations on a cluster. Its methods may be called concurrently and
// on any node. An operation returns when the change is committed and this node has applied it.
// Requesting a state that already holds is not an error. Package replica has the Admin of tables.
//
// Errors:
//   - ErrInvalid, ErrNotFound or ErrConflict: the cluster rejected the operation.
//   - ErrUnavailable: the operation had no effect, usually because there is no Raft leader.
//   - ErrUnknown: the operation may have been committed. All operations are idempotent, so retry.
type Admin struct{ operator *operator.Operator }

// Admin returns the administrative operations of the cluster.
func (c *ClusterKit) Admin() Admin { return Admin{c.node.Operator} }

// DrainProgress reports what a draining node still holds.
type DrainProgress struct {
	// Primaries is the number of partitions for which the node is the primary.
	Primaries int
	// Replicas is the number of replicas on the node.
	Replicas int
}

// Cordon stops the cluster from assigning new replicas or primary roles to a node, until Uncordon.
// The node keeps its current assignments.
func (a Admin) Cordon(ctx context.Context, nodeID string) error {
	return a.operator.Operate(ctx, fsm.SetIntent{Node: nodeID, Intent: topology.IntentCordon})
}

// Uncordon cancels a cordon or a drain, so that the node receives assignments again.
func (a Admin) Uncordon(ctx context.Context, nodeID string) error {
	return a.operator.Operate(ctx, fsm.SetIntent{Node: nodeID})
}

// Drain moves a node's replicas and primary roles to other nodes. It returns when the node
// holds nothing. If progress is not nil, Drain calls it on the caller's goroutine after each change.
//
// A role usually stays until its replica has been copied, so a copy that hangs keeps it until CopyTimeout.
// If ctx is done first, the error reports what remains, and the drain continues until Uncordon.
// The error is ErrConflict if no other node could take the replicas.
func (a Admin) Drain(ctx context.Context, nodeID string, progress func(DrainProgress)) error {
	if progress == nil {
		return a.operator.Drain(ctx, nodeID, nil)
	}
	return a.operator.Drain(ctx, nodeID, func(p operator.DrainProgress) { progress(DrainProgress(p)) })
}

// SetWeight overrides a node's Options.Weight, which is its relative share of replicas and
// primaries. A weight of 0 removes the override when the node next starts.
func (a Admin) SetWeight(ctx context.Context, nodeID string, weight int) error {
	return a.operator.Operate(ctx, fsm.SetWeight{Node: nodeID, Weight: weight})
}

// Configure changes the cluster-wide settings that are not zero in s. The settings are stored in
// the Raft log, so they survive restarts and leader changes. Read the current values from
// Snapshot().Settings.
func (a Admin) Configure(ctx context.Context, s Settings) error {
	return a.operator.Operate(ctx, fsm.Configure{Settings: s})
}

// SplitPartitions splits every partition in two. count must be twice the current partition count.
// If the cluster already has count partitions, the call does nothing.
//
// Both child partitions start on the nodes of their parent, so no data crosses the network.
// Writes block during the split: up to 150 ms (1 s with a store) for the writes in flight, and then until the nodes
// have split their data. SplitPartitions returns when the split is complete. The calls of a state machine
// wait longer, until their partition has copied and pruned its state. If the program has OnTransition, the split first
// cancels all jobs and waits for them, as a move does. None restarts before the slowest has returned.
//
// The error is ErrConflict if a replica is out of sync, a move is in progress, or a node has no
// OnSplit hook for its data or no room to copy its state machines.
// The message names the cause, and nothing has changed.
func (a Admin) SplitPartitions(ctx context.Context, count int) error {
	return a.operator.SplitPartitions(ctx, count)
}

// MovePartition moves a replica of a partition between the nodes with the IDs from and to.
// An empty from means the primary. If the target is already an in-sync replica, it takes over the
// primary role without copying data. MovePartition returns when the move has started.
//
// The move pins its target: the planner leaves the replica there, with the primary role if that has
// moved too, and balances the cluster with other partitions. The pin lasts until UnpinPartition, or
// until the target fails or drains. See [Pin].
func (a Admin) MovePartition(ctx context.Context, partitionID, from, to string) error {
	return a.operator.MovePartition(ctx, partitionID, from, to)
}

// UnpinPartition releases the pins that MovePartition has set on a partition, so that the planner
// may move it again. It does nothing if the partition has no pin. The error is ErrConflict while a
// manual move of the partition has yet to take effect, and ErrNotFound for an unknown partition.
func (a Admin) UnpinPartition(ctx context.Context, partitionID string) error {
	return a.operator.UnpinPartition(ctx, partitionID)
}

// ResetReplica starts the copy of a replica in the state ReplicaOut now. The leader would otherwise
// wait for a free slot of Settings.NodeCopies, and for up to 30 s after a failure.
func (a Admin) ResetReplica(ctx context.Context, partitionID, nodeID string) error {
	return a.operator.ResetReplica(ctx, partitionID, nodeID)
}

// PromoteReplica makes a node the primary of offline partitions, even if its replicas are out of
// sync. This can lose acknowledged writes. Use it when the in-sync replicas will never return;
// Health names their nodes. If a running replica has reported a newer position than the
// node's, that replica becomes the primary instead, so the call never discards data of a running node.
//
// Without partition IDs, it applies to every offline partition that has a replica on the node or
// no replica at all. The error is ErrConflict if there is no such partition, or if a listed
// partition is online and has an intact replica. With package store, it also applies to the partitions that the node
// leads after a crash, and does not serve until another replica confirms that its volume is not an old snapshot.
//
// It ends the wait of a new node whose source is down. If that node waits for missing replicas, the call applies to
// every offline partition. Those of which no running node has data restart empty. This needs cluster version 14.
//
// If every in-sync replica of a listed partition is damaged, nodeID must be its primary. That node
// then deletes the keys that no running replica can repair, and the other replicas copy from it.
// A state machine returns to its last saved state. It starts empty if that is missing or has no usable manifest.
// If a machine has only stopped, the error is ErrConflict; see replica.Admin.SkipCommand.
func (a Admin) PromoteReplica(ctx context.Context, nodeID string, partitionIDs ...string) error {
	return a.operator.PromoteReplica(ctx, nodeID, partitionIDs...)
}

// RemoveNode deletes the record of a node that is permanently down. With force, it also discards
// the replicas that are still assigned to the node. A partition without another in-sync replica
// then loses the writes that only this node had. The error is ErrInvalid if the node is active.
//
// The cluster remembers the address of its bootstrap node after the record is gone, to keep that
// node from starting a second cluster. Removing the node again, with force, releases the address.
func (a Admin) RemoveNode(ctx context.Context, nodeID string, force bool) error {
	return a.operator.Operate(ctx, fsm.RemoveNode{Node: nodeID, Force: force})
}

// PauseRebalancing stops the planner from starting moves, including those that replace lost
// replicas. Failover and the moves in progress continue. The pause lasts until ResumeRebalancing,
// or for ttl if that is not 0. The note is shown to operators.
func (a Admin) PauseRebalancing(ctx context.Context, ttl time.Duration, note string) error {
	return a.operator.Operate(ctx, fsm.PauseMoves{
		Pause: raftstate.Pause{Reason: topology.PauseOperator, TTL: ttl, Note: note},
	})
}

// ResumeRebalancing ends a pause. It also ends the pause that the leader starts automatically
// when many nodes fail together.
func (a Admin) ResumeRebalancing(ctx context.Context) error {
	return a.operator.Operate(ctx, fsm.ResumeMoves{})
}

// Rebalance makes the leader plan moves immediately, although it would rather wait: primary roles rest for a few
// seconds while nodes join one after the other, and for a minute after a node with jobs or routes has failed.
// Rebalance also lets a node that was in a crash loop have replicas again.
// The leader rebalances automatically, so this call only skips such delays.
func (a Admin) Rebalance(ctx context.Context) error {
	return a.operator.Operate(ctx)
}

// RaiseClusterVersion completes an upgrade: it lets the nodes use the formats of a newer cluster
// version. This cannot be undone. Afterwards, a release that lacks the version can neither join
// the cluster nor open a DataDir of it. docs/operations.md has the steps.
//
// The error is ErrConflict if a node does not support the version, even a node that is down.
// The message names those nodes. The error is ErrInvalid if the cluster has a higher version.
func (a Admin) RaiseClusterVersion(ctx context.Context, version int) error {
	return a.operator.Operate(ctx, fsm.RaiseClusterVersion{To: version})
}

// Scenario is a hypothetical change to the cluster. See [Admin.Plan].
type Scenario struct {
	// Add lists the nodes that would join. Only ID, Zone, Weight and ForwardOnly are used.
	Add []Node
	// Remove lists the IDs of the nodes that would leave.
	Remove []string
	// Weights maps node IDs to their new weights.
	Weights map[string]int
	// ReplicationFactor is the new replication factor, or 0 to keep the current one.
	ReplicationFactor int
}

// Preview is the result of [Admin.Plan]. It assumes that every copy succeeds.
type Preview struct {
	// Moves lists all moves that the planner would make.
	Moves []PlannedMove
	// Copies counts the moves that copy data, and RoleMoves those that transfer the primary role without a copy.
	// A move that only deletes the replica of a follower is in neither count.
	Copies, RoleMoves int
	// Before and After map the ID of each node that can hold replicas to its load.
	Before, After map[string]topology.Load
	// Violations describes the placement rules that cannot be met. For example, there may be too few nodes for the
	// replication factor, or the zones may conflict with the weights.
	Violations []string
}

// PlannedMove is one move of a [Preview]. Its fields have the same meaning as those of [Move].
type PlannedMove struct {
	Partition string // the partition's ID
	From, To  string
	RoleOnly  bool
	Reason    topology.MoveReason
}

// StopCheck is the result of [Admin.SafeToStop].
type StopCheck struct {
	// Node is the node's ID.
	Node string
	// Safe is true if Reasons is empty.
	Safe bool
	// Reasons explains why stopping the node is unsafe. It names at most 20 partitions, and then counts the rest.
	Reasons []string
}

// Plan is a dry run. It returns the moves that the planner would make after the given change.
func (a Admin) Plan(change Scenario) (Preview, error) {
	preview, err := a.operator.Preview(raftstate.Scenario{
		Add: convertEach(change.Add, func(n Node) raftstate.Node {
			return raftstate.Node{ID: n.ID, Zone: n.Zone, Weight: n.Weight, ForwardOnly: n.ForwardOnly}
		}),
		Remove: change.Remove, Weights: change.Weights, ReplicationFactor: change.ReplicationFactor,
	})
	return Preview{
		Moves:  convertEach(preview.Moves, func(m raftstate.PlannedMove) PlannedMove { return PlannedMove(m) }),
		Copies: preview.Copies, RoleMoves: preview.RoleMoves,
		Before: preview.Before, After: preview.After, Violations: preview.Violations,
	}, err
}

// SafeToStop reports whether every partition and the Raft quorum would stay available if the node
// stopped now. A partition with tables must also keep accepting writes. SafeToStop treats nodes that
// have announced a restart as down.
//
// The result reserves nothing, so two nodes can both be reported safe although only one may stop.
// Use ClusterKit.PrepareRestart to check and reserve atomically.
func (a Admin) SafeToStop(nodeID string) StopCheck {
	return StopCheck(a.operator.SafeToStop(nodeID))
}
