package topology

import "slices"

// nodeFor finds the node that an operator's command names.
func (d *draft) nodeFor(id, uuid string) (*Node, Outcome) {
	n := d.next.Node(id)
	switch {
	case n == nil:
		return nil, missing("node")
	case uuid != "" && n.UUID != uuid:
		return nil, conflict("another node has the id by now")
	}
	return n, Outcome{}
}

func (c SetIntent) apply(d *draft) Outcome {
	n, out := d.nodeFor(c.Node, c.UUID)
	switch {
	case n == nil:
		return out
	case !c.Intent.valid():
		return refuse(`Intent: use "", cordon, drain or leave`)
	case n.Intent == c.Intent:
		return unchanged("the node has this intent already")
	case !d.next.successors(n, c.Intent):
		return conflict("there is no other node that could take over what it has")
	}
	d.node(n).Intent = c.Intent
	return changed()
}

// successors reports whether other nodes may take over what the node has. Whoever is
// told to leave may be one: when all are, nobody goes, since the cluster is stopped.
func (t *Topology) successors(n *Node, intent NodeIntent) bool {
	return !intent.drains() || slices.ContainsFunc(t.Nodes, func(other *Node) bool {
		return other.ID != n.ID && (other.Staying() || intent == IntentLeave && other.State == NodeActive)
	})
}

func (c SetWeight) apply(d *draft) Outcome {
	n, out := d.nodeFor(c.Node, c.UUID)
	switch {
	case n == nil:
		return out
	case c.Weight < 0 || c.Weight > MaxWeight:
		return refuse("Weight: use 1 to 1,000,000, or 0 to give it back to the node")
	case c.Weight == 0 && !n.WeightSet, c.Weight == n.Weight && n.WeightSet:
		return unchanged("the node has this weight already")
	}
	w := d.node(n)
	if w.WeightSet = c.Weight != 0; w.WeightSet {
		w.Weight = c.Weight
	}
	return changed()
}

func (c ExpectRestart) apply(d *draft) Outcome {
	n, out := d.nodeFor(c.Node, c.UUID)
	switch {
	case n == nil:
		return out
	case c.TTL < 0:
		return refuse("TTL: use a positive duration, or 0 to cancel")
	case n.Restart == c.TTL:
		return unchanged("the restart is expected already")
	case n.State != NodeActive && c.TTL > 0:
		return unchanged("the node is down already")
	}
	d.node(n).Restart = c.TTL
	return changed()
}

func (c SetFlapping) apply(d *draft) Outcome {
	n, out := d.nodeFor(c.Node, c.UUID)
	switch {
	case n == nil:
		return out
	case n.Flapping == c.Flapping:
		return unchanged("the node is marked so already")
	}
	d.node(n).Flapping = c.Flapping
	return changed()
}

func (c RemoveNode) apply(d *draft) Outcome {
	n, out := d.nodeFor(c.Node, c.UUID)
	if n == nil {
		return out
	}
	holds := d.next.Holds(c.Node)
	switch {
	case n.Staying():
		return refuse("the node is active: drain it first")
	case holds && !c.Force:
		return refuse("the node holds replicas: drain it first, or use Force on a node that will not come back")
	case holds && n.State != NodeDown:
		return refuse("the node is active and holds replicas: Force is for nodes that are down")
	}
	if holds {
		d.forgetReplicas(n.ID, true)
	}
	d.copyNodes()
	d.next.Nodes = slices.DeleteFunc(d.next.Nodes, func(m *Node) bool { return m.ID == c.Node })
	return changed()
}

func (c PauseMoves) apply(d *draft) Outcome {
	p := c.Pause
	switch {
	case !d.next.Founded():
		return conflict("the cluster is not founded")
	case p.Reason != PauseOperator && p.Reason != PauseMassFailure:
		return refuse("Reason: use operator or mass_failure")
	case !printable(p.Note, maxNoteBytes):
		return refuse("Note: use at most 256 printable bytes")
	case p.TTL < 0:
		return refuse("TTL: use a positive duration, or 0 for no end")
	}
	if old := d.next.Pause; old != nil {
		if p.Session = old.Session; p == *old || p.Reason == PauseMassFailure {
			return unchanged("paused already")
		}
	}
	p.Session = d.index
	d.next.Pause = &p
	return changed()
}

func (c ResumeMoves) apply(d *draft) Outcome {
	switch p := d.next.Pause; {
	case p == nil:
		return unchanged("not paused")
	case c.Session != 0 && p.Session != c.Session:
		return conflict("another pause")
	}
	d.next.Pause, d.next.Resumed = nil, d.index
	return changed()
}

func (c ResetReplica) apply(d *draft) Outcome {
	p, ok := d.find(c.Partition)
	if !ok {
		return missing("partition")
	}
	if r := p.Replica(c.Node); r == nil || r.State != ReplicaError {
		return conflict("the replica is not in error")
	}
	w := d.partition(c.Partition)
	w.Replica(c.Node).restart(d.index)
	return changed()
}

// restart makes a replica copy from the beginning.
func (r *Replica) restart(index uint64) {
	*r = Replica{Node: r.Node, State: ReplicaLearner, Session: index}
}

func (c MarkReplica) apply(d *draft) Outcome {
	p, ok := d.find(c.Partition)
	if !ok {
		return missing("partition")
	}
	r := p.Replica(c.Node)
	switch {
	case p.Primary == "" || p.Epoch != c.Epoch:
		return notPrimary("another epoch")
	case r == nil || r.Session != c.Session:
		return conflict("another session of the replica, or none")
	case c.Node == p.Primary:
		return refuse("the primary is in-sync by definition")
	case c.InSync && r.State == ReplicaLearner:
		if !d.next.Active(c.Node) {
			return conflict("the replica's node is down")
		}
		d.copied(c.Partition, c.Node)
		return changed()
	case !c.InSync && r.TakesWrites():
		// A learner that missed a write would come in-sync without it.
		w := d.partition(c.Partition)
		missed := w.Replica(c.Node)
		missed.restart(d.index)
		missed.Missed = true
		d.resolveMove(w)
		d.miss(c.Node)
		return changed()
	}
	return conflict("the replica is " + r.State.String())
}

func (c PromoteReplica) apply(d *draft) Outcome {
	p, ok := d.find(c.Partition)
	switch {
	case !ok:
		return missing("partition")
	case c.Version != 0 && p.Version != c.Version:
		return conflict("the partition changed since the plan")
	case p.Primary != "":
		return conflict("the partition has a primary: " + p.Primary)
	case p.Epoch == 0:
		return conflict("the partition was never placed")
	case c.Node != "" && !d.next.Active(c.Node):
		return refuse("node " + c.Node + " is down: start it, or name another")
	case c.Node != "" && p.Replica(c.Node) == nil && len(p.Replicas) > 0:
		return refuse("node " + c.Node + " holds no replica of the partition")
	case c.Node == "" && d.next.Live(p) == 0:
		return conflict("no in-sync replica is back")
	}
	w := d.partition(c.Partition)
	if c.Node != "" {
		if len(w.Replicas) == 0 { // every disk is lost: it starts anew, empty
			w.Lost = false
			w.addReplica(Replica{Node: c.Node, State: ReplicaLearner})
		}
		w.Replica(c.Node).Problem = ""
		d.makeOnlyInSync(w, c.Node)
	}
	d.reopen(w, true, false)
	d.resolveMove(w)
	return changed()
}

func (c EndRebalance) apply(d *draft) Outcome {
	r := d.next.Rebalance
	if r == nil || r.Done || r.Session != c.Session {
		return conflict("another rebalance, or none")
	}
	if slices.ContainsFunc(d.next.Partitions, func(p *Partition) bool { return p.Move != nil }) {
		return conflict("a move is under way")
	}
	w := d.rebalance()
	w.Done, w.Ended = true, d.at
	return changed()
}

// rebalance returns a writable copy of the rebalance that is recorded.
func (d *draft) rebalance() *Rebalance {
	if d.next.Rebalance == d.base.Rebalance {
		w := *d.base.Rebalance
		d.next.Rebalance = &w
	}
	return d.next.Rebalance
}

func (d *draft) moved(reason MoveReason, copies bool) {
	if r := d.next.Rebalance; r == nil || r.Done {
		d.next.Rebalance = &Rebalance{Session: d.index, Trigger: reason, Began: d.at}
	}
	w := d.rebalance()
	w.Moves++
	if copies {
		w.Copies++
	}
}

func (d *draft) gaveUp() {
	if r := d.next.Rebalance; r != nil && !r.Done {
		d.rebalance().Aborted++
	}
}
