package topology

import "errors"

// Move is a planned relocation of one replica, or of the primary role. The public Move lists its forms.
//
// Its stage changes only through [Move.Next]. The rule is this. A move first gives the target a copy, if it needs one.
// It then takes away what the source has, one thing at a time: its jobs and routed requests, its right to write, and
// its replica. Each stage waits for one acknowledgement, and a move skips the stages in which it has nothing to take.
// It can be aborted until the source starts leaving. A split is a move of the role to the same node, for all partitions
// together: each waits in StageRelease until all have ended their jobs, and in StageDrained until none writes.
//
//	Started           Copied           Released          Revoked           Settled
//	───────▶ prepare ───────▶ release ─────────▶ revoke ────────▶ settle ─────────▶ (no move)
//	                                               │ Revoked, in a split
//	                                               ▼               Split
//	                                            drained ──────────────────────────▶ (no move)
//
// Suppose that the primary, node-1, runs a job, and that its replica moves to node-4. The numbers are Raft indexes:
//
//	index  what happens                       event     stage    who serves
//	80     the leader starts the move         Started   prepare  node-1, in epoch 7
//	85     node-4 has copied the partition    Copied    release  node-1, which ends its job
//	86     the job has ended                  Released  revoke   no node
//	87     the writes in flight have ended    Revoked   settle   node-4, in epoch 8
//	88     all nodes have applied index 87    Settled            node-4, and node-1 deletes its data
//
// Without the job, the move would go from prepare to revoke. If node-1 were not the primary, it would go from prepare
// to settle. If the nodes had no storage, Copied would happen at index 80 too; see [Topology.HasNothingToCopy].
type Move struct {
	// Session is the Raft index at which the move started.
	Session uint64
	// From is the ID of the source node, and To is the ID of the target node. One of them may be empty.
	From, To string
	// RoleOnly reports whether only the primary role moves, without any data.
	RoleOnly bool
	// Stage is the current stage.
	Stage MoveStage
	// JobsEnded reports whether the primary has acknowledged StageRelease of a split.
	JobsEnded bool `json:",omitempty"`
	// Reason is the reason why the move was started.
	Reason MoveReason
}

// StageNone is the stage of a move that has not started or has ended. A Topology has no such move.
const StageNone MoveStage = 0

// MoveEvent is something that happens to a move. See [Move.Next].
type MoveEvent uint8

const (
	// MoveStarted begins a move.
	MoveStarted MoveEvent = iota + 1
	// MoveCopied means that the target has become in-sync.
	MoveCopied
	// MoveReleased means that the source has ended its jobs and routed requests.
	MoveReleased
	// MoveRevoked means that the source has finished its writes in flight.
	MoveRevoked
	// MoveSettled means that the nodes have applied the change, so none of them needs the source any more.
	MoveSettled
	// MoveSplit means that every partition of a split has stopped writing.
	MoveSplit
	// MoveAborted means that the leader has given up on the move.
	MoveAborted
	// MoveInvalidated means that a failure has removed something that the current stage needs.
	MoveInvalidated
)

// MoveSource is what a move still has to take from its source. It selects the next stage.
type MoveSource uint8

const (
	// SourceNothing means that the move has no source, that the source is down, or that the partition cannot spare it.
	SourceNothing MoveSource = iota
	// SourceReplica means that the source is running, and has a replica that the partition can spare.
	SourceReplica
	// SourcePrimary means that the source is the primary.
	SourcePrimary
	// SourceWorkloads means that the source is the primary, and has declared routes or jobs.
	SourceWorkloads
)

// Allows reports whether the event can happen to the move in its current stage.
func (m *Move) Allows(event MoveEvent) bool {
	switch event {
	case MoveStarted:
		return m.Stage == StageNone
	case MoveCopied:
		return m.Stage == StagePrepare
	case MoveReleased:
		return m.Stage == StageRelease
	case MoveRevoked:
		return m.Stage == StageRevoke
	case MoveSettled:
		return m.Stage == StageSettle
	case MoveSplit:
		return m.Stage == StageDrained
	case MoveAborted:
		return m.Stage != StageNone && m.Stage != StageSettle
	case MoveInvalidated:
		return m.Stage != StageNone
	}
	return false
}

// Next returns the move's stage after an event, or StageNone if the event ends the move. source describes the source
// after the event. If the move does not allow the event, Next returns its current stage and false.
func (m *Move) Next(event MoveEvent, source MoveSource) (MoveStage, bool) {
	switch {
	case !m.Allows(event):
		return m.Stage, false
	case event == MoveStarted && m.IsSplit():
		return StageRelease, true
	case event == MoveStarted && m.To != "" && !m.RoleOnly:
		return StagePrepare, true
	case event == MoveReleased:
		return StageRevoke, true
	case event == MoveRevoked && m.IsSplit():
		return StageDrained, true
	case event == MoveStarted, event == MoveCopied, event == MoveRevoked && !m.RoleOnly:
		return source.stage(), true
	}
	return StageNone, true
}

// stage returns the stage that takes the next thing from the source.
func (s MoveSource) stage() MoveStage {
	switch s {
	case SourceWorkloads:
		return StageRelease
	case SourcePrimary:
		return StageRevoke
	case SourceReplica:
		return StageSettle
	default:
		return StageNone
	}
}

// IsSplit reports whether the move is part of a split.
func (m *Move) IsSplit() bool { return m.RoleOnly && m.From == m.To }

// IsReleasing reports whether the move is in StageRelease. m may be nil.
func (m *Move) IsReleasing() bool { return m != nil && m.Stage == StageRelease }

// AwaitsRelease reports whether the primary has yet to acknowledge StageRelease. m may be nil.
func (m *Move) AwaitsRelease() bool { return m.IsReleasing() && !m.JobsEnded }

// HasRevoked reports whether the move has taken the primary's right to write. m may be nil.
func (m *Move) HasRevoked() bool {
	return m != nil && (m.Stage == StageRevoke || m.Stage == StageDrained)
}

// IsHandingOver reports whether the primary has been told to give up its role. m may be nil.
func (m *Move) IsHandingOver() bool { return m.IsReleasing() || m.HasRevoked() }

// Validate returns an error if a move of this form cannot be in its stage.
func (m *Move) Validate() error {
	switch {
	case m.Stage < StagePrepare || m.Stage > StageSettle:
		return errors.New("has " + m.Stage.String())
	case !m.IsSplit() && m.Stage == StageDrained:
		return errors.New("is drained, but is not part of a split")
	case m.RoleOnly && !m.IsHandingOver():
		return errors.New("transfers only the role, but is in stage " + m.Stage.String())
	}
	return nil
}
