package topology

func (c MoveStart) apply(d *draft) Outcome {
	p, ok := d.find(c.Partition)
	switch {
	case !ok:
		return missing("partition")
	case p.Version != c.Version:
		return conflict("the partition changed since the plan")
	case p.Move != nil:
		return conflict("a move is under way")
	case c.From == "" && c.To == "":
		return refuse("neither source nor target given")
	case p.Primary == "":
		// Nobody could be copied from, and an empty learner could win an
		// unclean promotion.
		return conflict("the partition is offline or unplaced")
	case !printable(string(c.Reason), maxReasonBytes):
		return refuse("Reason: use at most 32 printable bytes")
	}
	if out := c.allowed(d, p); !out.Changed() {
		return out
	}
	w := d.partition(c.Partition)
	w.Move = &Move{Session: d.index, From: c.From, To: c.To, Role: c.Role, Stage: StagePrepare, Reason: c.Reason}
	d.moved(c.Reason, !c.Role && c.To != "")
	switch {
	case c.Role:
		w.Move.Stage = StageRevoke
	case c.To == "":
		d.release(w, w.Move)
	default:
		w.addReplica(Replica{Node: c.To, State: ReplicaLearner, Session: d.index})
	}
	return changed()
}

// allowed says why the partition cannot be moved so; changed if it can.
func (c MoveStart) allowed(d *draft, p *Partition) Outcome {
	from, to := p.Replica(c.From), p.Replica(c.To)
	switch {
	case c.Role && p.Primary != c.From:
		return conflict("the source is not the primary")
	case c.Role && (c.To == c.From || to == nil || to.State != ReplicaInSync):
		return conflict("the target is not an in-sync replica")
	case !c.Role && c.From != "" && from == nil:
		return refuse("the source holds no replica")
	case c.To == "" && p.Primary == c.From:
		return refuse("the primary cannot be removed: move its role first")
	case c.To == "" && from.State == ReplicaInSync && p.InSync() <= d.floor():
		return refuse("no in-sync replica can be spared: add one first")
	case c.To == "":
		return changed()
	case !c.Role && c.Reason == ReasonManual && c.From == "":
		return refuse("From: name the replica that is to move")
	case !c.Role && to != nil:
		return refuse("the target already holds a replica")
	case !d.next.Active(c.To):
		return conflict("the target is not active")
	}
	return changed()
}

func (c MoveSettle) apply(d *draft) Outcome {
	p, ok := d.find(c.Partition)
	switch {
	case !ok:
		return missing("partition")
	case p.Move == nil || p.Move.Session != c.Session:
		return conflict("another move, or none")
	case p.Move.Stage != StageSettle:
		return conflict("the move is in stage " + p.Move.Stage.String())
	case p.Primary == "":
		// The target died before anybody else was in-sync. The source's data
		// may be the last there is.
		return conflict("the partition is offline")
	}
	w := d.partition(c.Partition)
	w.dropReplica(w.Move.From)
	w.Move = nil
	return changed()
}

func (c MoveAbort) apply(d *draft) Outcome {
	p, ok := d.find(c.Partition)
	switch {
	case !ok:
		return missing("partition")
	case p.Move == nil || p.Move.Session != c.Session:
		return conflict("another move, or none")
	case p.Move.Stage == StageSettle:
		return conflict("the move can only go forward")
	}
	w := d.partition(c.Partition)
	m := w.Move
	w.Move = nil
	d.gaveUp()
	if m.Stage == StageRevoke && !m.Splits() {
		// The source may have stopped accepting writes already: a new epoch
		// tells it to start again.
		d.lead(w, m.From)
	}
	// A target that is in-sync stays when another replica was lost meanwhile.
	if spare := m.Stage == StagePrepare || w.InSync() > d.next.Config.ReplicationFactor; spare && !m.Role {
		w.dropReplica(m.To)
	}
	return changed()
}

func (c Ack) apply(d *draft) Outcome {
	p, ok := d.find(c.Partition)
	if !ok {
		return missing("partition")
	}
	n := d.next.Node(c.Node)
	if n == nil || n.State != NodeActive || n.Incarnation != c.Incarnation {
		return conflict("another incarnation of the node, or it is down")
	}
	switch r := p.Replica(c.Node); {
	case c.Step == AckRevoked:
		return c.revoked(d, p)
	case c.Step != AckCopied && c.Step != AckFailed:
		return refuse("unknown step " + string(c.Step))
	case r == nil || r.State != ReplicaLearner || r.Session != c.Session:
		return conflict("another session")
	case c.Step == AckFailed:
		return c.failed(d)
	case p.Primary == "":
		// Whatever was copied came from a replica that has died since, and
		// may lack what the last in-sync one acknowledged afterwards.
		return conflict("the partition is offline")
	}
	d.copied(c.Partition, c.Node)
	return changed()
}

// copied makes the learner on the node in-sync, and takes the move that asked
// for it on.
func (d *draft) copied(partition int, node string) {
	w := d.partition(partition)
	r := w.Replica(node)
	r.State, r.Missed = ReplicaInSync, false
	if m := w.Move; m != nil && m.To == node && m.Stage == StagePrepare {
		switch m.From {
		case "":
			w.Move = nil
		case w.Primary:
			m.Stage = StageRevoke
		default:
			d.release(w, m)
		}
	}
}

// failed gives a learner's copy up, and with it the move that asked for it:
// the source is untouched.
func (c Ack) failed(d *draft) Outcome {
	if !printable(c.Detail, maxNoteBytes) {
		return refuse("Detail: use at most 256 printable bytes")
	}
	w := d.partition(c.Partition)
	r := w.Replica(c.Node)
	r.State, r.Problem = ReplicaError, c.Detail
	if m := w.Move; m != nil && m.To == c.Node && m.Stage == StagePrepare {
		w.Move = nil
		d.gaveUp()
	}
	return changed()
}

// revoked hands the primary role over: the old primary has stopped.
func (c Ack) revoked(d *draft, p *Partition) Outcome {
	m := p.Move
	if m == nil || m.Stage != StageRevoke || m.Session != c.Session || m.From != c.Node {
		return conflict("another move, or none")
	}
	if m.Splits() {
		return d.drained(c.Partition)
	}
	w := d.partition(c.Partition)
	m = w.Move
	d.lead(w, m.To)
	if m.Role {
		w.Move = nil
		return changed()
	}
	d.release(w, m)
	return changed()
}

// release lets a move's source go: it serves no more, and keeps its data
// until the move settles. A source that is down has nothing to wait for. One
// that is in-sync stays, and the move is over, when the partition still needs
// it because another replica was lost: add before remove.
func (d *draft) release(p *Partition, m *Move) {
	r := p.Replica(m.From)
	switch {
	case r == nil || !d.next.Active(m.From):
		p.dropReplica(m.From)
		p.Move = nil
	case r.State == ReplicaInSync && p.InSync() <= d.floor():
		p.Move = nil
	default:
		r.Problem = ""
		r.State, r.Session = ReplicaLeaving, d.index
		m.Stage = StageSettle
	}
}

// floor is the number of in-sync replicas below which no planned step goes:
// the replication factor, or the number of nodes that stay if that is less.
func (d *draft) floor() int { return max(1, min(d.next.Config.ReplicationFactor, d.next.Staying())) }
