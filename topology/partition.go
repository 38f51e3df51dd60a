package topology

import "strconv"

// Partition is one shard of the key space. A Partition inside a [Topology] is immutable and shared between versions.
type Partition struct {
	// ID is "partition-<Index>".
	ID string
	// Index is in the range [0, Config.PartitionCount).
	Index int
	// Epoch is the partition's fencing token. It increases whenever the primary changes or restarts, and with each
	// restore, so each epoch has exactly one primary process. It is 0 until the partition is first placed, and then
	// starts at the Unix time of the bootstrap in microseconds, so store all 64 bits.
	Epoch uint64
	// Primary is the ID of the primary's node, or "" while the partition is offline or unplaced. The primary is
	// always an in-sync replica on an active node.
	Primary string
	// Replicas has the primary and the followers, sorted by node ID.
	Replicas []Replica
	// Move is the move in progress, or nil. A partition has at most one move at a time.
	Move *Move
	// Losses counts the times that the partition may have lost acknowledged writes, for example because it resumed
	// without an in-sync replica. It never decreases.
	Losses uint64
	// Version is the Topology.Version of the last change to this partition. That includes changes to the library's own
	// records of it, so two versions of a partition may be equal in all other fields.
	Version uint64
}

// PartitionID returns the ID of the partition with the given index, such as "partition-3".
func PartitionID(index int) string { return "partition-" + strconv.Itoa(index) }

// Replica returns the partition's replica on the node, or nil if there is none. The result points into p.Replicas.
func (p *Partition) Replica(nodeID string) *Replica {
	for i := range p.Replicas {
		if p.Replicas[i].Node == nodeID {
			return &p.Replicas[i]
		}
	}
	return nil
}

// InSync returns the number of in-sync replicas, including those on nodes that are down.
func (p *Partition) InSync() int {
	count := 0
	for _, r := range p.Replicas {
		if r.State == ReplicaInSync {
			count++
		}
	}
	return count
}

// Serving returns the ID of the node that may act as the primary now. It returns "" if the partition has no primary,
// or if a move has revoked the primary.
func (p *Partition) Serving() string {
	if p.Move != nil && (p.Move.Stage == StageRevoke || p.Move.Stage == StageDrained) {
		return ""
	}
	return p.Primary
}

// Replica describes one node's replica of a partition.
type Replica struct {
	// Node is the ID of the node that stores the replica.
	Node string
	// State is the replication state.
	State ReplicaState
	// Session identifies the replica's latest attempt to copy the partition, or to leave it. It is the topology
	// version in which the attempt began. The cluster uses it to reject the result of an earlier attempt.
	Session uint64
	// Problem says why the cluster no longer counts on the replica: its store has been down, or its copies have failed,
	// for Settings.HealAfter. It stays set while the copy is retried, and is otherwise empty.
	Problem string
	// Pin is what a manual move has fixed on this node, or PinNone.
	Pin Pin
}

// TakesWrites reports whether the replica is in-sync, lagging or a learner. Such a replica must receive every write
// while its node is active.
func (r *Replica) TakesWrites() bool {
	return r.State == ReplicaInSync || r.State == ReplicaLagging || r.State == ReplicaLearner
}

// ReplicaState is the replication state of one replica.
type ReplicaState uint8

const (
	// ReplicaLearner is copying the partition, or will do so when its node returns. A learner does not count toward
	// the replication factor. Only an unclean promotion can make it the primary.
	ReplicaLearner ReplicaState = iota + 1
	// ReplicaInSync has every acknowledged write and can become the primary.
	ReplicaInSync
	// ReplicaLeaving has been replaced. It keeps its data until every node has applied the change.
	ReplicaLeaving
	// ReplicaOut has missed a write to the program's own store, has restarted, has a store that is down, or has failed
	// to copy. It keeps its data and receives no writes, until the leader starts its copy within Settings.NodeCopies.
	ReplicaOut
	// ReplicaLagging has a complete copy, but its tables may lack the latest acknowledged writes. The primary has
	// stopped waiting for it, for example because its node is far away or has paused. It follows the log of the tables,
	// and is in-sync again when it keeps up. Until then it does not count toward the replication factor, and a failover
	// does not promote it.
	//
	// Only tables lag. The replica must still receive every write to the application's own storage, and its role stays
	// RoleReplica, so no hook runs.
	ReplicaLagging
)

// String returns "learner", "in_sync", "leaving", "out" or "lagging", as in the JSON documents.
func (s ReplicaState) String() string {
	return enumName("ReplicaState", s, "learner", "in_sync", "leaving", "out", "lagging")
}

// Pin records that an operator has moved a replica or the primary role to a node, so that balancing leaves it there.
//
// A pin ends when Admin.UnpinPartition releases it, when a later manual move takes the same replica or role elsewhere,
// and when its node fails, drains or leaves. It outlasts a graceful or announced restart. It belongs to the replica,
// so it also ends if the cluster has to replace that replica, for example because its disk is full.
type Pin uint8

const (
	// PinNone means that balancing may move the replica.
	PinNone Pin = iota
	// PinReplica keeps the replica on its node. Balancing still chooses the partition's primary.
	PinReplica
	// PinPrimary keeps the replica and the primary role on the node. While the node cannot serve, for example during
	// a restart, another replica is the primary. A partition has at most one such pin.
	PinPrimary
)

// String returns "none", "replica" or "primary". The JSON documents omit PinNone.
func (p Pin) String() string {
	if p == PinNone {
		return "none"
	}
	return enumName("Pin", p, "replica", "primary")
}

// Role is a node's role in one partition.
type Role string

const (
	// RoleNone means that the node has no replica. It can delete any data that it still has.
	RoleNone Role = "none"
	// RoleLearner means that the node is copying the partition.
	RoleLearner Role = "learner"
	// RoleReplica means that the node has an in-sync or lagging replica, and is not the primary.
	RoleReplica Role = "replica"
	// RolePrimary means that the node accepts writes.
	RolePrimary Role = "primary"
	// RoleRevoked means that the primary must stop accepting writes: for a move, a split, a stop or a lost lease.
	RoleRevoked Role = "revoked"
	// RoleOut means that the node waits for its turn to copy the partition. See [ReplicaOut].
	RoleOut Role = "out"
	// RoleLeaving means that the node's replica was replaced. The node keeps its data until the move settles.
	RoleLeaving Role = "leaving"
)

// PartitionState summarizes the health of a partition for display and monitoring.
type PartitionState string

const (
	// StateUnplaced means that the partition has never had a replica.
	StateUnplaced PartitionState = "unplaced"
	// StateOffline means that the partition was placed but has no primary. See [OfflineGroup].
	StateOffline PartitionState = "offline"
	// StateMoving means that a move is in progress.
	StateMoving PartitionState = "moving"
	// StateDegraded means that the partition has fewer in-sync replicas than the replication factor.
	StateDegraded PartitionState = "degraded"
	// StateHealthy means that the partition has a primary and enough in-sync replicas.
	StateHealthy PartitionState = "healthy"
	// StateUnknown means that the reporting node cannot reach a quorum, so its topology may be stale.
	StateUnknown PartitionState = "unknown"
)
