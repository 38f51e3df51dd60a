package replog

import (
	"bytes"
	"fmt"
	"math"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// This file models one partition on a small cluster. It drives Replica as package engine does.

const (
	maxNodes  = 3
	nodeNames = "abc"
	// window allows two unacknowledged entries.
	window = 2 * EntryOverhead
)

// scenario is the initial state of a cluster, and the limits of its histories.
type scenario struct {
	nodes, learners, minInSync int
	// maxBytes limits the entries of an Append.
	maxBytes          int
	proposals, faults int
}

// topology is one version of the control plane's state.
type topology struct {
	epoch    uint64
	primary  int
	sessions [maxNodes]uint64
	inSync   [maxNodes]bool
	// losses counts the unclean promotions. Each one starts a new sequence of committed entries.
	losses int
}

// history is a log from index 1, including the trimmed entries. It is immutable.
type history []Entry

func (h history) startsWith(prefix history) bool {
	equal := func(a, b Entry) bool { return a.Position == b.Position && bytes.Equal(a.Data, b.Data) }
	return len(h) >= len(prefix) && slices.EqualFunc(h[:len(prefix)], prefix, equal)
}

type node struct {
	replica Replica
	version int // index of the topology that the node has applied
	// writing is what the disk holds after the write in flight, or nil.
	applied, disk, writing history
	// ackTo is the node that has sent the last current Append.
	ackTo  int
	ackDue bool
	// checkedCommit is the commit index at the last check.
	checkedCommit uint64
}

// history returns the node's log up to an index that is not below its base.
func (n *node) history(through uint64) history {
	base := n.replica.Log().Base().Index
	return slices.Concat(n.applied[:base], n.replica.Log().Entries(base, through, math.MaxInt))
}

// message is an Append, an Ack, or a snapshot for a session.
type message struct {
	from, to int
	append   *Append
	ack      *Ack
	snapshot history
	session  uint64
}

type cluster struct {
	scenario
	topologies []topology
	node       [maxNodes]node
	delayed    []message
	// committed has the longest committed history for each value of topology.losses.
	committed []history
}

func newCluster(s scenario) *cluster {
	t := topology{epoch: 1}
	for i := range s.nodes {
		t.sessions[i] = 1
		t.inSync[i] = i < s.nodes-s.learners
	}
	c := &cluster{scenario: s, topologies: []topology{t}, committed: []history{nil}}
	for i := range s.nodes {
		c.setView(i, 0)
	}
	return c
}

func (c *cluster) clone() *cluster {
	clone := *c
	clone.topologies = slices.Clip(c.topologies)
	clone.delayed = slices.Clone(c.delayed)
	clone.committed = slices.Clone(c.committed)
	for i := range c.nodes {
		r := &clone.node[i].replica
		r.log = r.log.Clone()
		r.followers = slices.Clone(r.followers)
		for k, f := range r.followers {
			r.followers[k] = new(*f)
		}
	}
	return &clone
}

func (c *cluster) latest() topology { return c.topologies[len(c.topologies)-1] }

func (c *cluster) follower(i, k int) *Follower {
	for _, f := range c.node[i].replica.Followers() {
		if f.Node == nodeNames[k:k+1] {
			return f
		}
	}
	return nil
}

// event is one step of a history. It concerns node, and possibly peer.
type event struct {
	name       string
	node, peer int
	// fault means that the event counts against scenario.faults.
	fault bool
	run   func(c *cluster, node, peer int)
}

func (e event) String() string {
	if e.node == e.peer {
		return fmt.Sprintf("%c: %s", nodeNames[e.node], e.name)
	}
	return fmt.Sprintf("%c to %c: %s", nodeNames[e.node], nodeNames[e.peer], e.name)
}

// events returns everything that can happen next.
func (c *cluster) events() []event {
	var events []event
	var i, k int
	step := func(enabled bool, name string, run func(*cluster, int, int)) {
		if enabled {
			events = append(events, event{name: name, node: i, peer: k, run: run})
		}
	}
	fault := func(enabled bool, name string, run func(*cluster, int, int)) {
		if enabled && c.faults > 0 {
			events = append(events, event{name: name, node: i, peer: k, fault: true, run: run})
		}
	}
	send := func(enabled bool, name string, next func(*cluster, int, int) message) {
		if !enabled {
			return
		}
		step(true, name, func(c *cluster, i, k int) { c.deliver(next(c, i, k)) })
		// A lost message is one that stays delayed.
		fault(true, name+" (delayed)", func(c *cluster, i, k int) { c.delayed = append(c.delayed, next(c, i, k)) })
	}

	t := c.latest()
	for i = range c.nodes {
		k = i
		n := &c.node[i]
		r := &n.replica
		step(n.version < len(c.topologies)-1, "apply topology", (*cluster).applyNextTopology)
		step(r.IsPrimary() && c.proposals > 0, "propose", (*cluster).propose)
		step(n.writing == nil && r.Written() < r.Log().Last().Index, "start write", (*cluster).startWrite)
		step(n.writing != nil, "finish write", (*cluster).finishWrite)
		fault(r.Log().Base().Index < uint64(len(n.applied)), "trim", (*cluster).trim)
		fault(true, "crash", (*cluster).crash)
		fault(i != t.primary, "lose disk", (*cluster).loseDisk)
		fault(i != t.primary, "evict", (*cluster).evict)
		fault(i != t.primary && t.inSync[i], "become primary", (*cluster).failOver)
		fault(!t.inSync[i], "become primary uncleanly", (*cluster).failOverUncleanly)
		for k = range c.nodes {
			send(n.ackDue && n.ackTo == k, "Ack", (*cluster).nextAck)
			f := c.follower(i, k)
			if f == nil {
				continue
			}
			send(r.HasEntriesFor(f, r.log.Last().Index, window) || r.HasCommitFor(f), "Append", (*cluster).nextAppend)
			send(f.State == NeedsSnapshot && uint64(len(n.applied)) >= r.Mark(), "snapshot", (*cluster).nextSnapshot)
			fault(!f.probeDue, "probe", (*cluster).probe)
			step(!f.Required, "require", (*cluster).require)
			step(c.canPromote(i, k), "promote", (*cluster).promote)
		}
	}
	for index, m := range c.delayed {
		i, k = m.from, m.to
		step(true, "deliver delayed message", func(c *cluster, _, _ int) {
			c.delayed = slices.Delete(c.delayed, index, index+1)
			c.deliver(m)
		})
	}
	return events
}

// apply runs an event and checks the new state.
func (c *cluster) apply(e event) error {
	if e.fault {
		c.faults--
	}
	e.run(c, e.node, e.peer)
	return c.check()
}

func (c *cluster) setView(i, version int) {
	t := c.topologies[version]
	view := View{Epoch: t.epoch, Primary: t.primary == i, Session: t.sessions[i], MinInSync: c.minInSync}
	for k := range c.nodes {
		if k != i {
			view.Members = append(view.Members, Member{nodeNames[k : k+1], t.sessions[k], t.inSync[k]})
		}
	}
	c.node[i].version = version
	c.node[i].replica.SetView(view)
}

func (c *cluster) applyNextTopology(i, _ int) { c.setView(i, c.node[i].version+1) }

func (c *cluster) propose(i, _ int) {
	c.node[i].replica.Propose(wire.AppendInt(nil, c.proposals))
	c.proposals--
}

func (c *cluster) startWrite(i, _ int) {
	n := &c.node[i]
	written, last := n.replica.Written(), n.replica.Log().Last().Index
	n.writing = slices.Concat(n.disk[:written], n.replica.Log().Entries(written, last, math.MaxInt))
	n.replica.MarkWritten(last)
}

func (c *cluster) finishWrite(i, _ int) {
	n := &c.node[i]
	n.disk = n.writing
	n.writing = nil
	n.ackDue = n.ackTo != i && !n.replica.IsPrimary()
	n.replica.MarkStored()
}

func (c *cluster) trim(i, _ int)    { c.node[i].replica.Trim(math.MaxUint64) }
func (c *cluster) probe(i, k int)   { c.node[i].replica.Probe(c.follower(i, k)) }
func (c *cluster) require(i, k int) { c.node[i].replica.Require(c.follower(i, k)) }

// crash restarts a node from its disk. The new process starts at the latest topology, and a primary
// starts a new epoch.
func (c *cluster) crash(i, _ int) {
	if c.latest().primary == i {
		c.failOver(i, i)
	}
	n := &c.node[i]
	base := n.replica.Log().Base()
	log := NewLog(base)
	log.Replace(base, n.disk[base.Index:])
	commit := uint64(len(n.applied))
	*n = node{replica: *New(log, commit), applied: n.applied, disk: n.disk, ackTo: i, checkedCommit: commit}
	c.setView(i, len(c.topologies)-1)
}

func (c *cluster) loseDisk(i, _ int) {
	c.evict(i, i)
	c.node[i] = node{}
	c.crash(i, i)
}

func (c *cluster) evict(i, _ int) {
	t := c.latest()
	t.inSync[i] = false
	t.sessions[i]++
	c.topologies = append(c.topologies, t)
}

func (c *cluster) failOver(i, _ int) {
	t := c.latest()
	t.epoch++
	t.primary = i
	c.topologies = append(c.topologies, t)
}

func (c *cluster) failOverUncleanly(i, _ int) {
	t := c.latest()
	t.epoch++
	t.primary = i
	t.losses++
	for k := range c.nodes {
		t.inSync[k] = k == i
		t.sessions[k]++
	}
	c.topologies = append(c.topologies, t)
	c.committed = append(c.committed, nil)
}

// canPromote reports whether primary i asks to promote learner k, and the control plane agrees.
func (c *cluster) canPromote(i, k int) bool {
	t, r, f := c.latest(), &c.node[i].replica, c.follower(i, k)
	return r.CanPromote(f) && t.epoch == r.Epoch() && t.sessions[k] == f.Session && !t.inSync[k]
}

func (c *cluster) promote(_, k int) {
	t := c.latest()
	t.inSync[k] = true
	c.topologies = append(c.topologies, t)
}

func (c *cluster) nextAppend(i, k int) message {
	r := c.node[i].replica
	m, _ := r.NextAppend(c.follower(i, k), r.log.Last().Index, window, c.maxBytes)
	return message{from: i, to: k, append: &m}
}

func (c *cluster) nextAck(i, k int) message {
	c.node[i].ackDue = false
	return message{from: i, to: k, ack: new(c.node[i].replica.Ack())}
}

func (c *cluster) nextSnapshot(i, k int) message {
	c.probe(i, k)
	return message{from: i, to: k, snapshot: c.node[i].applied, session: c.follower(i, k).Session}
}

func (c *cluster) deliver(m message) {
	n := &c.node[m.to]
	r := &n.replica
	switch {
	case m.ack != nil:
		if f := c.follower(m.to, m.from); f != nil {
			r.HandleAck(f, m.ack)
		}
	case m.append != nil && r.IsCurrent(m.append):
		rejection := r.HandleAppend(m.append)
		n.ackTo = m.from
		n.ackDue = n.ackDue || m.append.Probe
		if rejection != nil {
			reply := c.nextAck(m.to, m.from)
			reply.ack.Rejection = rejection
			c.deliver(reply)
		} else if len(m.append.Entries) > 0 && r.Stored() == r.Log().Last().Index {
			n.ackDue = true // The disk has the entries already, so no write triggers the Ack.
		}
	case m.snapshot != nil && r.AcceptsSnapshot(m.session, m.snapshot[len(m.snapshot)-1].Position):
		r.Restore(m.snapshot[len(m.snapshot)-1].Position)
		n.applied = m.snapshot
		n.disk = m.snapshot
		if n.writing != nil {
			n.writing = m.snapshot
		}
	}
}

// check applies the committed entries, and returns an error if the state violates a guarantee.
func (c *cluster) check() error {
	for i := range c.nodes {
		if err := c.checkNode(&c.node[i]); err != nil {
			return fmt.Errorf("node %c: %w", nodeNames[i], err)
		}
	}
	t := c.latest()
	committed := c.committed[t.losses]
	for i := range c.nodes {
		n := &c.node[i]
		if t.inSync[i] && !n.disk.startsWith(committed) {
			return fmt.Errorf("in-sync node %c has stored %v, but %v is committed", nodeNames[i], n.disk, committed)
		}
		// Only the primary of the latest epoch has a lease.
		r := &n.replica
		serves := r.IsPrimary() && r.Epoch() == t.epoch && r.Commit() >= r.Mark()
		if serves && !n.applied.startsWith(committed) {
			return fmt.Errorf("node %c serves %v, but %v is committed", nodeNames[i], n.applied, committed)
		}
	}
	return nil
}

func (c *cluster) checkNode(n *node) error {
	r := &n.replica
	own := n.history(r.Commit())
	if !own.startsWith(n.applied) {
		return fmt.Errorf("applied %v, but now has committed %v", n.applied, own)
	}
	n.applied = own[:min(r.Commit(), r.Stored())]
	advanced := r.Commit() > n.checkedCommit
	n.checkedCommit = r.Commit()
	if t := c.topologies[n.version]; advanced && r.IsPrimary() {
		if r.Commit() > r.Mark() && r.InSync() < c.minInSync {
			return fmt.Errorf("committed %v with %d in-sync replicas", own, r.InSync())
		}
		if own.startsWith(c.committed[t.losses]) {
			c.committed[t.losses] = own
		}
	}
	if !slices.ContainsFunc(c.committed, func(h history) bool { return h.startsWith(own) }) {
		return fmt.Errorf("committed %v, but the primaries have committed %v", own, c.committed)
	}
	return nil
}

// checkRecovery stops all faults and loses the delayed messages. It returns an error unless every
// node then joins the in-sync set and applies the primary's whole log. It modifies the cluster.
func (c *cluster) checkRecovery() error {
	const maxSteps = 1000
	c.faults = 0
	c.proposals = 0
	c.delayed = nil
	primary := c.latest().primary
	for i := range c.nodes {
		c.setView(i, len(c.topologies)-1)
	}
	for _, f := range c.node[primary].replica.Followers() {
		if f.State == Replicating {
			c.node[primary].replica.Probe(f)
		}
	}
	if err := c.check(); err != nil {
		return err
	}
	for step := 0; ; step++ {
		events := c.recoveryEvents()
		if len(events) == 0 {
			break
		}
		if step == maxSteps {
			return fmt.Errorf("the cluster is still busy after %d steps: %v", step, events)
		}
		if err := c.apply(events[0]); err != nil {
			return err
		}
	}
	want := c.node[primary].history(c.node[primary].replica.Log().Last().Index)
	for i := range c.nodes {
		if got := c.node[i].applied; !c.latest().inSync[i] || !got.startsWith(want) {
			return fmt.Errorf("node %c stays at %v in %+v, want in-sync at %v", nodeNames[i], got, c.latest(), want)
		}
	}
	return nil
}

// recoveryEvents returns the next events under the engine's policy. The primary requires a learner
// only after it has caught up, and evicts a required follower that needs a snapshot.
func (c *cluster) recoveryEvents() []event {
	t := c.latest()
	for k := range c.nodes {
		if c.node[k].version < len(c.topologies)-1 {
			return []event{{name: "apply topology", node: k, peer: k, run: (*cluster).applyNextTopology}}
		}
	}
	for k := range c.nodes {
		if f := c.follower(t.primary, k); f != nil && f.Required && f.State == NeedsSnapshot {
			return []event{{name: "evict", node: k, peer: k, run: (*cluster).evict}}
		}
	}
	return slices.DeleteFunc(c.events(), func(e event) bool {
		return e.name == "require" && c.follower(e.node, e.peer).Match < c.node[e.node].replica.Log().Last().Index
	})
}

// appendKey appends an encoding that identifies the state.
func (c *cluster) appendKey(b []byte) []byte {
	numbers := func(values ...uint64) {
		for _, v := range values {
			b = wire.AppendUint(b, v)
		}
	}
	ints := func(values ...int) {
		for _, v := range values {
			b = wire.AppendInt(b, v)
		}
	}
	flags := func(values ...bool) {
		for _, v := range values {
			b = wire.AppendBool(b, v)
		}
	}
	histories := func(values ...history) {
		for _, h := range values {
			b = AppendEntries(b, Position{}, h)
		}
	}
	ints(c.proposals, c.faults, len(c.topologies), len(c.delayed))
	for _, t := range c.topologies {
		ints(t.primary, t.losses)
		numbers(t.epoch)
		numbers(t.sessions[:]...)
		flags(t.inSync[:]...)
	}
	histories(c.committed...)
	for _, m := range c.delayed {
		ints(m.from, m.to)
		numbers(m.session)
		histories(m.snapshot)
		flags(m.append != nil)
		if m.append != nil {
			b = m.append.AppendTo(b)
		} else if m.ack != nil {
			b = m.ack.AppendTo(b)
		}
	}
	for i := range c.nodes {
		n := &c.node[i]
		r := &n.replica
		ints(n.version, n.ackTo, len(r.followers))
		flags(n.ackDue)
		histories(n.applied, n.disk, n.writing, r.log.entries)
		numbers(r.log.base.Index, r.epoch, r.written, r.stored, r.commit, r.verified, r.mark)
		for _, f := range r.followers {
			numbers(uint64(f.State), f.Match, f.round, f.roundStart, f.sent, f.sentCommit)
			flags(f.Required, f.probeDue, f.guessing && !f.Required)
		}
	}
	return b
}
