package topology

import (
	"maps"
	"slices"
)

func (c RegisterNode) apply(d *draft) Outcome {
	n := c.Node
	if !d.next.Founded() {
		return conflict("the cluster is not founded")
	}
	if err := n.Validate(); err != nil {
		return refuse(err.Error())
	}
	if _, err := d.next.Misfit(&n); err != nil {
		return refuse(err.Error())
	}
	n.Weight = max(n.Weight, 1)
	n.State, n.Reason = NodeActive, ""
	n.StateIndex, n.Since = d.index, d.at
	n.Intent, n.WeightSet, n.Restart, n.Flapping, n.Unreached = IntentNone, false, 0, false, false
	n.Services, n.Stores, n.Begun = maps.Clone(n.Services), slices.Clone(n.Stores), nil
	if other := d.next.NodeByUUID(n.UUID); other != nil && other.ID != n.ID {
		return refuse("uuid belongs to node " + other.ID)
	}
	old := d.next.Node(n.ID)
	switch {
	case c.Leaving && (old == nil || old.UUID != n.UUID):
		return missing("node")
	case old == nil:
		if len(d.next.Nodes) >= MaxNodes {
			return refuse("the cluster is full")
		}
	case old.UUID != n.UUID:
		if old.State != NodeDown {
			return refuse("node id " + n.ID + " is in use at " + old.RaftAddr)
		}
		d.forgetReplicas(old.ID, false)
	case n.Incarnation < old.Incarnation:
		return conflict("a higher incarnation is registered")
	case n.Incarnation == old.Incarnation && old.State == NodeActive:
		n.keepOrders(old)
		if old.SameRecord(&n) {
			return unchanged("already registered")
		}
		n.StateIndex, n.Since, n.Restart, n.Unreached = old.StateIndex, old.Since, old.Restart, old.Unreached
		d.putNode(&n)
		return changed()
	case old.State == NodeActive:
		// A higher incarnation answers before anybody noticed the death of the
		// older one: fail over first, so that an epoch names one incarnation.
		d.fail([]FailNode{{Node: old.ID, Reason: DownRestarted}})
	}
	empty := false
	if old != nil && old.UUID == n.UUID {
		n.keepOrders(old)
		empty = n.Volatile && n.Incarnation > old.Incarnation
	}
	d.putNode(&n)
	d.requireStores(c.Node.Begun)
	d.welcome(&n, c.Tells, empty)
	return changed()
}

// keepOrders takes over what operators and the leader have decided about a
// node, which its own registration cannot change.
func (n *Node) keepOrders(old *Node) {
	n.Intent, n.Flapping = old.Intent, old.Flapping
	if old.WeightSet {
		n.WeightSet, n.Weight = true, old.Weight
	}
}

// welcome gives a node that came back its replicas as learners in a new
// session, and wakes the partitions that waited for it. Those of an empty node
// wait no more: it has nothing that they could wait for.
func (d *draft) welcome(n *Node, tells, empty bool) {
	for i, p := range d.next.Partitions {
		if p.Replica(n.ID) == nil {
			continue
		}
		w := d.partition(i)
		switch r := w.Replica(n.ID); {
		case r.State == ReplicaInSync && !empty:
			r.Position = Position{}
		case r.State == ReplicaInSync, r.State == ReplicaError:
			r.restart(d.index)
		default:
			r.Session, r.Missed = d.index, false
		}
		if w.Primary == "" {
			d.reopen(w, !tells, d.next.Config.AllowUncleanPromotion)
			d.resolveMove(w)
		}
	}
}

func (c TellPositions) apply(d *draft) Outcome {
	if n := d.next.Node(c.Node); n == nil || n.State != NodeActive || n.Incarnation != c.Incarnation {
		return conflict("another incarnation of the node, or it is down")
	}
	out := conflict("no partition waits for the node's positions")
	for _, i := range slices.Sorted(maps.Keys(c.Positions)) {
		p, ok := d.find(i)
		if !ok || !p.Asks(c.Node) {
			continue
		}
		w := d.partition(i)
		w.Replica(c.Node).Position = Position{
			Told: true, Epoch: c.Positions[i].Epoch, Sequence: c.Positions[i].Sequence,
		}
		d.reopen(w, false, false)
		d.resolveMove(w)
		out = changed()
	}
	return out
}

// Asks reports whether the partition waits for the node, which is active, to tell
// how far its copy reaches.
func (p *Partition) Asks(node string) bool {
	if p.Primary != "" {
		return false
	}
	r := p.Replica(node)
	return r != nil && r.State == ReplicaInSync && !r.Position.Told
}

func (c FailNode) apply(d *draft) Outcome { return FailNodes{Nodes: []FailNode{c}}.apply(d) }

// check says whether the node's incarnation can end.
func (c FailNode) check(d *draft) Outcome {
	n := d.next.Node(c.Node)
	switch {
	case n == nil:
		return missing("node")
	case n.UUID != c.UUID || n.Incarnation != c.Incarnation:
		return conflict("another incarnation is registered")
	case n.State == NodeDown:
		return unchanged("already down")
	case !printable(string(c.Reason), maxReasonBytes):
		return refuse("Reason: use at most 32 printable bytes")
	}
	return changed()
}

func (c FailNodes) apply(d *draft) Outcome {
	var over []FailNode
	out := conflict("no node is named")
	for _, f := range c.Nodes {
		if this := f.check(d); this.Changed() {
			over = append(over, f)
		} else {
			out = this
		}
	}
	if len(over) == 0 {
		return out
	}
	d.fail(over)
	return changed()
}

// fail commits the end of the incarnations of active nodes and fails their
// partitions over.
func (d *draft) fail(over []FailNode) {
	dead := make(map[string]bool, len(over))
	for _, f := range over {
		down := d.node(d.next.Node(f.Node))
		down.State, down.Reason, down.StateIndex, down.Since = NodeDown, f.Reason, d.index, d.at
		dead[f.Node] = true
	}
	for i, p := range d.next.Partitions {
		if !slices.ContainsFunc(p.Replicas, func(r Replica) bool { return dead[r.Node] }) {
			continue
		}
		w := d.partition(i)
		offline := w.Primary == ""
		if dead[w.Primary] {
			d.unlead(w)
		}
		for k := range w.Replicas {
			// Those that were in-sync keep their standing until somebody serves
			// without them: see demoteDown.
			if r := &w.Replicas[k]; dead[r.Node] && r.State != ReplicaInSync {
				r.Session = d.index
			}
		}
		switch {
		case offline: // a death brings nobody back
		case w.Primary == "":
			d.promote(w, d.next.Config.AllowUncleanPromotion && !d.returning(w))
		default:
			d.demoteDown(w)
		}
		d.resolveMove(w)
	}
}

// returning reports whether an in-sync replica of the partition is on a node
// that has restarted and registers in a moment: nothing is unclean yet.
func (d *draft) returning(p *Partition) bool {
	return slices.ContainsFunc(p.Replicas, func(r Replica) bool {
		return r.State == ReplicaInSync && d.next.Node(r.Node).Reason == DownRestarted
	})
}

// resolveMove ends a move that lost what its stage stands on, after a node
// died, was wiped, or was promoted; any other move goes on.
func (d *draft) resolveMove(p *Partition) {
	m := p.Move
	if m == nil || d.next.lacks(p) == "" {
		return
	}
	p.Move = nil
	gone := m.From // a source that was to go anyway; of a revoked one promote has chosen the successor
	switch {
	case m.Stage == StageSettle:
		if r := p.Replica(gone); r != nil && r.State == ReplicaLeaving {
			p.dropReplica(gone)
		}
		return
	case m.Stage == StagePrepare:
		if gone = m.To; d.next.Active(gone) {
			gone = ""
		}
	case p.Primary == m.From:
		// The target died. The source may have stopped accepting writes
		// already: a new epoch tells it to start again.
		d.lead(p, m.From)
		gone = m.To
	}
	d.gaveUp()
	if r := p.Replica(gone); !m.Role && r != nil && r.State == ReplicaLearner {
		p.dropReplica(gone)
	}
}

// forgetReplicas drops every replica of a node whose data is gone. accepted
// says that an operator has accepted what is lost with it.
func (d *draft) forgetReplicas(id string, accepted bool) {
	for i, p := range d.next.Partitions {
		if p.Replica(id) == nil {
			continue
		}
		w := d.partition(i)
		w.dropReplica(id)
		if w.Primary == "" {
			d.reopen(w, false, accepted && w.InSync() == 0 || d.next.Config.AllowUncleanPromotion)
		}
		d.resolveMove(w)
		w.Lost = w.Lost || accepted && len(w.Replicas) == 0
	}
}
