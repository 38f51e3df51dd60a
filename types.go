package clusterkit

import "github.com/skshohagmiah/clusterkit/topology"

// The types in this file are aliases, so that lookups can return values of the committed topology
// without copying them. go doc does not show the fields of an alias, so each comment lists them.

// Topology is the committed state of the cluster at one version. It is immutable and shared: do
// not modify it. Package topology documents its methods.
//
// Fields:
//   - ClusterID string: the random ID chosen at bootstrap; empty until the node has a topology.
//   - Config topology.Config: the cluster's [Config], with the current partition count and
//     replication factor.
//   - Hash string: the name of the function that maps keys to partitions.
//   - InitialPartitions int: the partition count at bootstrap.
//   - Buckets int: the number of groups in which tables store their keys. See [Config].
//   - Settings Settings: the settings that operators have changed.
//   - Version uint64: the Raft index of the last change.
//   - ClusterVersion int: selects the formats in use; see Admin.RaiseClusterVersion.
//   - Nodes []*Node: the members, sorted by ID.
//   - AbsentDisks []topology.AbsentDisk: the unassigned replicas that are still on the disks of absent nodes.
//   - Stragglers []topology.Straggler: the failed processes whose jobs and locks may still be running.
//   - BootstrapNode topology.NodeAddress: the node that must not bootstrap a second cluster.
//   - PartitionBytes []int64: the approximate size of each partition's tables; empty if unknown.
//   - Partitions []*Partition: the partitions, in index order.
//   - Pause *topology.Pause: the current pause of rebalancing, or nil.
//   - ResumedAt uint64: the Raft index at which the last pause ended.
//   - Splitting *topology.Splitting: the partition split in progress, or nil.
//   - SplitAt uint64: the Raft index at which the last split completed.
//   - Rebalance *topology.Rebalance: the current or most recent rebalance, or nil.
//   - Data []*topology.Datum: the custom data, sorted by key.
//   - Tables []*topology.Table: the catalog of package replica, sorted by name.
//   - DroppedTables []topology.DroppedTable: the last drop of each name.
//   - Restore *topology.Restore: the unfinished restore of tables, or nil.
//   - PublishedRestore string: the ID of the last restore that has finished.
//   - Offsets topology.Offsets: where the fencing tokens began, at the bootstrap or the last restore.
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
//   - Services map[string]string: the node's service addresses, by service name.
//   - Stores []string: the replicated data sets that the node's program declares.
//   - EnabledStores []string: used only while a node registers; empty in a Topology.
//   - Tables []string: the tables that the node's program declares.
//   - Workloads []Workload: the routes and jobs that the node's program declares.
//   - Program topology.Program: whether the node's program has declared data, or only routes, jobs and caches.
//   - Volatile bool: the node loses its application data when it restarts.
//   - ReportsPositions bool: the program has durable tables or OnPosition.
//   - RideThrough time.Duration: how long the node's running work continues without a lease; see [Failover].
//   - Release string: the ClusterKit release with which the node last registered.
//   - MinClusterVersion int: the lowest cluster version that this release supports.
//   - MaxClusterVersion int: the highest cluster version that this release supports.
//   - State topology.NodeState: whether the node is active or down.
//   - Reason topology.DownReason: why the node is down.
//   - StateIndex uint64: the Raft index of the last change of State or Incarnation.
//   - Since int64: the time of that change on the leader's wall clock, in Unix milliseconds.
//   - Abandoned bool: a disaster recovery has continued without the node.
//   - Intent NodeIntent: the operator's request for the node, such as a drain.
//   - WeightSet bool: an operator has overridden Weight.
//   - RestartTTL time.Duration: the downtime announced by PrepareRestart, or 0.
//   - Flapping bool: the node has failed repeatedly, so other nodes are preferred as primaries.
//   - Unreachable bool: primaries cannot replicate to the node, so other nodes are preferred
//     as primaries.
//   - Impairment Impairment: the fault that the process has reported about itself, or "".
//   - Problems []topology.ServiceProblem: the jobs and forwards that keep failing in the process.
//   - CapacityBytes int64: the total size of the replicas that the node's tables can hold, or 0 if unknown.
//   - RecoveredIndex uint64: the Raft index at which Unreachable or Impairment was last cleared, or 0.
//   - DamageFound uint64: how often the node has reported a damaged replica.
//   - DamageRepaired uint64: how often the node has reported the repair of a replica.
//   - Rollbacks uint64: how often a replica has returned without writes that it had acknowledged.
type Node = topology.Node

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
)

// Partition is one part of the key space and its assignment to nodes. It is immutable and shared:
// do not modify it.
//
// Fields:
//   - ID string: "partition-" followed by Index.
//   - Index int: from 0 to the partition count minus 1.
//   - Epoch uint64: the fencing token. It increases when the primary changes or restarts, and with each restore.
//     It is 0 until the first assignment, and then starts at the Unix time of the bootstrap in microseconds.
//   - Primary string: the ID of the primary, or "" if there is none.
//   - PrimaryIncarnation uint64: the Node.Incarnation of the primary.
//   - Replicas []Replica: all replicas including the primary, sorted by node ID.
//   - Move *Move: the move in progress, or nil.
//   - Lost bool: all in-sync replicas are gone, and an operator has allowed a restart without them.
//   - Recovered bool: the partition has not resumed since a disaster recovery.
//   - Losses uint64: how often the partition has resumed with possible data loss.
//   - LossIndex uint64: the topology version in which Losses last increased.
//   - DiscardEpoch uint64: the epoch in which an operator last accepted the loss of damaged keys, or 0.
//   - Absentees []topology.Absentee: the replicas that have missed an election, and must report their positions.
//   - Mismatch bool: a scrub has found that the replicas' tables differ, and that no majority agrees.
//   - Version uint64: the Raft index of the partition's last change.
type Partition = topology.Partition

// Replica is the assignment of one partition to one node.
//
// Fields:
//   - Node string: the node's ID.
//   - State ReplicaState: whether the replica is copying, in-sync, lagging, leaving or failed.
//   - Session uint64: identifies the current attempt to copy the partition or to leave it.
//   - EvictedAt uint64: the Raft index at which the tables last stopped waiting for the replica, or 0.
//   - Problem string: the error that last put the replica into ReplicaError, until it is in-sync.
//   - Missed bool: the replica left the in-sync set because it missed a write, and has not caught up.
//   - Damaged bool: the node has found unreadable or wrong data in the replica, and has not repaired it yet.
//   - Discarding bool: an operator has allowed the replica to delete the keys that it cannot repair.
//   - Rebuilding bool: the node could not open its table store, and has not copied the partition again yet.
//   - FallingBehind bool: the replica catches up more slowly than the writes arrive.
//   - Partial bool: a hook may have begun to copy over the replica's data, so its position proves nothing.
//   - UpToDate bool: the replica is not in-sync, but the tables have accepted no write since it was.
//   - Position topology.Position: the replica's last write. It is set only while the partition
//     has no primary and looks for its newest replica.
//   - Committed topology.Position: at the same times, the last write that its tables know to be committed.
type Replica = topology.Replica

// ReplicaState is the state of a replica: ReplicaLearner, ReplicaInSync, ReplicaLagging,
// ReplicaLeaving or ReplicaError.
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
	// ReplicaError failed to copy too many times. The leader restarts the copy after five seconds.
	ReplicaError = topology.ReplicaError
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
	RoleError   = topology.RoleError
)

// Move is a planned transfer of one replica or of the primary role.
//
// Fields:
//   - Session uint64: the Raft index at which the move started.
//   - From string: the ID of the source node, or "" if the move adds a replica.
//   - To string: the ID of the target node, or "" if the move removes a replica.
//   - RoleOnly bool: only the primary role moves. If From equals To, the partition is splitting.
//   - Stage topology.MoveStage: the progress of the move.
//   - Reason topology.MoveReason: why the move started.
//   - Releasing bool: the source still serves while it ends its jobs and routed requests.
//   - Drained bool: during a split, the primary has finished its writes in flight.
type Move = topology.Move

// NodeIntent is an operator's request for a node, such as a cordon or a drain. It survives
// restarts. Package topology defines the values.
type NodeIntent = topology.NodeIntent

// TopologyUpdate is the difference between two versions of the topology. See [ClusterKit.Watch].
//
// Fields:
//   - Before *Topology: the older version.
//   - After *Topology: the newer version. Pass its Version to Watch to resume.
//   - Changes []PartitionChange: the partitions that differ, in index order.
type TopologyUpdate = topology.Update

// PartitionChange is a partition that differs between two versions of the topology.
//
// Fields:
//   - Before *Partition: the older version, or nil for a new partition.
//   - After *Partition: the newer version.
type PartitionChange = topology.Change

// Settings are the cluster-wide settings that [Admin.Configure] changes. A zero field is not set.
//
// Fields:
//   - HealAfter time.Duration: how long a node may be down before its replicas are reassigned.
//     A negative value means never. Default: 60 s.
//   - CopyTimeout time.Duration: how long copying one partition may take. Default: 2 h.
//   - NodeCopies int: how many partitions one node may receive, and send, concurrently.
//     Default: 2, and more while each transfer takes less than a second.
//   - ClusterCopies int: the percentage of partitions that may be copied concurrently.
//     Default: 10, and more while transfers are fast.
//   - MaxVoters int: the maximum number of Raft voters; odd and at most 9. Default: 5.
//   - ReplicationFactor int: a new value for Config.ReplicationFactor. It is always 0 in
//     Topology.Settings.
//   - MinInSyncReplicas int: the in-sync replicas, including the primary, that a partition needs to
//     accept writes to tables. It is capped at the replication factor. ResetToDefault removes the
//     setting. Default: 2 if the replication factor and the member count are at least 3, otherwise 1.
type Settings = topology.Settings

// ResetToDefault is the value of Settings.MinInSyncReplicas that restores the default.
const ResetToDefault = topology.ResetToDefault

// Scenario is a hypothetical change to the cluster. See [Admin.Plan].
//
// Fields:
//   - Add []Node: the nodes that would join. Only ID, Zone and Weight are used.
//   - Remove []string: the IDs of the nodes that would leave.
//   - Weights map[string]int: new weights, by node ID.
//   - ReplicationFactor int: the new replication factor, or 0 to keep the current one.
type Scenario = topology.Scenario

// Preview is the result of [Admin.Plan]. It assumes that every transfer succeeds.
//
// Fields:
//   - Moves []topology.PlannedMove: the moves that the planner would make.
//   - Copies int: the number of moves that transfer data.
//   - RoleMoves int: the number of moves that transfer only the primary role.
//   - Before map[string]topology.Load: the current load, by node ID.
//   - After map[string]topology.Load: the resulting load, by node ID.
//   - Violations []string: descriptions of the placement rules that cannot be met.
type Preview = topology.Preview

// StopCheck is the result of [Admin.SafeToStop].
//
// Fields:
//   - Node string: the node's ID.
//   - Safe bool: the node can stop now.
//   - Reasons []string: why stopping is unsafe, for display.
type StopCheck = topology.StopCheck

// Stamp orders the writes of a key. Send it with each write and store it with the value.
// If a.After(b) is true, the value with stamp a is the newer one on every node.
//
// Fields:
//   - Partition int: the index of the key's partition.
//   - Epoch uint64: the epoch of the primary that accepted the write.
//   - Sequence uint64: the write's number within that epoch.
//   - Version uint64: the Partition.Version when the write started.
type Stamp = topology.Stamp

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
