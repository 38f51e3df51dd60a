package gossip

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// reportFor is how long a report counts: those of one crash come within
	// milliseconds of each other.
	reportFor = 5 * time.Second
	// maxRows bounds the table: ten times the largest cluster measured.
	maxRows = 10_000
)

// table is the member table. It is a pure state machine: events and the time
// go in, rows come out. now is on any clock that only moves forward.
type table struct {
	self   string
	rows   map[string]*row
	active map[string]uint64 // by node: the run that is committed as active
}

// row is one run of a node, and what speaks against it and others.
type row struct {
	member topology.Member
	// next is another run that is alive: it takes the place when this one is over. Until
	// then it may be that of a copied disk. The zero value is none.
	next  topology.Member
	ended map[topology.Crash]time.Duration // links that a kernel has ended → when that was told
}

// present reports whether gossip has not given the member up.
func (r *row) present() bool { return r.member.State == topology.MemberAlive }

// contested reports whether another run waits for the end of the one that has the row.
func (r *row) contested() bool { return r.next.Incarnation != 0 && r.present() }

func newTable(self topology.Member) *table {
	t := &table{self: self.UUID, rows: make(map[string]*row)}
	self.State, self.Evidence = topology.MemberAlive, topology.EvidenceNone
	t.rows[self.UUID] = &row{member: self}
	return t
}

// heard takes what memberlist says of an incarnation, and reports whether the
// table changed. m.State is alive, or dead for silence.
func (t *table) heard(m topology.Member) bool {
	if m.UUID == t.self || m.UUID == "" {
		return false
	}
	m.Evidence = topology.EvidenceNone
	if m.State == topology.MemberDead {
		m.Evidence = topology.EvidenceSilence
	}
	r, ok := t.rows[m.UUID]
	if !ok {
		if len(t.rows) >= maxRows {
			return false
		}
		t.rows[m.UUID] = &row{member: m}
		return true
	}
	if m.Incarnation != r.member.Incarnation {
		changed := r.another(m)
		return t.prefer(m.UUID) || changed
	}
	if m.Gone = r.member.Gone; r.member == m {
		return false
	}
	// What is final for an incarnation stays: a crash and a goodbye outweigh
	// the silence that follows them.
	final := r.member.Evidence == topology.EvidenceCrash || r.member.State == topology.MemberLeft
	if final && m.State != topology.MemberAlive {
		return false
	}
	r.member = m
	if m.State == topology.MemberAlive {
		r.refute(m.Incarnation)
	}
	r.succeed()
	return true
}

// another takes what memberlist says of a run that does not have the row.
func (r *row) another(m topology.Member) bool {
	switch {
	case m.Incarnation == r.member.Gone:
		return false // old news
	case m.State == topology.MemberAlive:
		r.next = m
	case m.Incarnation == r.next.Incarnation:
		r.next = topology.Member{}
	}
	return r.succeed()
}

// succeed gives the row to the next run if the one that has it is over.
func (r *row) succeed() bool {
	if r.present() || r.next.Incarnation == 0 {
		return false
	}
	r.next.Gone = r.member.Gone
	r.member, r.next = r.next, topology.Member{}
	return true
}

// commit takes the runs that are committed as active, by node.
func (t *table) commit(active map[string]uint64) {
	t.active = active
	for uuid := range active {
		t.prefer(uuid)
	}
}

// prefer gives the row to the run that is committed as active, if it is alive.
func (t *table) prefer(uuid string) bool {
	r, ok := t.rows[uuid]
	if !ok || r.next.Incarnation == 0 || r.next.Incarnation != t.active[uuid] {
		return false
	}
	r.next.Gone = r.member.Gone
	r.member, r.next = r.next, r.member
	return true
}

// refute forgets what was said against an incarnation.
func (r *row) refute(incarnation uint64) {
	maps.DeleteFunc(r.ended, func(w topology.Crash, _ time.Duration) bool { return w.Incarnation == incarnation })
	if r.member.Gone == incarnation {
		r.member.Gone = 0
	}
}

// left notes the goodbye of an incarnation.
func (t *table) left(uuid string, incarnation uint64) bool {
	r, ok := t.rows[uuid]
	if !ok || uuid == t.self || r.member.Gone == incarnation && r.member.State == topology.MemberLeft {
		return false
	}
	r.refute(incarnation)
	r.over(incarnation, topology.MemberLeft, topology.EvidenceNone)
	return true
}

// over notes that a run is gone for good.
func (r *row) over(incarnation uint64, state topology.MemberState, by topology.Evidence) {
	r.member.Gone = incarnation
	if r.next.Incarnation == incarnation {
		r.next = topology.Member{}
	}
	if r.member.Incarnation == incarnation {
		r.member.State, r.member.Evidence = state, by
		r.succeed()
	}
}

// answered notes that this very incarnation completed a handshake: whatever
// was said against it is refuted.
func (t *table) answered(uuid string, incarnation uint64) bool {
	r, ok := t.rows[uuid]
	if !ok || uuid == t.self {
		return false
	}
	was := r.member
	if was.Incarnation == incarnation && was.State == topology.MemberLeft {
		return false
	}
	r.refute(incarnation)
	if was.Incarnation == incarnation && was.Evidence == topology.EvidenceCrash {
		r.member.State, r.member.Evidence = topology.MemberAlive, topology.EvidenceNone
	}
	return r.member != was
}

// found notes that a run was found at its cluster port, which proves it: whatever
// gossip has heard of this node before counts for less. Of one that gossip has never
// heard of it says nothing, but where there was no room for it.
func (t *table) found(m topology.Member) bool {
	r, ok := t.rows[m.UUID]
	if m.UUID == t.self || !ok && len(t.rows) < maxRows {
		return false
	}
	if !ok {
		r = new(row)
		t.rows[m.UUID] = r
	}
	if r.member.Incarnation == m.Incarnation && r.member.State == topology.MemberLeft {
		return false // it is about to stop
	}
	r.refute(m.Incarnation)
	m.State, m.Evidence, m.Gone = topology.MemberAlive, topology.EvidenceNone, r.member.Gone
	changed := r.member != m
	r.member, r.next = m, topology.Member{}
	return changed
}

// crash takes a report. Two links that have ended make a death: both of this node's
// own, or of two witnesses.
func (t *table) crash(w topology.Crash, now time.Duration) bool {
	r, ok := t.rows[w.UUID]
	if !ok || w.UUID == t.self || w.Witness == w.UUID || r.member.Gone == w.Incarnation {
		return false
	}
	if _, known := t.rows[w.Witness]; !known {
		return false
	}
	if w.Witness != t.self {
		w.Link = 0 // all of another's are one: no node alone can say of another that it is gone
	}
	maps.DeleteFunc(r.ended, func(_ topology.Crash, at time.Duration) bool { return now-at > reportFor })
	if r.ended == nil {
		r.ended = make(map[topology.Crash]time.Duration)
	}
	r.ended[w] = now
	links := 0
	for other := range r.ended {
		if other.Incarnation == w.Incarnation {
			links++
		}
	}
	if links < 2 {
		return false
	}
	r.over(w.Incarnation, topology.MemberDead, topology.EvidenceCrash)
	return true
}

// forget drops the rows of nodes that are dead or left and no longer wanted.
func (t *table) forget(wanted func(uuid string) bool) {
	for uuid, r := range t.rows {
		if !r.present() && uuid != t.self && !wanted(uuid) {
			delete(t.rows, uuid)
		}
	}
}

func (t *table) members() []topology.Member {
	out := make([]topology.Member, 0, len(t.rows))
	for _, r := range t.rows {
		out = append(out, r.member)
	}
	slices.SortFunc(out, func(a, b topology.Member) int { return strings.Compare(a.UUID, b.UUID) })
	return out
}
