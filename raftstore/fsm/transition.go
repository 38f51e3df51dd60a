package fsm

import "github.com/skshohagmiah/clusterkit/internal/topology"

// The functions in this file are the only ones that change the state of a replica or the stage of a move. Package
// topology decides what follows from an event, and they apply the consequences for the rest of the topology.

// advanceReplica applies an event to a replica of a mutable partition. A command first checks that the replica allows
// the event, so that it can give its proposer a reason. Any other event has no effect.
func (d *draft) advanceReplica(r *topology.Replica, event topology.ReplicaEvent) {
	before := *r
	*r, _ = before.Next(event, d.index)
	needsNewCopy := r.State == topology.ReplicaLearner && r.Session == d.index
	if needsNewCopy && event != topology.EventCopyStarted && d.hasOwnStore(*r) {
		*r, _ = r.Next(topology.EventTakenOut, d.index) // The planner decides when the copy starts.
	}

	// A rebuild counts as damage too, unless it only continues the repair of known damage.
	startsRebuild := !before.Rebuilding() && r.Rebuilding()
	if !before.HasBadData() && (r.HasBadData() || startsRebuild) {
		d.mutableNode(d.next.Node(r.Node)).DamageFound++
	}
	isRepaired := event == topology.EventRepaired && before.HasBadData()
	if isRepaired || (before.Rebuilding() && !r.Rebuilding()) {
		d.mutableNode(d.next.Node(r.Node)).DamageRepaired++
	}
}

// startMove gives the mutable partition p a move, and enters its first stage.
func (d *draft) startMove(p *topology.Partition, move topology.Move) {
	move.Session = d.index
	p.Move = &move
	d.advanceMove(p, topology.MoveStarted)
}

// advanceMove applies an event with which the move of the mutable partition p makes progress.
func (d *draft) advanceMove(p *topology.Partition, event topology.MoveEvent) {
	move := p.Move
	stage, ok := move.Next(event, d.sourceOf(p))
	if !ok {
		return
	}
	// The target has everything once the source has at most its replica left.
	takesEffect := event != topology.MoveSettled && (stage == topology.StageSettle || stage == topology.StageNone)
	if takesEffect && move.Reason == topology.ReasonManual {
		d.pinTarget(p, event == topology.MoveRevoked)
	}
	switch stage {
	case topology.StageNone:
		// A source that is down goes immediately. One that the partition needs stays, for example because another
		// replica was lost during the move. The planner removes it once it is surplus.
		if !move.RoleOnly {
			d.unassignIfUnneeded(p, move.From)
		}
		p.Move = nil
	case topology.StagePrepare:
		addReplica(p, d.newLearner(move.To, p.Primary))
	case topology.StageSettle:
		d.advanceReplica(p.Replica(move.From), topology.EventReplaced)
	case topology.StageRelease, topology.StageRevoke, topology.StageDrained: // The source sees the stage, and acts.
	}
	move.Stage = stage
}

// cancelMove applies an event that ends the move of the mutable partition p early. The source keeps its replica.
func cancelMove(p *topology.Partition, event topology.MoveEvent) {
	if stage, _ := p.Move.Next(event, topology.SourceNothing); stage == topology.StageNone {
		p.Move = nil
	}
}

// sourceOf returns what the move of p still has to take from its source.
func (d *draft) sourceOf(p *topology.Partition) topology.MoveSource {
	source := p.Move.From
	switch {
	case p.Replica(source) == nil || !d.next.Active(source):
		return topology.SourceNothing // A source that is down serves no requests, so there is no reason to wait.
	case source == p.Primary && len(d.next.Node(source).Workloads) > 0:
		return topology.SourceWorkloads
	case source == p.Primary:
		return topology.SourcePrimary
	case d.next.CanSpare(p, source, topology.AbsenceUnassign):
		return topology.SourceReplica
	}
	return topology.SourceNothing
}
