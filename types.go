package clusterkit

import (
	"github.com/skshohagmiah/clusterkit/internal/node"
	"github.com/skshohagmiah/clusterkit/topology"
)

// The types and errors in this file are aliases, so that most programs need only one import.
// go doc does not show the fields of an alias, so each comment lists them.

// Topology is the committed state of the cluster at one version. It is immutable and shared: do
// not modify it. Package topology documents its methods.
//
// Fields:
//   - ClusterID string: the random ID chosen at bootstrap; empty until the node has a topology.
//   - Version uint64: the Raft index of the last change.
//   - ClusterVersion int: selects the formats in use; see Admin.RaiseClusterVersion.
//   - Config topology.Config: the cluster's [Config], with the current partition count and
//     replication factor.
//   - Hash string: the name of the function that maps keys to partitions.
//   - Settings Settings: the settings that are in effect, including the defaults.
//   - Nodes []*Node: the members, sorted by ID.
//   - Partitions []*Partition: the partitions, in index order.
//   - Pause *topology.Pause: the current pause of rebalancing, or nil.
//   - Rebalance *topology.Rebalance: the current or most recent rebalance, or nil.
//   - Data []*topology.Datum: the custom data, sorted by key.
type Topology = topology.Topology

// Node is the cluster's record of one member. A Node inside a Topology is immutable and shared:
// copy it, including Services, before you change it.
//
// Fields:
//   - ID string: the node's Options.NodeID.
//   - UUID string: identifies the node's DataDir. A wiped node returns with a new UUID.
//   - Incarnation uint64: identifies one start of the node, and increases with each start.
//   - Name string: the display name.
//   - IP string: the host:port of the HTTP API.
//   - RaftAddr string: the host:port of the cluster port.
//   - GossipAddr string: the host:port for gossip.
//   - Zone string: the failure domain, or "".
//   - Weight int: the node's relative share of replicas and primaries; at least 1.
//   - ForwardOnly bool: the node's Options.ForwardOnly.
//   - NonVoter bool: the node's Options.NonVoter.
//   - Services map[string]string: the node's service addresses, by service name.
//   - Storage Storage: the node's Options.Storage.
//   - State topology.NodeState: whether the node is active or down.
//   - Intent NodeIntent: the operator's request for the node, such as a drain.
//   - Impairment Impairment: the fault that the process has reported about itself, or "".
type Node = topology.Node

// Storage says where a program keeps the data of its partitions. See Options.Storage.
type Storage = topology.Storage

// The values of Options.Storage.
const (
	// StorageDurable means that the data is on the node's disk, and survives a restart. It is the default.
	StorageDurable = topology.StorageDurable
	// StorageVolatile means that the data is in memory, and ends with the process.
	StorageVolatile = topology.StorageVolatile
	// StorageNone means that the node keeps no data that the cluster must preserve.
	StorageNone = topology.StorageNone
)

// Impairment is a fault that a running node reports about itself. See [ClusterKit.ReportImpairment].
type Impairment = topology.Impairment

// The impairments of a node.
const (
	// ImpairmentNone means normal operation.
	ImpairmentNone = topology.ImpairmentNone
	// ImpairmentDiskFull means that the node has too little disk space to accept writes.
	ImpairmentDiskFull = topology.ImpairmentDiskFull
	// ImpairmentDiskSlow means that the node's disk completes writes, but too slowly.
	ImpairmentDiskSlow = topology.ImpairmentDiskSlow
	// ImpairmentDiskStuck means that a write to the node's disk does not return.
	ImpairmentDiskStuck = topology.ImpairmentDiskStuck
	// ImpairmentApplySlow means that a state machine applies commands much more slowly here than on the followers.
	ImpairmentApplySlow = topology.ImpairmentApplySlow
	// ImpairmentStoreDown means that the program's own store, such as a server next to the node, does not respond.
	ImpairmentStoreDown = topology.ImpairmentStoreDown
)

// Partition is one part of the key space. By default it has three replicas: a primary and two followers. It is
// immutable and shared: do not modify it.
//
// Fields:
//   - ID string: "partition-" followed by Index.
//   - Index int: from 0 to the partition count minus 1.
//   - Epoch uint64: the fencing token. It increases when the primary changes or restarts, and with each restore.
//     It is 0 until the first assignment, and then starts at the Unix time of the bootstrap in microseconds.
//   - Primary string: the ID of the primary, or "" if there is none.
//   - Replicas []Replica: the primary and the followers, sorted by node ID.
//   - Move *Move: the move in progress, or nil.
//   - Losses uint64: how often the partition has resumed with possible data loss.
//   - Version uint64: the Raft index of the partition's last change.
type Partition = topology.Partition

// Replica is the assignment of one partition to one node.
//
// Fields:
//   - Node string: the node's ID.
//   - State ReplicaState: whether the replica is copying, in-sync, lagging, leaving or out.
//   - Session uint64: identifies the current attempt to copy the partition or to leave it.
//   - Problem string: why its store or its copies have failed for HealAfter, until it has a complete copy.
//   - Pin Pin: what a manual move has fixed on the node, or PinNone.
type Replica = topology.Replica

// ReplicaState is the state of a replica: ReplicaLearner, ReplicaInSync, ReplicaLagging,
// ReplicaLeaving or ReplicaOut.
type ReplicaState = topology.ReplicaState

// The states of a replica.
const (
	// ReplicaLearner is copying the partition and also receives new writes.
	ReplicaLearner = topology.ReplicaLearner
	// ReplicaInSync has every acknowledged write and may become the primary.
	ReplicaInSync = topology.ReplicaInSync
	// ReplicaLagging has a complete copy, but its tables are behind, so it cannot become the primary.
	// It still receives every write to the application's own storage, and runs no hook.
	ReplicaLagging = topology.ReplicaLagging
	// ReplicaLeaving was replaced. It keeps its data until all nodes have applied the change.
	ReplicaLeaving = topology.ReplicaLeaving
	// ReplicaOut may lack writes, and receives none until the leader starts its copy.
	ReplicaOut = topology.ReplicaOut
)

// Pin is what [Admin.MovePartition] has fixed on a replica's node: PinNone, PinReplica or PinPrimary.
// [topology.Pin] says when it ends.
type Pin = topology.Pin

// The values of Pin.
const (
	// PinNone lets the planner move the replica.
	PinNone = topology.PinNone
	// PinReplica keeps the replica on its node.
	PinReplica = topology.PinReplica
	// PinPrimary keeps the replica and the primary role on the node.
	PinPrimary = topology.PinPrimary
)

// Role is the function of a node in a partition. [Transition] lists what the application must do
// in each role.
type Role = topology.Role

// The roles of a node in a partition. See [Transition].
const (
	RoleNone    = topology.RoleNone
	RoleLearner = topology.RoleLearner
	RoleReplica = topology.RoleReplica
	RolePrimary = topology.RolePrimary
	RoleRevoked = topology.RoleRevoked
	RoleLeaving = topology.RoleLeaving
	RoleOut     = topology.RoleOut
)

// Move is a planned transfer of one replica or of the primary role.
//
// Fields:
//   - From string: the ID of the source node, or "" if the move adds a replica.
//   - To string: the ID of the target node, or "" if the move removes a replica.
//   - RoleOnly bool: only the primary role moves. If From equals To, the partition is splitting.
//   - Stage topology.MoveStage: the progress of the move.
//   - Reason topology.MoveReason: why the move started.
type Move = topology.Move

// NodeIntent is an operator's request for a node, such as a cordon or a drain. It survives
// restarts. Package topology defines the values.
type NodeIntent = topology.NodeIntent

// Settings are the cluster-wide settings that [Admin.Configure] changes. A zero field is not set.
//
// Fields:
//   - HealAfter time.Duration: how long a node may be down before its replicas are reassigned.
//     A negative value means never. Default: 60 s, but 2 s after an unannounced failure of a node with volatile
//     data or only OnPartitionChange. A snapshot shows that default as zero.
//   - CopyTimeout time.Duration: how long copying one partition may take. Default: 2 h.
//   - NodeCopies int: how many partitions one node may receive, and send, concurrently.
//     Default: 2, and more while each transfer takes less than a second.
//   - ClusterCopies int: the percentage of partitions that may be copied concurrently. Default: 100.
//   - MaxVoters int: the maximum number of Raft voters; odd and at most 9. Default: 5.
//   - ReplicationFactor int: a new value for Config.ReplicationFactor.
//   - MinInSyncReplicas int: the in-sync replicas, including the primary, that a partition needs to
//     accept writes. It is capped at the replication factor. ResetToDefault removes the
//     setting. Default: 1 until the partition first has three in-sync replicas, and then 2.
//     With three or more replicas and initial members, it is 2 from the start.
//   - BalanceBy BalanceBy: what the planner evens out when it moves primary roles. Default: BalanceByLoad.
type Settings = topology.Settings

// BalanceBy says what the planner evens out when it moves primary roles. Such a move ends the partition's streams and
// restarts its jobs, so choose BalanceByCount if that costs more than an even load gains.
type BalanceBy = topology.BalanceBy

// The values of [BalanceBy].
const (
	// BalanceByLoad moves roles away from a node that keeps getting more than its share of the requests.
	BalanceByLoad = topology.BalanceByLoad
	// BalanceByCount gives each node its share of the roles, however busy they are.
	BalanceByCount = topology.BalanceByCount
)

// ResetToDefault is the value of Settings.MinInSyncReplicas that restores the default.
const ResetToDefault = topology.ResetToDefault

// NotPrimaryError reports that this node does not own a partition. The request had no effect, so
// the caller may forward or retry it. It matches ErrNotPrimary; extract a *NotPrimaryError with
// errors.As.
//
// Fields:
//   - PartitionID string: the partition's ID.
//   - Primary *Node: the current or next primary, or nil if there is none. It is never this node.
//   - Version uint64: the topology version that this node used. The node that receives a forwarded
//     request should pass it to WaitVersion, which prevents forwarding loops.
type NotPrimaryError = topology.NotPrimaryError

// Health describes the cluster as one node sees it. See [ClusterKit.Health].
//
// Fields:
//   - Status HealthStatus: the summary, which follows from the most severe problem.
//   - Partitions map[topology.PartitionState]int: the number of partitions in each state.
//   - Problems []Problem: everything that is wrong, the most severe first.
type Health = topology.Health

// HealthStatus summarizes the health of a cluster.
type HealthStatus = topology.HealthStatus

// The values of HealthStatus.
const (
	// Healthy means that there is no problem, or only warnings.
	Healthy = topology.Healthy
	// Degraded means that every partition accepts writes, but a node, a replica or some of the work has a fault.
	Degraded = topology.Degraded
	// Critical means that calls fail or may get wrong data, for example because this node has no quorum.
	Critical = topology.Critical
)

// Problem is one thing that is wrong with the cluster. Its String method gives a sentence for an operator.
//
// Fields:
//   - Kind topology.ProblemKind: identifies the condition for programs.
//   - Severity topology.Severity: warning, degraded or critical.
//   - Subject topology.Subject: the affected node, partitions, route, job or state machine.
//   - Message string: what is wrong.
//   - Advice string: what to do about it.
//   - Error string: the application's last error, or "". It may contain secrets.
//   - Incident topology.Incident: links the problem to its causes or its consequences.
type Problem = topology.Problem

// Errors about the state of the node. Test for them with errors.Is.
var (
	// ErrNotReady means that the node has not received a topology yet. Retry, or call WaitReady.
	// It also matches ErrUnavailable.
	ErrNotReady = node.ErrNotReady
	// ErrStarted means that Start was already called.
	ErrStarted = node.ErrStarted
	// ErrStopped means that Stop was called or that the node failed; see ClusterKit.Err.
	// It also matches ErrUnavailable.
	ErrStopped = node.ErrStopped
	// ErrRefused means that the cluster rejected this node. The message gives the cause and the fix.
	ErrRefused = node.ErrRefused
	// ErrIncompatibleVersion means that this release does not support the version of the cluster or
	// of DataDir. Keep DataDir, and start the node with the release that the message asks for.
	// It also matches ErrInvalid.
	ErrIncompatibleVersion = topology.ErrIncompatibleVersion
	// ErrLeft means that the node has left its cluster permanently, through Leave or an operator's
	// command. It does not rejoin after a restart. The message explains how to add it again.
	ErrLeft = node.ErrLeft
	// ErrShutdownIncomplete means that Stop or Shutdown did not wait for some of the node's work, such as
	// the hooks that flush a partition before another node takes over. The node stops regardless.
	ErrShutdownIncomplete = node.ErrShutdownIncomplete
)

// Errors about the outcome of an operation. Test for them with errors.Is. Packages client and
// replica use the same values for ErrUnavailable and ErrUnknown. An error that matches ErrUnknown
// matches none of the others, and neither ErrStopped nor ErrNotReady.
var (
	// ErrInvalid means that an argument is invalid. The operation had no effect.
	ErrInvalid = topology.ErrInvalid
	// ErrNotFound means that a node or partition does not exist. It also matches ErrInvalid.
	ErrNotFound = topology.ErrNotFound
	// ErrConflict means that the current state does not allow the operation, which had no effect.
	// Check the state before you retry.
	ErrConflict = topology.ErrConflict
	// ErrNotPrimary means that this node does not own the partition.
	ErrNotPrimary = topology.ErrNotPrimary
	// ErrUnavailable means that no Raft leader or primary could execute the operation.
	// It had no effect, so a retry is safe.
	ErrUnavailable = topology.ErrUnavailable
	// ErrUnknown means that the operation may or may not have taken effect. A retry is safe if
	// the operation is idempotent, as all Admin operations are.
	ErrUnknown = topology.ErrUnknown
)
