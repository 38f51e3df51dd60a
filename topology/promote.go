package topology

// Leads counts the partitions that each node leads.
func (t *Topology) Leads() map[string]int {
	led := make(map[string]int, len(t.Nodes))
	for _, p := range t.Partitions {
		if p.Primary != "" {
			led[p.Primary]++
		}
	}
	return led
}

// primaries are the Leads. They are counted once per entry and kept by lead and unlead, so
// that an entry that fails many nodes does not count all partitions for each of them.
func (d *draft) primaries() map[string]int {
	if d.led == nil {
		d.led = d.next.Leads()
	}
	return d.led
}

func (d *draft) lead(p *Partition, node string) {
	d.unlead(p)
	p.Epoch++
	p.Primary = node
	p.PrimaryIncarnation = d.next.Node(node).Incarnation
	for i := range p.Replicas {
		p.Replicas[i].Position = Position{} // nobody waits any more
	}
	if d.led != nil {
		d.led[node]++
	}
}

func (d *draft) unlead(p *Partition) {
	if d.led != nil && p.Primary != "" {
		d.led[p.Primary]--
	}
	p.Primary, p.PrimaryIncarnation = "", 0
}

// promote makes the best in-sync replica primary. With
// no in-sync replica on an active node the partition stays offline, unless
// unclean allows it to lose writes.
func (d *draft) promote(p *Partition, unclean bool) {
	// A leaving replica was in-sync until its move: it knows more than a learner.
	from := []ReplicaState{ReplicaInSync, ReplicaLeaving, ReplicaLearner}
	if !unclean {
		from = from[:1]
	}
	for _, state := range from {
		best := d.next.Candidate(p, d.primaries(), func(r *Replica, n *Node) bool {
			return r.State == state && n.State == NodeActive
		})
		if best == nil {
			continue
		}
		if state != ReplicaInSync {
			d.makeOnlyInSync(p, best.ID)
		}
		d.lead(p, best.ID)
		d.demoteDown(p)
		// What learners have copied came from a primary that died, and lacks writes that only
		// the in-sync replicas are sure to hold; or from nobody, while the partition was offline.
		// An acknowledgement on its way must not make them in-sync.
		d.copyAnew(p, func(r Replica) bool { return r.State == ReplicaLearner })
		return
	}
}

// copyAnew makes replicas learners in a new session.
func (d *draft) copyAnew(p *Partition, which func(Replica) bool) {
	for i, r := range p.Replicas {
		if which(r) {
			p.Replicas[i].State, p.Replicas[i].Session = ReplicaLearner, d.index
		}
	}
}

// reopen gives an offline partition a primary, if one is there to serve it. Of
// the in-sync replicas that are back the newest serves, and the others copy from
// it: who has less than it had confirmed has lost its memory. That waits until
// all are back and have told, unless now says not to.
func (d *draft) reopen(p *Partition, now, unclean bool) {
	back := d.next.Live(p)
	told := count(p.Replicas, func(r Replica) bool {
		return r.State == ReplicaInSync && r.Position.Told && d.next.Active(r.Node)
	})
	if all := p.InSync(); back > 0 && all > 1 && told < all && !now {
		return
	}
	if d.promote(p, unclean); back == 0 || p.Primary == "" {
		return
	}
	d.copyAnew(p, func(r Replica) bool { return r.State == ReplicaInSync && r.Node != p.Primary })
}

// demoteDown ends the standing of in-sync replicas on nodes that are down, now
// that the partition has a primary: it acknowledges writes without them. While
// there is none, each of them holds every acknowledged write and may serve as
// soon as it is back.
func (d *draft) demoteDown(p *Partition) {
	d.copyAnew(p, func(r Replica) bool { return r.State == ReplicaInSync && !d.next.Active(r.Node) })
}

// Candidate returns the node that should lead the partition, of those with a replica that may: the
// one whose copy is the newest, where that is known, and of those the one that leads the
// fewest partitions for its weight; one that should lead nothing is taken only
// when there is no other. Ties go by node order rotated with the partition's
// index, so that a dead node's partitions spread over all its peers. nil when nobody may.
func (t *Topology) Candidate(p *Partition, led map[string]int, may func(*Replica, *Node) bool) *Node {
	var best *Node
	var reaches Position
	for k := range p.Replicas {
		r := &p.Replicas[(k+p.Index)%len(p.Replicas)]
		n := t.Node(r.Node)
		if n == nil || !may(r, n) {
			continue
		}
		order := r.Position.Compare(reaches)
		switch {
		case best == nil, order > 0:
			best, reaches = n, r.Position
		case order < 0:
		case n.MayLead() && !best.MayLead():
			best = n
		case n.MayLead() != best.MayLead():
		// (led+1)/weight compared without division; MaxPartitions * MaxWeight
		// needs 36 bits.
		case int64(led[n.ID]+1)*int64(best.Weight) < int64(led[best.ID]+1)*int64(n.Weight):
			best = n
		}
	}
	return best
}

// makeOnlyInSync declares a replica the new truth after an unclean promotion:
// the other replicas must copy from it.
func (d *draft) makeOnlyInSync(p *Partition, node string) {
	if p.Replica(node).State != ReplicaInSync {
		p.Losses++
	}
	d.copyAnew(p, func(r Replica) bool { return r.State == ReplicaInSync })
	r := p.Replica(node)
	r.State, r.Missed, r.Session = ReplicaInSync, false, d.index
}
