package fsm

import (
	"cmp"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
)

func (c MoveStart) apply(d *draft) Outcome {
	p, ok := d.lookupPartition(c.Partition)
	switch {
	case !ok:
		return notFound("partition")
	case p.Version != c.Version:
		return conflict("the partition changed since the plan")
	case p.Move != nil:
		return conflict("a move is in progress")
	case c.From == "" && c.To == "":
		return invalid("neither source nor target given")
	case p.Primary == "":
		// The target would have no replica to copy from, and an empty learner could win an unclean promotion.
		return conflict("the partition is offline or unplaced")
	case !textcheck.IsPrintable(string(c.Reason), maxReasonBytes):
		return invalid("Reason: use at most 32 printable bytes")
	}
	if outcome := c.checkSourceAndTarget(&d.next, p); !outcome.Changed() {
		return outcome
	}

	copiesData := !c.RoleOnly && c.To != ""
	isDirect := copiesData && d.next.HasNothingToCopy(p, d.next.Node(c.To))
	d.recordMoveStarted(c.Reason, copiesData)
	d.startMove(d.mutablePartition(c.Partition),
		topology.Move{From: c.From, To: c.To, RoleOnly: c.RoleOnly, Reason: c.Reason})
	if isDirect {
		d.markInSync(c.Partition, c.To)
	}
	return changed()
}

// checkSourceAndTarget returns changed() if the move is allowed, and otherwise the outcome that rejects it.
func (c MoveStart) checkSourceAndTarget(t *topology.Topology, p *topology.Partition) Outcome {
	switch {
	case c.RoleOnly:
		return c.checkRoleMove(t, p)
	case c.From != "" && p.Replica(c.From) == nil:
		return invalid("the source holds no replica")
	case c.To == "":
		return c.checkRemoval(t, p)
	}
	return c.checkCopy(t, p)
}

// checkRoleMove checks a move that gives the primary role to another replica.
func (c MoveStart) checkRoleMove(t *topology.Topology, p *topology.Partition) Outcome {
	target := p.Replica(c.To)
	switch {
	case p.Primary != c.From:
		return conflict("the source is not the primary")
	case c.To == c.From || target == nil || target.State != topology.ReplicaInSync:
		return conflict("the target is not an in-sync replica")
	case target.Damaged() && hasIntactPrimary(t, p):
		return conflict("the target is damaged: wait for its repair")
	case !t.Active(c.To):
		return conflict("the target is not active")
	}
	return changed()
}

// checkRemoval checks a move that removes a replica without replacing it.
func (c MoveStart) checkRemoval(t *topology.Topology, p *topology.Partition) Outcome {
	if p.Primary == c.From {
		return invalid("the primary cannot be removed: move its role first")
	}
	if need := t.Needs(p, c.From, topology.AbsenceUnassign); need != topology.NeedNone {
		return conflict(p.ID + " " + string(need))
	}
	return changed()
}

// checkCopy checks a move that adds a replica, which replaces that of the source if there is one.
func (c MoveStart) checkCopy(t *topology.Topology, p *topology.Partition) Outcome {
	switch {
	case c.Reason == topology.ReasonManual && c.From == "":
		return invalid("From is empty: name the replica to move")
	case p.Replica(c.To) != nil:
		return invalid("the target already holds a replica")
	case !t.Active(c.To):
		return conflict("the target is not active")
	case t.Node(c.To).ForwardOnly:
		return conflict(reasonForwardOnly(c.To))
	}
	return changed()
}

func (c MoveSettle) apply(d *draft) Outcome {
	p, ok := d.lookupPartition(c.Partition)
	switch {
	case !ok:
		return notFound("partition")
	case p.Move == nil || p.Move.Session != c.Session:
		return conflict(reasonStaleMove)
	case !p.Move.Allows(topology.MoveSettled):
		return conflict("the move is in stage " + p.Move.Stage.String())
	case p.Primary == "":
		// The target failed while it was the only in-sync replica. The source may have the only remaining data.
		return conflict("the partition is offline")
	}
	d.advanceMove(d.mutablePartition(c.Partition), topology.MoveSettled)
	return changed()
}

func (c MoveAbort) apply(d *draft) Outcome {
	p, ok := d.lookupPartition(c.Partition)
	switch {
	case !ok:
		return notFound("partition")
	case p.Move == nil || p.Move.Session != c.Session:
		return conflict(reasonStaleMove)
	case !p.Move.Allows(topology.MoveAborted):
		return conflict("the move is settling and cannot be aborted")
	}
	p = d.mutablePartition(c.Partition)
	move := p.Move
	if !move.RoleOnly {
		d.unassignIfUnneeded(p, move.To)
	}
	cancelMove(p, topology.MoveAborted)
	d.recordMoveAborted()
	if move.HasRevoked() && !move.IsSplit() {
		// The source may have stopped accepting writes already. A new epoch makes it resume.
		d.setPrimary(p, move.From)
	}
	return changed()
}

func (c Ack) apply(d *draft) Outcome {
	p, ok := d.lookupPartition(c.Partition)
	if !ok {
		return notFound("partition")
	}
	if !d.isActiveIncarnation(c.Node, c.Incarnation) {
		return conflict(reasonInactiveIncarnation)
	}
	r := p.Replica(c.Node)
	switch {
	case c.Step == AckReleased:
		return c.applyReleased(d, p)
	case c.Step == AckRevoked:
		return c.applyRevoked(d, p)
	case c.Step != AckCopied && c.Step != AckHookReturned && c.Step != AckPostponed && c.Step != AckFailed:
		return invalid("unknown step " + string(c.Step))
	case r == nil || !r.NeedsCopy() || r.Session != c.Session:
		return conflict("the node has no learner with this session")
	case c.Step == AckPostponed || c.Step == AckFailed:
		return c.applyFailed(d)
	case r.State == topology.ReplicaOut:
		return conflict("the replica is out")
	case c.Step == AckHookReturned && r.HookReturned:
		return unchanged("the hook has already returned")
	case c.Step == AckHookReturned:
		d.mutablePartition(c.Partition).Replica(c.Node).HookReturned = true
		return changed()
	case p.Primary == "":
		// The learner's source has failed. The last in-sync replica may have acknowledged more writes after the copy.
		return conflict("the partition is offline")
	case AwaitsRepair(&d.next, p, r):
		return conflict(reasonAwaitsRepair)
	}
	d.markInSync(c.Partition, c.Node)
	return changed()
}

// markInSync makes the node's replica in-sync. If it is the target of a move, the move advances.
func (d *draft) markInSync(partition int, nodeID string) {
	p := d.mutablePartition(partition)
	d.advanceReplica(p.Replica(nodeID), topology.EventCaughtUp)
	removeAbsentee(p, nodeID)
	if isCopyTarget(p, nodeID) {
		d.advanceMove(p, topology.MoveCopied)
	}
}

// isCopyTarget reports whether p has a move that waits for the node to finish copying.
func isCopyTarget(p *topology.Partition, nodeID string) bool {
	return p.Move != nil && p.Move.To == nodeID && p.Move.Stage == topology.StagePrepare
}

// applyFailed takes the replica out. A move keeps waiting for it after AckPostponed, and is aborted by AckFailed.
func (c Ack) applyFailed(d *draft) Outcome {
	if !textcheck.IsPrintable(c.Detail, maxNoteBytes) {
		return invalid("Detail: use at most 256 printable bytes")
	}
	p := d.mutablePartition(c.Partition)
	r := p.Replica(c.Node)
	d.advanceReplica(r, topology.EventTakenOut)
	if c.Step == AckPostponed && !r.CopyFailed() {
		return changed()
	}
	r.Problem = cmp.Or(c.Detail, "the copy has failed")
	if isCopyTarget(p, c.Node) {
		cancelMove(p, topology.MoveInvalidated)
		d.recordMoveAborted()
	}
	return changed()
}

// isFromSourceOf reports whether move hands the primary role over, and c comes from its source. move may be nil.
func (c Ack) isFromSourceOf(move *topology.Move) bool {
	return move.IsHandingOver() && move.Session == c.Session && move.From == c.Node
}

// applyReleased revokes the primary, now that its jobs and routed requests have ended.
func (c Ack) applyReleased(d *draft, p *topology.Partition) Outcome {
	if !c.isFromSourceOf(p.Move) {
		return conflict(reasonStaleMove)
	}
	if !p.Move.AwaitsRelease() {
		return unchanged("the primary has already released its jobs and requests")
	}
	if p.Move.IsSplit() {
		d.mutablePartition(c.Partition).Move.JobsEnded = true
		return d.countSplitAck(d.revokeForSplit)
	}
	d.advanceMove(d.mutablePartition(c.Partition), topology.MoveReleased)
	return changed()
}

// applyRevoked transfers the primary role to the move's target, now that the old primary has stopped writing.
func (c Ack) applyRevoked(d *draft, p *topology.Partition) Outcome {
	move := p.Move
	if !c.isFromSourceOf(move) {
		return conflict(reasonStaleMove)
	}
	if move.IsReleasing() {
		return conflict("the primary has not released its jobs and requests")
	}
	if move.IsSplit() {
		return d.markDrained(c.Partition)
	}
	p = d.mutablePartition(c.Partition)
	if d.next.Node(move.From).Suspension.IsUnfit() && d.awaitsSuccessors(p, move.From) {
		cancelMove(p, topology.MoveInvalidated) // The source's store may have failed to bring the target up to date.
		d.clearPrimary(p)
		return changed()
	}
	d.setPrimary(p, move.To)
	p.HandoverReason = move.Reason
	d.advanceMove(p, topology.MoveRevoked)
	return changed()
}

// unassignIfUnneeded removes the node's replica, if it has one and p can spare it. Otherwise the replica stays, and one
// that was leaving becomes a learner. Call it before clearing p.Move, which shows what has replaced the replica.
//
// Only this function unassigns a replica whose data may still exist, unless an operator forces a removal.
func (d *draft) unassignIfUnneeded(p *topology.Partition, nodeID string) {
	switch r := p.Replica(nodeID); {
	case r == nil:
	case d.next.CanSpare(p, nodeID, topology.AbsenceUnassign):
		d.removeReplica(p, nodeID)
	case r.State == topology.ReplicaLeaving:
		d.advanceReplica(r, topology.EventRestarted)
	}
}

// cancelMoveIfInvalid removes p's move if the requirements of its stage no longer hold. Callers use it after a
// replica has failed, been removed, or been promoted.
func (d *draft) cancelMoveIfInvalid(p *topology.Partition) {
	move := p.Move
	if move == nil || moveViolation(&d.next, p) == "" {
		return
	}
	// Find the node whose replica the move no longer needs, if any.
	var unneededNode string
	switch {
	case move.Stage == topology.StageSettle:
		unneededNode = move.From
	case move.Stage == topology.StagePrepare:
		if !d.next.Active(move.To) {
			unneededNode = move.To
		}
	case p.Primary == move.From:
		// The target failed during the handover. A source that is still releasing keeps its epoch and its jobs.
		// Any other may have stopped accepting writes. A new epoch makes it resume.
		if move.HasRevoked() {
			d.setPrimary(p, move.From)
		}
		unneededNode = move.To
	default:
		// The source failed during the handover, and failover has already replaced it.
		unneededNode = move.From
	}
	if r := p.Replica(unneededNode); r != nil && r.State != topology.ReplicaInSync && !move.RoleOnly {
		d.unassignIfUnneeded(p, unneededNode)
	}
	cancelMove(p, topology.MoveInvalidated)
	if move.Stage != topology.StageSettle { // A move that was settling has effectively finished.
		d.recordMoveAborted()
	}
}

func (c EndRebalance) apply(d *draft) Outcome {
	r := d.next.Rebalance
	if r == nil || r.Done || r.Session != c.Session {
		return conflict("no rebalance with this session is in progress")
	}
	if slices.ContainsFunc(d.next.Partitions, func(p *topology.Partition) bool { return p.Move != nil }) {
		return conflict("a move is in progress")
	}
	r = d.mutableRebalance()
	r.Done = true
	r.Ended = d.timestamp
	return changed()
}

// mutableRebalance returns a private copy of d.next.Rebalance, which must not be nil.
func (d *draft) mutableRebalance() *topology.Rebalance {
	if d.next.Rebalance == d.base.Rebalance {
		clone := *d.base.Rebalance
		d.next.Rebalance = &clone
	}
	return d.next.Rebalance
}

// recordMoveStarted counts a move in the current rebalance. It starts a rebalance if none is in progress.
func (d *draft) recordMoveStarted(reason topology.MoveReason, copiesData bool) {
	if d.next.Rebalance == nil || d.next.Rebalance.Done {
		d.next.Rebalance = &topology.Rebalance{Session: d.index, Trigger: reason, Began: d.timestamp}
	}
	r := d.mutableRebalance()
	r.Moves++
	if copiesData {
		r.Copies++
	}
}

// recordMoveAborted counts an aborted move in the current rebalance, if one is in progress.
func (d *draft) recordMoveAborted() {
	if d.next.Rebalance != nil && !d.next.Rebalance.Done {
		d.mutableRebalance().Aborted++
	}
}
