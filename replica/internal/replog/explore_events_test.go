package replog

import (
	"fmt"
	"slices"
)

// everything is more than the changes of any history.
const everything = 1 << 20

// events calls yield with everything that can happen next.
func (m *model) events(x mutant, yield func(string, *model)) {
	m.commits(x, yield)
	for i := range m.nodes {
		if !m.nodes[i].up {
			continue
		}
		m.learns(i, x, yield)
		m.writes(i, yield)
		m.exchanges(i, x, yield)
		if m.left.crashes > 0 {
			c := m.clone()
			c.left.crashes--
			n := &c.nodes[i]
			n.up = false
			if m.left.memory {
				n.disk = nil
			}
			for k := range c.nodes { // what it has sent may arrive still
				c.appends[k][i], c.answers[k][i], c.copies[k][i] = nil, nil, nil
			}
			yield(name(i)+" dies", c)
			if x == keepsPlace {
				c := c.clone()
				c.restart(i, m.nodes[i].version, x)
				yield(name(i)+" dies and returns before anybody notices", c)
			}
		}
	}
}

// restart begins a node's next life with what its disk has.
func (m *model) restart(i, version int, x mutant) {
	n := &m.nodes[i]
	state := n.state
	*n = modelNode{
		up: true, version: version, disk: n.disk, r: New(name(i), NewLog(Place{}, slices.Clip(n.disk))), from: -1,
	}
	if m.left.lag > 0 && !m.left.memory && len(state) > 0 { // one with a disk of its own
		n.restore(state)
	}
	m.setView(i, x)
}

// learns has a node apply the next version of the topology.
func (m *model) learns(i int, x mutant, yield func(string, *model)) {
	n := &m.nodes[i]
	if n.version == len(m.log)-1 {
		return
	}
	c := m.clone()
	was, is := &m.log[n.version], &m.log[n.version+1]
	event := fmt.Sprintf("%s applies %+v", name(i), *is)
	if planned := was.heir >= 0 && was.heir == is.primary && is.copies[i].active; planned && was.primary == i &&
		n.r.Leads() == was.epoch && n.own > n.r.Commit() {
		event = fmt.Sprintf("!a planned move ends change %d of %s without an answer", n.own, name(i))
	}
	c.nodes[i].version++
	c.setView(i, x)
	yield(event, c)
}

// writes has a primary propose, and a disk take what there is.
func (m *model) writes(i int, yield func(string, *model)) {
	if m.left.writes > 0 {
		c := m.clone()
		if p, err := c.nodes[i].r.Propose([]byte{'0' + byte(m.left.writes)}); err == nil {
			c.left.writes--
			c.nodes[i].own = p.Index
			yield(fmt.Sprintf("%s proposes %d at %v", name(i), m.left.writes, p), c)
		}
	}
	if r := m.nodes[i].r; r.written < r.log.Last().Index {
		c := m.clone()
		c.sync(i)
		yield(name(i)+"'s disk has "+text(c.nodes[i].disk), c)
	}
}

func (m *model) sync(i int) {
	n := &m.nodes[i]
	b := n.r.Unwritten()
	for _, e := range b.Entries {
		n.disk = append(slices.Clip(n.disk[:e.Index-1]), e)
	}
	n.r.Stored(b)
}

// exchanges has a node send to others, answer, and receive what was late.
func (m *model) exchanges(i int, x mutant, yield func(string, *model)) {
	for k := range m.nodes {
		if m.nodes[i].r.mark != 0 && m.nodes[k].up {
			c := m.clone()
			if a, ok := c.nodes[i].r.Append(name(k), everything); ok {
				event := fmt.Sprintf("%s sends %s after %v to %s, commit %d",
					name(i), text(a.Entries), a.Prev, name(k), a.Commit)
				if c.left.late > 0 && m.appends[i][k] == nil {
					c := c.clone()
					c.left.late--
					c.appends[i][k] = &a
					yield(event+", slowly", c)
				}
				c.accepts(k, i, a, event, x, yield)
			}
			m.copiesTo(k, i, yield)
		}
		if s := m.copies[k][i]; s != nil {
			c := m.clone()
			c.copies[k][i] = nil
			c.restores(i, s)
			yield(fmt.Sprintf("%s receives a copy of %s from %s at last", name(i), text(s.state), name(k)), c)
		}
		if a := m.appends[k][i]; a != nil {
			c := m.clone()
			c.appends[k][i] = nil
			c.accepts(i, k, *a, fmt.Sprintf("%s receives %s after %v from %s at last",
				name(i), text(a.Entries), a.Prev, name(k)), x, yield)
		}
		if s := m.answers[k][i]; s != nil {
			c := m.clone()
			c.answers[k][i] = nil
			c.hears(i, k, *s, x)
			yield(fmt.Sprintf("%s hears from %s at last: %+v", name(i), name(k), *s), c)
		}
	}
	n := &m.nodes[i]
	if k := n.from; k >= 0 && (n.r.stored == n.r.log.Last().Index || x == unsynced) {
		c := m.clone()
		c.nodes[i].from = -1
		s := c.nodes[i].r.Standing()
		if x == unsynced {
			s.Stored = n.r.Last()
		}
		event := fmt.Sprintf("%s tells %s %+v", name(i), name(k), s)
		if c.left.late > 0 && m.answers[i][k] == nil {
			c := c.clone()
			c.left.late--
			c.answers[i][k] = &s
			yield(event+", slowly", c)
		}
		c.hears(k, i, s, x)
		yield(event, c)
	}
}

// copiesTo has node i bring node k a copy of its state.
func (m *model) copiesTo(k, i int, yield func(string, *model)) {
	session, behind := m.nodes[i].r.Behind(name(k))
	if !behind {
		return
	}
	s := &snapshot{session, m.nodes[i].state}
	event := fmt.Sprintf("%s copies %s to %s", name(i), text(s.state), name(k))
	if m.left.late > 0 && m.copies[i][k] == nil {
		c := m.clone()
		c.left.late--
		c.copies[i][k] = s
		yield(event+", slowly", c)
	}
	c := m.clone()
	c.restores(k, s)
	c.nodes[i].r.Lost(name(k))
	yield(event, c)
}

// restores has a node take a copy.
func (m *model) restores(i int, s *snapshot) {
	if n := &m.nodes[i]; n.r.Wants(s.session, s.state[len(s.state)-1].Place) {
		n.restore(s.state)
	}
}

// restore has the log go on from a state. In this model that has the log before it as well.
func (n *modelNode) restore(state []Entry) {
	n.r.Restore(state[len(state)-1].Place)
	if n.state = state; n.r.log.base != (Place{}) {
		n.r.log, n.disk = NewLog(Place{}, state), state
	}
}

// hears brings a replica's answer to node i.
func (m *model) hears(i, from int, s Standing, x mutant) {
	if !m.nodes[i].up {
		return
	}
	r := m.nodes[i].r
	if f := r.follower(name(from)); f != nil && x == anySession {
		s.Session = f.Session
	}
	r.Heard(name(from), s)
	m.spoil(r, x)
}

// spoil breaks the commit rule.
func (m *model) spoil(r *Replica, x mutant) {
	if r.mark == 0 {
		return
	}
	most := uint64(0)
	for i := range r.followers {
		f := &r.followers[i]
		if most = max(most, f.match); x == learnersLater {
			f.counts = f.InSync
		}
	}
	switch r.advance(); x {
	case majority:
		r.commit = max(r.commit, min(r.stored, most))
	case noBound:
		r.alone = r.stored
	}
}

// accepts brings an Append to node i. A refusal is heard at once.
func (m *model) accepts(i, from int, a Append, event string, x mutant, yield func(string, *model)) {
	n := &m.nodes[i]
	if x == forgets {
		n.r.alone = 0
	}
	switch {
	case x == anyEpoch:
		a.Epoch = max(a.Epoch, n.r.epoch)
	case x == anySession:
		a.Session = n.r.view.Session
	case x == anyPlace && a.Prev.Index <= n.r.log.Last().Index:
		a.Prev = n.r.log.at(a.Prev.Index)
	}
	s, refused, err := n.r.Accept(a)
	if err != nil {
		event = "!" + err.Error()
	}
	if refused {
		m.hears(from, i, s, x)
	} else {
		n.from = from
	}
	yield(event, m)
}

// commits has the topology change: by its own decision, or on a primary's word.
func (m *model) commits(x mutant, yield func(string, *model)) {
	change := func(event string, cost int, f func(t *topology), then ...func(c *model)) {
		if m.left.entries < cost {
			return
		}
		c := m.clone()
		c.left.entries -= cost
		t := *m.now()
		f(&t)
		c.log = append(slices.Clip(c.log), t)
		for _, f := range then {
			f(c)
		}
		yield(event, c)
	}
	t, session := m.now(), uint64(len(m.log)+1)
	for i := range m.nodes {
		if i == 1 && m.left.two {
			continue
		}
		if t.copies[i].active {
			change(name(i)+" is failed over", 1, func(t *topology) { t.fail(i, session) }, func(c *model) {
				if t.primary == i {
					c.mayLose = m.left.lag
				}
			})
		} else {
			change(name(i)+" registers", 0, func(t *topology) {
				if t.copies[i].active = true; !t.copies[i].inSync || m.left.memory && !m.nodes[i].up {
					t.copies[i].session, t.copies[i].inSync = session, false
				}
				if t.primary < 0 && t.copies[i].inSync {
					t.promote(session)
				}
			}, func(c *model) {
				if !m.nodes[i].up { // it has applied everything when its next life begins
					c.restart(i, len(c.log)-1, x)
				}
			})
		}
	}
	if t.primary < 0 {
		return
	}
	p := t.primary
	r := m.nodes[p].r
	if t.heir >= 0 && m.nodes[p].up && r.Leads() == t.epoch && r.view.Revoked && (r.Drained() || x == noDrain) {
		change(name(p)+" hands over to "+name(t.heir), 0, func(t *topology) { t.lead(t.heir) })
	}
	for k := range m.nodes {
		if k != p && t.heir < 0 && t.copies[k].inSync && t.copies[k].active {
			change(name(p)+" is to hand over to "+name(k), 1, func(t *topology) { t.heir = k })
		}
	}
	if m.nodes[p].up && r.Leads() == t.epoch {
		m.marks(p, x, change, yield)
	}
}

// marks has a primary judge its replicas.
func (m *model) marks(
	p int, x mutant, change func(string, int, func(*topology), ...func(*model)), yield func(string, *model),
) {
	t, session, r := m.now(), uint64(len(m.log)+1), m.nodes[p].r
	if x == impatient {
		for i := range r.followers {
			c := m.clone()
			c.nodes[p].r.followers[i].counts = false
			c.nodes[p].r.advance()
			yield(name(p)+" goes on without "+r.followers[i].Node, c)
		}
	}
	ready := r.CaughtUp()
	for i := range r.followers {
		f := &r.followers[i]
		k := int(f.Node[0] - 'a')
		if t.copies[k].session != f.Session {
			continue
		}
		if early := x == tooEarly && f.counts || x == learnersLater && f.match >= r.commit; early && !f.InSync &&
			!slices.Contains(ready, f.Member) {
			ready = append(ready, f.Member)
		}
		if f.counts {
			change(fmt.Sprintf("%s has %s copy anew", name(p), f.Node), 1, func(t *topology) {
				if t.copies[k].inSync, t.copies[k].session = false, session; t.heir == k {
					t.lead(p) // the move is called off
				}
			})
		}
		if !t.copies[k].inSync && slices.Contains(ready, f.Member) {
			change(fmt.Sprintf("%s makes %s in-sync", name(p), f.Node), 0, func(t *topology) {
				t.copies[k].inSync = true
			})
		}
	}
}

func (t *topology) lead(i int) { t.epoch, t.primary, t.heir = t.epoch+1, i, -1 }

// fail ends what a node is to the partition.
func (t *topology) fail(i int, session uint64) {
	if t.copies[i].active = false; !t.copies[i].inSync {
		t.copies[i].session = session
	}
	if t.heir == i {
		t.lead(t.primary)
	}
	if t.primary == i {
		t.primary, t.heir = -1, -1
		t.promote(session)
	} else if t.primary >= 0 {
		t.outpace(session)
	}
}

// promote gives the partition a primary if an in-sync replica is there.
func (t *topology) promote(session uint64) {
	for i := range slices.Backward(t.copies[:]) { // a learner that became in-sync first
		if c := t.copies[i]; c.inSync && c.active {
			t.lead(i)
			t.outpace(session)
			for k := range t.copies {
				if !t.copies[k].inSync {
					t.copies[k].session = session
				}
			}
			return
		}
	}
}

// outpace ends the standing of those that the primary goes on without.
func (t *topology) outpace(session uint64) {
	for i, c := range t.copies {
		if c.inSync && !c.active {
			t.copies[i].inSync, t.copies[i].session = false, session
		}
	}
}
