package topology

import (
	"slices"
	"time"
)

// DownReason is the reason why a node was marked as down.
type DownReason string

const (
	// DownCrash means that the process exited and its kernel closed its connections.
	DownCrash DownReason = "crash"
	// DownSilence means that the node stopped responding to probes. It may be hung, partitioned or powered off.
	DownSilence DownReason = "silence"
	// DownStopped means that the node shut down gracefully. It may return.
	DownStopped DownReason = "stopped"
	// DownRestarted means that a higher incarnation of the node has replaced the registered one.
	DownRestarted DownReason = "restarted"
)

// Node is the cluster's record of one process that embeds ClusterKit.
// A Node inside a Topology is immutable. To change one, copy it, including its maps and slices.
//
// The record has four writers: the process itself, an operator, the planner, and package fsm, which derives fields
// from the commands of the other three. The fields are in sections by their writer. Add a new one to its section, but
// do not move the others, because their order is that of the stored JSON.
//
// # An active node that is unwell
//
// Suppose that the disk of node-3 becomes slow. Its process notices that, and reports an impairment. The same commit
// suspends the node, its fitness falls to [Unfit], and its primary roles move. If a job keeps failing there instead,
// the process cannot know whether the node is to blame. It reports a problem, and the planner suspends it only if the
// job works elsewhere. So two of these five are reports, two are decisions, and one is a summary:
//
//	               who sets it   what it means          what the node may still do     what ends it
//	Impairment     the process   its disk, store or     keep its replicas; its roles   the process withdraws
//	                             machine is at fault    move to any fitter replica     it, or restarts
//
//	Problems       the process   its jobs, hooks or     everything, but they count as  the process withdraws
//	                             calls keep failing     evidence for a suspension      them, fails or restarts
//
//	Suspension     the planner,  roles and the Raft     keep its replicas, and the     a wait without evidence,
//	               or fsm for    leadership prefer      roles for which no node is     often with a trial; or
//	               an impairment other nodes            better                         a restart
//
//	Fitness        computed from how serious the        Fit, Doubted: answer requests  it rises as the
//	               Suspension    suspension is          Unfit, Stuck: lead only if no  suspension ends
//	                                                    replica is fitter
//
//	ExcludedUntil  the planner   it keeps crashing, and serve, while its replicas move it has run for a minute,
//	                             each return is a copy  away; it gets no new ones      longer after a relapse
//
// Two impairments cost more: a node gets no new replicas while its disk is full or its store is down, and in the
// second case it cannot serve either. With a full disk, it also loses the replicas that stay out of sync.
// [Node.CanServe] has the exact answers. A restart does not end the suspension of a flapping node, unless it has
// stopped gracefully.
type Node struct {
	// The process declares these fields when it registers. Each registration replaces them.

	// ID is the node ID that the operator configured. It is unique within the cluster.
	ID string
	// UUID identifies the node's data directory, and is also its Raft server ID. A node that loses its data
	// directory returns with a new UUID.
	UUID string
	// Incarnation identifies one start of the node, and increases with each start. It includes 32 random bits, so
	// processes that start from copies of the same data directory have different incarnations.
	Incarnation uint64
	// Name is a human-readable name.
	Name string
	// IP is the host:port of the node's HTTP server.
	IP string
	// RaftAddr is the host:port of the cluster port, which carries Raft traffic and requests between nodes.
	RaftAddr string
	// GossipAddr is the host:port on which memberlist listens.
	GossipAddr string
	// Zone is the node's failure domain. It may be empty.
	Zone string
	// Weight determines the node's share of replicas and primaries, relative to other nodes. It is at least 1.
	// An operator can override it; see WeightSet.
	Weight int
	// ForwardOnly reports whether the node has asked to own no partitions. See [Node.Draining].
	ForwardOnly bool `json:",omitempty"`
	// NonVoter reports whether the node has asked not to vote in Raft. See [Node.CanVote].
	NonVoter bool `json:",omitempty"`
	// Services maps the name of each service that the node offers to its address.
	Services map[string]string
	// HasTables reports whether the node's program declares tables of package replica. See [Topology.TablesEnabled].
	HasTables bool `json:",omitempty"`
	// TablesOnDisk reports whether the node's data directory records that tables are enabled. It is set only in a
	// registration request, and is always false in a Topology.
	TablesOnDisk bool `json:",omitempty"`
	// Tables has the sorted names of the tables that the node's program declares. The node also serves all other
	// tables in Topology.Tables.
	Tables []string `json:",omitempty"`
	// MachineVersions has the highest version that the program supports, for each state machine in Tables.
	MachineVersions map[string]int `json:",omitempty"`
	// MissingFields has, for each of Tables, the sorted fields of its record that the program lacks. When the record
	// grows, the node registers again. Until then it seems to declare the new fields.
	MissingFields map[string][]string `json:",omitempty"`
	// Workloads lists the routes and jobs that the node's program has declared, in the order of their declaration.
	Workloads []Workload `json:",omitempty"`
	// Storage is the node's Options.Storage.
	Storage Storage `json:",omitempty"`
	// Hooks has the kinds of hooks that the process has registered for a store of its own.
	Hooks HookSet `json:",omitempty"`
	// StoreUsesWrite is the node's option of that name.
	StoreUsesWrite bool `json:",omitempty"`
	// StoreGeneration increases each time the program reports that this store has lost its data.
	StoreGeneration uint64 `json:",omitempty"`
	// ReportsPositions reports whether the program has durable tables or OnPosition. See [Election].
	ReportsPositions bool `json:",omitempty"`
	// RideThrough is how long the process's jobs, locks and routed requests continue without a lease, or 0 if they
	// outlast only a gap. See [Straggler].
	RideThrough time.Duration `json:",omitempty"`
	// RoleChangeTimeout is how long the process's hooks may take for a promotion or a demotion.
	RoleChangeTimeout time.Duration `json:",omitempty"`
	// Release is the ClusterKit release with which the node last registered, such as "0.1.0".
	Release string `json:",omitempty"`
	// MinClusterVersion and MaxClusterVersion are the lowest and highest values of Topology.ClusterVersion that this
	// release supports. A value of 0 means version.FirstCluster.
	MinClusterVersion int `json:",omitempty"`
	MaxClusterVersion int `json:",omitempty"`

	// Package fsm writes these fields as the node registers, fails and returns. It ignores what a registration has in
	// this section and the following ones.

	// State is the committed liveness state.
	State NodeState
	// Reason is the reason why the node is down. It is empty while the node is active.
	Reason DownReason
	// JoinIndex is the Raft index at which the node's ID got this record. It survives a restart, even with a new data
	// directory. The nodes with the lowest values are preferred as voters.
	JoinIndex uint64 `json:",omitempty"`
	// StateIndex is the Raft index at which the node last registered or failed. A lease is valid for one StateIndex.
	StateIndex uint64 `json:",omitempty"`
	// Since is the time of that change in Unix milliseconds, by the leader's wall clock. Use it only for display and
	// for approximate durations.
	Since int64 `json:",omitempty" checksum:"-"`
	// Newcomer marks a node that has started empty, because its data directory is new or its data is volatile. Its
	// readiness may still be waiting for copies, so the planner starts them without its usual delays. See
	// [Topology.LacksRedundancy] and [Topology.SettledNewcomers].
	Newcomer bool `json:",omitempty"`
	// Abandoned reports whether a disaster recovery has continued without the node, which has not returned since.
	// An [Election] does not insist on its replicas.
	Abandoned bool `json:",omitempty"`

	// An operator sets these fields. A process that leaves or stops makes the same requests for itself, and the
	// planner withdraws those that have become obsolete.

	// Intent is the maintenance state that an operator has requested. It persists across restarts.
	Intent NodeIntent `json:",omitempty"`
	// WeightSet reports whether an operator has overridden Weight. The override persists across restarts.
	WeightSet bool `json:",omitempty"`
	// RestartTTL is the maximum expected downtime of an announced restart, or 0 if no restart is announced. The node's
	// next start clears it.
	RestartTTL time.Duration `json:",omitempty"`

	// The planner decides these fields.

	// Suspension says why roles avoid the node. A restart clears it, unless a flapping node has failed again.
	Suspension Suspension `json:",omitzero"`
	// ExcludedUntil is when a node in a crash loop gets replicas again, or 0. Like Since, it is only for display.
	ExcludedUntil int64 `json:",omitempty"`

	// The process reports these fields while it runs.

	// Impairment is the fault that this incarnation has reported about itself, which suspends it. While its disk is
	// full, it also gets no new replicas and loses those that stay out of sync.
	Impairment Impairment `json:",omitempty"`
	// Problems lists the jobs and the calls to other nodes that keep failing in this incarnation.
	// See [Topology.ServiceProblems].
	Problems []ServiceProblem `json:",omitempty"`
	// CapacityBytes is the total size of the replicas that the node's tables can hold, or 0 if it is unknown. It
	// excludes the space of other programs and the room for compactions. It survives a restart. See [Watermark].
	CapacityBytes int64 `json:",omitempty"`

	// Package fsm keeps this history, as it applies the reports and decisions above and those about replicas.

	// RecoveredIndex is the Raft index at which [Suspension.IsUnfit] last became false, or 0 if it has not since the
	// node became active. It reveals a fault that began and ended between two observed topologies.
	RecoveredIndex uint64 `json:",omitempty"`
	// DamageFound and DamageRepaired count how often the node has reported damage and a repair. They survive a
	// restart, and reveal a repair that began and ended between two observed topologies.
	// Each replica of a rebuilt store counts too.
	DamageFound, DamageRepaired uint64 `json:",omitempty"`
	// Rollbacks counts the node's replicas that an election has found without writes that they had acknowledged. Such a
	// disk has ignored an fsync, or was restored from a backup. The count survives a restart.
	Rollbacks uint64 `json:",omitempty"`
}

// Incarnation identifies one process of one node, from its start to its exit.
type Incarnation struct {
	// UUID is the value of Node.UUID.
	UUID string
	// Number is the value of Node.Incarnation.
	Number uint64
}

// Process returns the identity of the node's registered process.
func (n *Node) Process() Incarnation { return Incarnation{UUID: n.UUID, Number: n.Incarnation} }

// DeclaresStore reports whether the program has tables or a store of its own. A program without them may still have
// data, which only [Node.Storage] tells. See [Topology.LacksStoreFor].
func (n *Node) DeclaresStore() bool { return n.HasOwnStore() || n.HasTables }

// DrainRequested reports whether the node's intent is IntentDrain or IntentLeave. Such a node may be about to exit.
func (n *Node) DrainRequested() bool { return n.Intent == IntentDrain || n.Intent == IntentLeave }

// ResignsToStop reports whether n has announced a stop for which it gives up its Raft vote, even if no node replaces it
// as a voter. A node without storage does so while a node that may vote remains, because an autoscaler may never start
// it again. A node with data is expected back.
func (t *Topology) ResignsToStop(n *Node) bool {
	return n.RestartTTL != 0 && n.Storage == StorageNone && slices.ContainsFunc(t.Nodes, (*Node).CanVote)
}

// OnlyForwards reports whether some nodes are active, and all of those are ForwardOnly.
func (t *Topology) OnlyForwards() bool {
	return slices.ContainsFunc(t.Nodes, func(n *Node) bool { return n.State == NodeActive }) &&
		!slices.ContainsFunc(t.Nodes, func(n *Node) bool { return n.State == NodeActive && !n.ForwardOnly })
}

// DefaultRoleChangeTimeout is the default of the option that sets Node.RoleChangeTimeout.
const DefaultRoleChangeTimeout = 30 * time.Second
