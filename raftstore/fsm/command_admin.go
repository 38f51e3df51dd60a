package fsm

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// This file defines the commands that operators and applications request.
//
// Commands that refer to a node have an optional UUID. If it is set, it must match the node's UUID. This prevents a
// delayed command from affecting a replacement node with the same ID.

// SetIntent sets the maintenance state of a node. The planner then makes the necessary moves.
type SetIntent struct {
	Node   string
	UUID   string
	Intent topology.NodeIntent
}

// SetWeight overrides the weight in a node's own configuration. A Weight of 0 removes the override, and the node's
// next registration restores its configured weight.
type SetWeight struct {
	Node   string
	UUID   string
	Weight int
}

// ExpectRestart announces that a node will restart and be down for at most TTL. The planner moves the node's primary
// roles to other nodes, but does not reassign its replicas during the TTL. The node's next start, or a TTL of 0,
// cancels the announcement.
type ExpectRestart struct {
	Node string
	UUID string
	TTL  time.Duration
	// Force makes the leader skip its safety check, because the node will stop regardless of the result. The
	// leader clears the field before it commits the command.
	Force bool `json:",omitempty"`
}

// RemoveNode removes a node that is down or draining from the cluster.
type RemoveNode struct {
	Node string
	UUID string
	// Force allows the removal of a node that is down and still has replicas. A partition loses acknowledged writes
	// if the node had its only in-sync replica. If the node has no record, Force clears it from
	// Topology.BootstrapNode.
	Force bool
	// Expired means that no operator has asked for the removal. The command then fails unless MayExpire allows it.
	Expired bool `json:",omitempty"`
}

// PauseMoves pauses healing and balancing until ResumeMoves. Moves in progress finish, and failover continues.
type PauseMoves struct {
	// Pause describes the pause. Apply ignores and overwrites its Session.
	Pause topology.Pause
}

// ResumeMoves ends a pause. A non-zero Session must match the session of the current pause.
type ResumeMoves struct {
	Session uint64
}

// ResetReplica makes a replica in state ReplicaOut copy the partition again.
type ResetReplica struct {
	Partition int
	Node      string
}

// MarkReplica changes the in-sync set at the request of the primary, like Kafka's AlterPartition. The primary removes
// a replica that missed a write, which then copies the partition from scratch. It adds a learner or a lagging
// replica that has caught up.
type MarkReplica struct {
	Partition int
	Epoch     uint64 // must be the partition's current epoch, which fences a former primary
	Node      string
	Session   uint64 // must be the replica's current Session for a removal, and its LogSession for an addition
	InSync    bool
	// KeepsMinimum refuses the removal of a replica that must stay; see topology.Topology.MustStayInSync. Tables decide
	// that themselves, because even a needed follower has to leave if it has lost its log.
	KeepsMinimum bool `json:",omitempty"`
	// Transient keeps a removal from counting toward a suspension of the node.
	Transient bool `json:",omitempty"`
}

// PromoteReplica forces an offline partition to elect a primary.
type PromoteReplica struct {
	Partition int
	// Version, if not 0, must match the partition's version.
	Version uint64 `json:",omitempty"`
	// Node selects the new primary, even if its replica is missing writes. Operators set it when the awaited replicas
	// will not return. A running replica that is known to be newer wins instead, so all running replicas must have
	// reported their positions. If the partition has no replicas, the node starts with an empty one.
	//
	// If Node is empty, the partition stops waiting and promotes its newest running replica, provided that CanElect
	// is true.
	Node string `json:",omitempty"`
	// DiscardDamaged applies the command to an online partition without an intact replica instead. Node must be its
	// primary, which then deletes the keys that it cannot repair.
	DiscardDamaged bool `json:",omitempty"`
}

// Configure changes the cluster's settings. Fields that are zero in Settings keep their current values.
type Configure struct{ Settings topology.Settings }

// PutData sets one key of the custom data.
type PutData struct {
	Key   string
	Value []byte
	// IfVersion makes the write a compare-and-swap when it is not nil. It must match the key's current version.
	// A version of 0 requires that the key does not exist.
	IfVersion *uint64 `json:",omitempty"`
}

// DeleteData deletes one key of the custom data.
type DeleteData struct {
	Key string
}
