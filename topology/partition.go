package topology

import (
	"cmp"
	"strconv"
)

// ReplicaState is a node's standing in a partition.
type ReplicaState uint8

const (
	// ReplicaLearner is copying (or, on a node that is down, will have to): it
	// counts for no quorum and is never promoted.
	ReplicaLearner ReplicaState = iota + 1
	// ReplicaInSync holds every acknowledged write and may become primary.
	ReplicaInSync
	// ReplicaLeaving was replaced and keeps its data only until every node knows.
	ReplicaLeaving
	// ReplicaError gave its copy up: the hook failed again and again. It holds
	// nothing that counts, its partition is given to another node, and it
	// stays to be seen until it is replaced, reset, or its node restarts.
	ReplicaError
)

// String returns the state as the JSON form spells it.
func (s ReplicaState) String() string {
	return spelled("ReplicaState", s, "learner", "in_sync", "leaving", "error")
}

// Replica is a node's part in a partition.
type Replica struct {
	// Node is the NodeID.
	Node string
	// State says what the replica may do.
	State ReplicaState
	// Session is the Raft index at which the replica was last told to copy or
	// to leave; becoming in-sync ends a copy and keeps its session. A copy
	// belongs to one session: an acknowledgement of an older one changes nothing.
	Session uint64
	// Problem is why the replica is in error, in the hook's words.
	Problem string `json:",omitempty"`
	// Missed means that the primary has taken the replica out of the in-sync set, since
	// it did not take a write, and that it has not made up for it.
	Missed bool `json:",omitempty"`
	// Position is how far the copy reaches, while the replica is back and its
	// partition waits for the newest one; zero otherwise.
	Position Position `json:",omitzero"`
}

// TakesWrites reports whether the partition's writes must reach the replica, unless its
// node is down.
func (r *Replica) TakesWrites() bool { return r.State == ReplicaInSync || r.State == ReplicaLearner }

// Position is how far an application's copy of a partition reaches: the epoch
// and the sequence of its last write, or any two numbers that grow in this order
// and are equal on all in-sync replicas at rest.
type Position struct {
	// Told is false while the application has not said.
	Told            bool
	Epoch, Sequence uint64
}

// Compare returns -1, 0 or +1. What nobody has told is the lowest.
func (p Position) Compare(q Position) int {
	if p.Told != q.Told {
		if q.Told {
			return -1
		}
		return 1
	}
	return cmp.Or(cmp.Compare(p.Epoch, q.Epoch), cmp.Compare(p.Sequence, q.Sequence))
}

// MoveStage is how far a move has come.
type MoveStage uint8

const (
	// StagePrepare waits for the target's copy: it is a learner.
	StagePrepare MoveStage = iota + 1
	// StageRevoke waits for the source, which is the primary, to stop accepting
	// writes; the target is in-sync.
	StageRevoke
	// StageSettle waits for every node to have applied the change; the source
	// is leaving.
	StageSettle
)

// String returns the stage in lower case.
func (s MoveStage) String() string { return spelled("MoveStage", s, "prepare", "revoke", "settle") }

// MoveReason says what a move is for.
type MoveReason string

const (
	// ReasonHeal restores the replica count.
	ReasonHeal MoveReason = "heal"
	// ReasonBalance evens out replicas or primaries, after a join, a leave, or
	// a change of weight or zone.
	ReasonBalance MoveReason = "balance"
	// ReasonDrain empties a node that an operator wants empty, that is about
	// to restart, or that comes and goes.
	ReasonDrain MoveReason = "drain"
	// ReasonManual is a move that an operator asked for.
	ReasonManual MoveReason = "manual"
	// ReasonSplit is a partition's part in a Split.
	ReasonSplit MoveReason = "split"
)

// Move is a planned relocation of one replica, or of the primary role alone.
//
//	From set, To set    To replaces From (To copies first)
//	From "",  To set    one replica more
//	From set, To ""     one replica less
//	Role                To, already in-sync, takes the primary role from From; both stay
//	Role, From is To    the partition is to become two: see Split
//
// A From that is in-sync stays after all when, at the end of the move, the
// partition has no in-sync replica above the replication factor to spare.
type Move struct {
	// Session is the Raft index at which the move started.
	Session uint64
	From    string
	To      string
	Role    bool
	Stage   MoveStage
	Reason  MoveReason
	// Drained means that the primary has ended its writes, and waits for those of the other
	// partitions: see Split.
	Drained bool `json:",omitempty"`
}

// Partition is one slice of the key space. Values inside a Topology are
// immutable and shared between versions.
type Partition struct {
	// ID is "partition-<Index>".
	ID string
	// Index is in [0, PartitionCount).
	Index int
	// Epoch grows with every change of primary or of its incarnation; it is
	// the fencing token. 0 means that the partition was never placed.
	// Invariant: (Index, Epoch) names one (Primary, PrimaryIncarnation) for ever.
	Epoch uint64
	// Primary is the NodeID of the primary, or "" while the partition is
	// offline or unplaced.
	// Invariant: an in-sync replica on an active node, at PrimaryIncarnation.
	Primary            string
	PrimaryIncarnation uint64
	// Replicas are sorted by node and include the primary.
	Replicas []Replica
	// Move is the one move under way, or nil.
	Move *Move
	// Lost means that the partition had data, that every replica is gone, and
	// that an operator has accepted it: it may start anew, empty.
	Lost bool `json:",omitempty"`
	// Losses counts how often the partition began with a copy that may lack
	// acknowledged writes: an empty one, or one that was not in-sync.
	Losses uint64 `json:",omitempty"`
	// Version is the Raft index of the last change of this partition.
	Version uint64

	unconfirmed bool // see Topology.Unconfirmed
}

// Name returns the ID of the partition with the given index.
func Name(index int) string { return "partition-" + strconv.Itoa(index) }

// Replica returns the replica on the node, or nil.
func (p *Partition) Replica(node string) *Replica {
	for i := range p.Replicas {
		if p.Replicas[i].Node == node {
			return &p.Replicas[i]
		}
	}
	return nil
}

// InSync counts the in-sync replicas, those on nodes that are down included.
func (p *Partition) InSync() int {
	return count(p.Replicas, func(r Replica) bool { return r.State == ReplicaInSync })
}

func count[T any](all []T, counts func(T) bool) (n int) {
	for _, v := range all {
		if counts(v) {
			n++
		}
	}
	return n
}

// Serving returns the node that may serve as primary now: the primary, unless
// a move has revoked it. "" when there is none.
func (p *Partition) Serving() string {
	if p.Move != nil && p.Move.Stage == StageRevoke {
		return ""
	}
	return p.Primary
}

// Successor returns the node to which a move hands the primary role over, while
// nobody serves: it will, in the next epoch. "" when that is not so.
func (p *Partition) Successor() string {
	if p.Move != nil && p.Move.Stage == StageRevoke {
		return p.Move.To
	}
	return ""
}

// PartitionState summarises a partition for people and monitoring.
type PartitionState string

const (
	// StateUnplaced never had a replica.
	StateUnplaced PartitionState = "unplaced"
	// StateOffline was placed but has no primary: no in-sync replica is alive,
	// or every replica was lost with its disk.
	StateOffline PartitionState = "offline"
	// StateMoving has a move under way.
	StateMoving PartitionState = "moving"
	// StateDegraded has fewer in-sync replicas than the replication factor.
	StateDegraded PartitionState = "degraded"
	// StateHealthy has a primary and the full number of in-sync replicas.
	StateHealthy PartitionState = "healthy"
	// StateUnknown is what all partitions are for a node that reaches no quorum:
	// it knows what was. State returns it only in an Unconfirmed topology.
	StateUnknown PartitionState = "unknown"
)

// State summarises the partition for a cluster with the given replication factor.
func (p *Partition) State(replicationFactor int) PartitionState {
	switch {
	case p.unconfirmed:
		return StateUnknown
	case p.Epoch == 0:
		return StateUnplaced
	case p.Primary == "":
		return StateOffline
	case p.Move != nil:
		return StateMoving
	case p.InSync() < replicationFactor:
		return StateDegraded
	}
	return StateHealthy
}
