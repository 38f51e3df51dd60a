package fsm

import (
	"errors"
	"fmt"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
)

// Limits on the text in an entry, in bytes.
const (
	maxReasonBytes  = 32
	maxEntryIDBytes = 128
	maxNoteBytes    = 256
)

// Entry is the content of one Raft log entry. Its commands are applied in order. It is not a transaction: each
// command succeeds or fails independently.
type Entry struct {
	// ID is an optional idempotency key of at most 128 printable bytes. If the outcome of a commit is unknown, the
	// caller can pass the ID to FindReceipt, or safely retry the entry.
	ID string
	// At is the time at which the leader proposed the entry, in Unix milliseconds by its wall clock, or 0 if unknown.
	// It is mainly for display. A new leader also checks whether earlier failures were close enough in time to be a
	// mass failure, and RaiseTokens starts the fencing tokens at it.
	At int64
	// Commands are the changes to apply.
	Commands []Command

	// isVersion11 marks a decoded entry of version.MigratedCluster; see version11.go.
	isVersion11 bool
}

// Command is one change to the topology. Only this package implements it; see commandsByKind for the list.
// "Adding a Raft command" in .github/CONTRIBUTING.md has the steps for a new one.
//
// The JSON encoding of each command is stored in the Raft log, so its field names must never change.
type Command interface {
	// apply changes the draft, or leaves it untouched and returns the reason.
	apply(*draft) Outcome
}

// Bootstrap creates the cluster, with unplaced partitions and no nodes. It has no effect on an existing cluster.
//
// If Config.Buckets is 0, the cluster gets DefaultBuckets.
type Bootstrap struct {
	ClusterID string
	Config    topology.Config
	Hash      string // name of the algorithm that maps keys to partitions
	// ClusterVersion is the highest version that the bootstrap node supports. Default: version.FirstCluster.
	ClusterVersion int `json:",omitempty"`
	// TokensAt is the wall clock of the bootstrap node, in Unix milliseconds. The fencing tokens start there, above
	// those of earlier clusters; see tokens.go. If it is 0, the first epoch is 1.
	TokensAt int64 `json:",omitempty"`
	// Members has the IDs of the initial members, if they are known. With three or more, and as many replicas, a write
	// needs two in-sync replicas from the start. It requires cluster version 14.
	Members []string `json:",omitempty"`
}

// Validate checks every field. The error names the first invalid field and its allowed values.
func (c Bootstrap) Validate() error {
	switch {
	case !textcheck.IsID(c.ClusterID):
		return fmt.Errorf("ClusterID %.80q: use 1 to %d of A-Z a-z 0-9 . _ -", c.ClusterID, textcheck.MaxIDBytes)
	case !textcheck.IsPrintable(c.Hash, textcheck.MaxIDBytes):
		return fmt.Errorf("hash function %.80q: use at most %d printable bytes", c.Hash, textcheck.MaxIDBytes)
	case c.TokensAt > maxTokenTime.Milliseconds():
		return errors.New(reasonClockRange)
	}
	return c.Config.Validate()
}

// RegisterNode marks an incarnation of a node as active, or updates the record of the active incarnation.
//
// A higher incarnation replaces the registered one, whose partitions first fail over as with FailNode. A known ID
// with a new UUID means that the node lost its data directory. That is accepted only if the old node is down, and it
// removes the old node's replicas.
//
// A higher Node.StoreGeneration means that the application's store has lost its data. The node fails over and returns
// in one step, like a volatile node that has restarted. It must stop serving before it proposes that.
type RegisterNode struct {
	// Node must pass Node.Validate and CheckClusterVersion. A Weight of 0 is stored as 1.
	Node topology.Node
	// Leaving reports whether the node was leaving the cluster when it last ran. If its record has been removed
	// since then, the command fails, so the node does not join again by accident.
	Leaving bool `json:",omitempty"`
	// Bootstraps is true if the node would bootstrap a cluster with an empty DataDir. The node then becomes
	// Topology.BootstrapNode.
	Bootstraps bool `json:",omitempty"`
	// StoppedIncarnation is the last process of the data directory that has stopped gracefully, or 0. The cluster
	// cannot know that itself, because the last nodes of a cluster stop without a quorum. A process that has crashed
	// counts too, if package store can prove that its database has kept every write.
	StoppedIncarnation uint64 `json:",omitempty"`
	// Tables is sorted by name, and must pass CheckTables. Node.Tables has the same names.
	Tables []TableDeclaration `json:",omitempty"`
}

// ReportImpairment sets Node.Impairment of the registered incarnation. The planner then moves the node's primary roles.
type ReportImpairment struct {
	Node        string
	Incarnation uint64
	Impairment  topology.Impairment
}

// FailNode marks one incarnation of a node as down, and fails over its partitions without moving data. Each partition
// promotes the in-sync replica whose node has the fewest primaries relative to its weight. A partition without
// another in-sync replica goes offline until the node returns.
type FailNode struct {
	Node        string
	UUID        string
	Incarnation uint64
	Reason      topology.DownReason
	// Unseen is true if the leader's process has never seen this incarnation, as after a stop of the whole cluster.
	Unseen bool `json:",omitempty"`
}

// FailNodes marks several nodes as down atomically, for example after a power failure.
//
// If all in-sync replicas of a partition fail together, they all stay in-sync, and any of them can bring the partition
// back. A sequence of FailNode commands would instead promote one failed node after another, and leave only the last
// one in-sync.
type FailNodes struct {
	Nodes []FailNode
}

// Place assigns replicas to a partition that has none; see Placeable. The first replica immediately becomes
// the primary, because there is no data to copy. The others become learners.
type Place struct {
	Partition int
	Replicas  []string // node IDs
}

// MoveStart starts a move; topology.Move describes the forms. It fails if the partition is offline, or if it would
// remove a replica that the partition cannot spare.
type MoveStart struct {
	Partition int
	Version   uint64 // the Partition.Version on which the plan is based
	From, To  string
	RoleOnly  bool
	Reason    topology.MoveReason
}

// MoveSettle completes a move after every node has applied it. The source may then delete its data. The command
// fails while the partition is offline.
type MoveSettle struct {
	Partition int
	Session   uint64
}

// MoveAbort cancels a move, and the source keeps its replica. A revoked source resumes as the primary in a new epoch.
// The target is kept only if the partition cannot spare it.
type MoveAbort struct {
	Partition int
	Session   uint64
}

// AckStep is the step whose result an Ack reports.
type AckStep string

const (
	// AckCopied means that the learner has copied the partition.
	AckCopied AckStep = "copied"
	// AckHookReturned means that the learner's copy may continue in the background. AckCopied follows later.
	AckHookReturned AckStep = "hook returned"
	// AckReleased means that the primary has ended its jobs and routed requests; see topology.StageRelease.
	AckReleased AckStep = "released"
	// AckRevoked means that the revoked primary has stopped accepting writes and has finished those in flight.
	AckRevoked AckStep = "revoked"
	// AckPostponed means that the learner's hook has failed. The replica is out until the planner tries again.
	AckPostponed AckStep = "postponed"
	// AckFailed means that the planner no longer counts on the replica's copy, and replaces it if it can.
	AckFailed AckStep = "failed"
)

// Ack reports the result of a node's hook for one step of a copy or a move.
type Ack struct {
	Partition   int
	Node        string
	Incarnation uint64
	// Session is the move's session for AckReleased and AckRevoked, and the replica's session otherwise.
	Session uint64
	Step    AckStep
	// Detail is the cause of AckPostponed or AckFailed. It has at most 256 printable bytes.
	Detail string `json:",omitempty"`
}

// EndRebalance marks the current rebalance as done. The planner proposes it when it has no more moves to make.
type EndRebalance struct {
	Session uint64
}
