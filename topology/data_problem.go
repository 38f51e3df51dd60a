package topology

import (
	"fmt"
	"strings"
)

// DataProblem describes partitions whose stored data has the same problem on the same node.
type DataProblem struct {
	// Kind is the problem.
	Kind DataProblemKind `json:"kind"`
	// Node is the ID of the node with the affected replicas, or "" if the problem affects whole partitions.
	Node string `json:"node,omitempty"`
	// Partitions lists the IDs of the partitions, in index order.
	Partitions []string `json:"partitions"`
	// Tables lists the tables of a ProblemUnfinishedRestore, which has no Partitions.
	Tables []string `json:"tables,omitempty"`
}

// DataProblemKind classifies a [DataProblem].
type DataProblemKind string

const (
	// ProblemNoIntactReplica means that every in-sync replica is damaged, so some keys may be unreadable, or a
	// state machine serves no calls.
	ProblemNoIntactReplica DataProblemKind = "no_intact_replica"
	// ProblemMismatch means that replicas differ without a majority.
	ProblemMismatch DataProblemKind = "mismatch"
	// ProblemDamaged means that a node has damaged replicas. That includes those whose state machine has stopped,
	// for which a ServiceProblem gives the cause.
	ProblemDamaged DataProblemKind = "damaged"
	// ProblemRebuilding means that a node refills a table store that it could not open.
	ProblemRebuilding DataProblemKind = "rebuilding"
	// ProblemFallingBehind means that the copies to a node are slower than the writes.
	ProblemFallingBehind DataProblemKind = "falling_behind"
	// ProblemNoRoom means that healing or a drain waits, because no node has room for the new replica.
	ProblemNoRoom DataProblemKind = "no_room"
	// ProblemLowSpace means that a node is above its high disk watermark, so its replicas move away.
	ProblemLowSpace DataProblemKind = "low_space"
	// ProblemUnfinishedRestore means that a restore is running, or was interrupted.
	ProblemUnfinishedRestore DataProblemKind = "unfinished_restore"
)

// maxNamedPartitions limits the partitions that DataProblem.String names, to keep the text readable.
const maxNamedPartitions = 3

// String describes the problem and the next step to an operator.
func (d DataProblem) String() string {
	named := min(len(d.Partitions), maxNamedPartitions)
	partitions := strings.Join(d.Partitions[:named], ", ")
	if more := len(d.Partitions) - named; more > 0 {
		partitions += fmt.Sprintf(" and %d more", more)
	}
	switch d.Kind {
	case ProblemUnfinishedRestore:
		return fmt.Sprintf("a restore is unfinished, so its tables (%.200s) do not have the keys of the backup yet: "+
			"if it was interrupted, run its command again, or run clusterkit restore --discard",
			strings.Join(d.Tables, ", "))
	case ProblemNoIntactReplica:
		return "no in-sync replica of " + partitions + " is intact, so reads of damaged keys fail, " +
			"as do calls of a stopped state machine: start any node that is down, fix the machine, " +
			"and delete no data; if this lasts, accept the loss with clusterkit promote PRIMARY PARTITION, " +
			"and restore lost data from a backup"
	case ProblemMismatch:
		return "the replicas of " + partitions + " have different data, and no majority agrees: " +
			"replace the node with the wrong data, or restore a backup; " +
			"then start or remove any node that is down, and run clusterkit verify"
	case ProblemDamaged:
		return d.Node + " has damaged data in " + partitions +
			": keep it running so that the other replicas repair it, and check its disk, " +
			"or the error of a state machine that has stopped there"
	case ProblemRebuilding:
		return d.Node + " could not open its damaged table store, and is rebuilding " + partitions +
			": keep the other replicas running, and check its disk for errors and free space"
	case ProblemNoRoom:
		return "no node has room for a new replica of " + partitions + ": add disk space or a node, or delete data"
	case ProblemLowSpace:
		return d.Node + " is above its high disk watermark, and its replicas move only to nodes with room: " +
			"if this lasts, add disk space or a node in its zone, or delete data"
	case ProblemFallingBehind:
		return d.Node + " is falling behind: it copies " + partitions + " more slowly than the writes arrive: " +
			"reduce the writes, or give it a faster link or disk"
	}
	return string(d.Kind) + ": " + partitions
}
