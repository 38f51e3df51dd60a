package topology

import (
	"strings"
	"time"
)

// Event is one change in a cluster, such as "node-3 is down". ClusterKit.OnEvent passes events to the application.
// The dashboard's timeline, the log and "clusterkit watch" show the same events as text.
//
// Each [EventKind] lists the fields that it sets. What an event points to is shared: do not modify it.
type Event struct {
	// Kind says what has happened. Ignore kinds that you do not know, because a release may add some.
	Kind EventKind
	// Effect says whether the event is good or bad for the cluster. It is empty for a neutral event.
	Effect Effect
	// Subject, Action and Cause describe the event to an operator, as in "node-3", "is down" and "its process exited".
	// Cause may be empty. A release may change the wording, so programs should use the other fields.
	Subject, Action, Cause string

	// Node is the node that the event is about, or nil.
	Node *Node
	// Partitions lists the IDs of the affected partitions, in index order.
	Partitions []string
	// From and To are the IDs of the nodes between which a role or a replica moves. Either may be empty.
	From, To string
	// Reason says why a node has left: "crash", "silence", "stopped" or "restarted" if the node may return.
	// It is "removed" if the node's record was deleted, or if another node has taken its ID.
	Reason string
	// Replicas counts the affected replicas of Node.
	Replicas int
	// Rebalance is the rebalance that has started or completed.
	Rebalance *Rebalance
	// Duration is the length of an outage or a rebalance, by the Raft leaders' wall clocks. It is 0 if unknown.
	Duration time.Duration
	// Health is the new status of the cluster.
	Health HealthStatus
}

// String describes the event in one line, such as "partition-3 moved (node-1 → node-4): evening out the nodes".
func (e Event) String() string {
	text := e.Subject + " " + e.Action
	if path := e.Path(); path != "" {
		text += " (" + path + ")"
	}
	if e.Cause != "" {
		text += ": " + e.Cause
	}
	return text
}

// Path formats From and To as "node-1 → node-4". If one of them is empty, it returns the other.
func (e Event) Path() string { return strings.Trim(e.From+" → "+e.To, "→ ") }

// Effect says what an event means for the cluster.
type Effect string

// The values of Effect.
const (
	EffectGood Effect = "good"
	EffectBad  Effect = "bad"
)

// EventKind says what an Event reports.
type EventKind string

// Events about one node. They all set Node.
const (
	// EventNodeJoin reports a new member, or a node that has returned under its old ID with an empty disk.
	EventNodeJoin EventKind = "node_join"
	// EventNodeRejoin reports a node that has returned after Duration, or has restarted before the cluster noticed.
	// Partitions are those that were still assigned to it. It must copy each again, unless no other replica is in sync.
	EventNodeRejoin EventKind = "node_rejoin"
	// EventNodeLeave reports that a node is down or removed; see Reason. Node and Partitions describe it before that.
	EventNodeLeave EventKind = "node_leave"
	// EventNodeChange reports that a condition of a node has begun or ended, such as a drain or a lack of disk space.
	EventNodeChange EventKind = "node_change"
	// EventSuspension reports that a suspension has begun, has a new reason, or has ended; see [ProblemSuspended].
	EventSuspension EventKind = "suspension"
	// EventDamage reports that a node has found or repaired damaged data. It sets Replicas.
	EventDamage EventKind = "damage"
	// EventMachine reports that a state machine has stopped on a node. Health has the cause.
	EventMachine EventKind = "machine"
	// EventRollback reports that a node has returned without writes that it had acknowledged. It sets Replicas.
	EventRollback EventKind = "rollback"
)

// Events about one partition, which is the only element of Partitions.
const (
	// EventPrimaryChange reports that the primary role has passed from From to To. To is empty if the partition has
	// gone offline, and From is empty if it has come online.
	EventPrimaryChange EventKind = "primary_change"
	// EventPartitionChange reports a change to the replicas, such as the start or the end of a move.
	EventPartitionChange EventKind = "partition_change"
	// EventDataLoss reports that a partition has resumed on To, from a replica that may lack acknowledged writes.
	// This happens when all in-sync replicas lose their disks, when they all restart with StorageVolatile, or when an
	// operator discards them. It also happens when a replica that has missed an election returns with writes that the
	// winner lacks, and for every partition with data after a disaster recovery.
	EventDataLoss EventKind = "data_loss"
)

// Events about the whole cluster.
const (
	// EventRebalanceStart reports that replicas or primary roles have started to move. It sets Rebalance.
	EventRebalanceStart EventKind = "rebalance_start"
	// EventRebalanceComplete reports that the planner has nothing left to move. It sets Rebalance and Duration. If the
	// next rebalance starts before this node sees the end of this one, the counts are the last ones that the node saw.
	EventRebalanceComplete EventKind = "rebalance_complete"
	// EventPlannerChange reports that moves are paused or resumed, or that balancing by load has begun or ended.
	EventPlannerChange EventKind = "planner_change"
	// EventRestore reports that a restore of tables has started, or was published or discarded.
	EventRestore EventKind = "restore"
	// EventHealthChange reports a new status in Health. ClusterKit.Health has the details. Only hooks get this event.
	EventHealthChange EventKind = "health_change"
)
