package clusterkit

import (
	"context"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/node"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Admin has what operators ask of a cluster. Every operation may be asked of any node, and
// returns when the change is committed and applied on this one. Errors: ErrInvalid with
// ErrNotFound among them, and ErrConflict (refused), ErrUnavailable (not done; there may be
// no leader now), ErrUnknown (may be done: ask again). To ask for what is so already is no
// error.
type Admin struct{ node *node.Node }

// Admin returns the operations on the cluster.
func (c *ClusterKit) Admin() Admin { return Admin{c.node} }

// DrainProgress is how far a drain has come: the Primaries and Replicas that the node
// still leads and holds.
type DrainProgress = node.DrainProgress

// Cordon keeps what the node has and gives it nothing new, until Uncordon.
func (a Admin) Cordon(ctx context.Context, nodeID string) error {
	return a.node.Operate(ctx, topology.SetIntent{Node: nodeID, Intent: topology.IntentCordon})
}

// Uncordon makes a cordoned or draining node a node like any other again.
func (a Admin) Uncordon(ctx context.Context, nodeID string) error {
	return a.node.Operate(ctx, topology.SetIntent{Node: nodeID})
}

// Drain moves every role and every replica of the node to others, roles
// first, and returns when it holds nothing. progress, if not nil, is called
// with each change, on the caller's goroutine. When ctx ends first, the error
// says what is left, and the drain goes on: Uncordon ends it. The last node that
// stays has nowhere to move anything to: ErrConflict.
func (a Admin) Drain(ctx context.Context, nodeID string, progress func(DrainProgress)) error {
	return a.node.Drain(ctx, nodeID, progress)
}

// SetWeight sets a node's share of replicas and primaries over the head of its
// own Options.Weight; 0 gives the choice back to its next start.
func (a Admin) SetWeight(ctx context.Context, nodeID string, weight int) error {
	return a.node.Operate(ctx, topology.SetWeight{Node: nodeID, Weight: weight})
}

// Configure changes settings of the cluster, those that are set: they mean the
// same whichever node leads, and outlast every restart. Snapshot().Settings has
// what was set so far.
func (a Admin) Configure(ctx context.Context, s Settings) error {
	return a.node.Operate(ctx, topology.Configure{Settings: s})
}

// SplitPartitions makes two of each partition: count is twice their present number. Each pair
// begins where the one was, so nothing is copied, and keys find their new partition by
// themselves. It returns when that is so. Writes wait meanwhile: for those under way, 0.15 s at
// most, and then until the nodes have split their data. With count partitions already it does
// nothing.
//
// ErrConflict names what is in the way, and nothing was done: a copy that is not in-sync, a move,
// or a node whose program cannot split its data (see OnSplit).
func (a Admin) SplitPartitions(ctx context.Context, count int) error {
	return a.node.SplitPartitions(ctx, count)
}

// MovePartition moves a replica of a partition from one node to another; ""
// as from means the primary. A target that is already an in-sync replica takes
// over the primary role, and nothing is copied. It returns when the move has
// begun. The planner keeps what it can, but evens out again what the move has
// made uneven.
func (a Admin) MovePartition(ctx context.Context, partitionID, from, to string) error {
	return a.node.MovePartition(ctx, partitionID, from, to)
}

// ResetReplica lets a replica in error (see Replica.Problem) copy again.
func (a Admin) ResetReplica(ctx context.Context, partitionID, nodeID string) error {
	return a.node.ResetReplica(ctx, partitionID, nodeID)
}

// PromoteReplica has a node serve offline partitions with the copies that it has,
// whatever they lack: for when the nodes that these partitions wait for will not
// return with their data (Snapshot().Waiting() names them). Without partition ids
// it is about every offline partition of which the node holds a copy, or of which
// no copy is left anywhere. ErrConflict when there is none, or when one is served.
func (a Admin) PromoteReplica(ctx context.Context, nodeID string, partitionIDs ...string) error {
	return a.node.PromoteReplica(ctx, nodeID, partitionIDs...)
}

// RemoveNode removes the record of a node that is down for good. With force
// it also gives up the replicas that the node still held: a partition that has
// no other in-sync replica loses what only they knew.
func (a Admin) RemoveNode(ctx context.Context, nodeID string, force bool) error {
	return a.node.Operate(ctx, topology.RemoveNode{Node: nodeID, Force: force})
}

// Pause stops healing and balancing until Resume, or for ttl if that is not 0.
// Failover goes on, and moves under way end. note is for people.
func (a Admin) Pause(ctx context.Context, ttl time.Duration, note string) error {
	return a.node.Operate(ctx, topology.PauseMoves{
		Pause: topology.Pause{Reason: topology.PauseOperator, TTL: ttl, Note: note},
	})
}

// Resume ends a pause, the leader's own after a mass failure included.
func (a Admin) Resume(ctx context.Context) error {
	return a.node.Operate(ctx, topology.ResumeMoves{})
}

// Rebalance makes the leader plan at once, without waiting for further nodes
// to join. The planner works by itself; this is for the impatient.
func (a Admin) Rebalance(ctx context.Context) error {
	return a.node.Operate(ctx)
}

// Plan is a dry run: what the planner would do after the change, until it has
// nothing left to do.
func (a Admin) Plan(change Scenario) (Preview, error) {
	return a.node.Preview(change)
}

// SafeToStop says whether the cluster keeps every partition, and its Raft
// quorum, when the node stops now, beside those that have announced a restart. It
// is a question, and RestartIntent the decision: two may be told yes at one moment.
func (a Admin) SafeToStop(nodeID string) Safety {
	return a.node.SafeToStop(nodeID)
}
