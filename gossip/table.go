package gossip

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

const (
	// reportTTL is how long a crash report counts. The reports of one crash arrive within milliseconds
	// of each other.
	reportTTL = 5 * time.Second
	// maxRows limits the table to ten times the largest cluster that was measured.
	maxRows = 10_000
	// linksToConfirm is how many links must end with EOF before an incarnation counts as crashed.
	linksToConfirm = 2
)

// table is the member table. It is a state machine that does no I/O and reads no clock. Callers pass
// the time from any monotonic clock. Methods that return a bool report whether a member changed.
type table struct {
	self   string
	rows   map[string]*row
	active map[string]uint64 // by UUID: the incarnation that the topology lists as active
}

// row holds a node's current incarnation and the crash reports about any of its incarnations.
type row struct {
	member topology.Member
	// next is another live incarnation, or the zero value. It replaces member when member is dead or
	// has left. Until then it may be a duplicate that runs from a copied data directory.
	next    topology.Member
	reports map[topology.CrashReport]time.Duration // crash reports and their arrival times
}

// alive reports whether the current incarnation is considered alive.
func (r *row) alive() bool { return r.member.State == topology.MemberAlive }

// contested reports whether another incarnation is waiting to replace the live current one.
func (r *row) contested() bool { return r.next.Incarnation != 0 && r.alive() }

func newTable(self topology.Member) *table {
	t := &table{self: self.UUID, rows: make(map[string]*row)}
	self.State, self.Evidence = topology.MemberAlive, topology.EvidenceNone
	t.rows[self.UUID] = &row{member: self}
	return t
}

// observe applies a memberlist event. m.State is either alive or dead.
func (t *table) observe(m topology.Member) bool {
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
		changed := r.observeOther(m, t.active[m.UUID])
		return t.preferActive(m.UUID) || changed
	}
	m.LastExited = r.member.LastExited
	if r.member == m {
		return false
	}
	// A crash or a leave is stronger evidence than the failed probes that follow it.
	exited := r.member.Evidence == topology.EvidenceCrash || r.member.State == topology.MemberLeft
	if exited && m.State != topology.MemberAlive {
		return false
	}
	r.member = m
	if m.State == topology.MemberAlive {
		r.refute(m.Incarnation)
	}
	r.promoteNext()
	return true
}

// observeOther applies a memberlist event for an incarnation other than the current one. active is the
// incarnation that the topology lists as active, or 0.
//
// A node that has just started learns all recent incarnations of a peer in any order, so the latest one waits.
func (r *row) observeOther(m topology.Member, active uint64) bool {
	switch {
	case m.Incarnation == r.member.LastExited:
		return false // a stale event for an incarnation that has exited
	case m.State == topology.MemberAlive && (m.Incarnation >= r.next.Incarnation || m.Incarnation == active):
		r.next = m
	case m.Incarnation == r.next.Incarnation:
		r.next = topology.Member{}
	}
	return r.promoteNext()
}

// promoteNext makes the waiting incarnation current if the current one is no longer alive.
//
// An earlier incarnation does not replace one that has crashed. memberlist lists a process as alive for seconds
// after its exit, so after two quick restarts that record would hide the crash. If the earlier incarnation really
// runs, from a restored DataDir, its registration makes it current.
func (r *row) promoteNext() bool {
	if r.alive() || r.next.Incarnation == 0 {
		return false
	}
	if r.member.Evidence == topology.EvidenceCrash && r.next.Incarnation < r.member.Incarnation {
		return false
	}
	r.next.LastExited = r.member.LastExited
	r.member, r.next = r.next, topology.Member{}
	return true
}

// setActive records the active incarnation of each node in the committed topology.
func (t *table) setActive(active map[string]uint64) {
	t.active = active
	for uuid := range active {
		t.preferActive(uuid)
	}
}

// preferActive swaps the current and the waiting incarnation if the topology lists the waiting one as
// active.
func (t *table) preferActive(uuid string) bool {
	r, ok := t.rows[uuid]
	if !ok || r.next.Incarnation == 0 || r.next.Incarnation != t.active[uuid] {
		return false
	}
	r.next.LastExited = r.member.LastExited
	r.member, r.next = r.next, r.member
	if r.next.State != topology.MemberAlive {
		r.next = topology.Member{}
	}
	return true
}

// refute discards all evidence that an incarnation has exited.
func (r *row) refute(incarnation uint64) {
	maps.DeleteFunc(r.reports, func(report topology.CrashReport, _ time.Duration) bool {
		return report.Incarnation == incarnation
	})
	if r.member.LastExited == incarnation {
		r.member.LastExited = 0
	}
}

// recordLeave records a leave message from an incarnation.
func (t *table) recordLeave(uuid string, incarnation uint64) bool {
	r, ok := t.rows[uuid]
	if !ok || uuid == t.self || (r.member.LastExited == incarnation && r.member.State == topology.MemberLeft) {
		return false
	}
	r.refute(incarnation)
	r.markGone(incarnation, topology.MemberLeft, topology.EvidenceNone)
	return true
}

// markGone records that an incarnation has exited.
func (r *row) markGone(incarnation uint64, state topology.MemberState, evidence topology.Evidence) {
	r.member.LastExited = incarnation
	if r.next.Incarnation == incarnation {
		r.next = topology.Member{}
	}
	if r.member.Incarnation == incarnation {
		r.member.State, r.member.Evidence = state, evidence
		r.promoteNext()
	}
}

// recordHandshake records that an incarnation completed a link handshake, which refutes all crash
// reports about it. It does not undo a leave.
func (t *table) recordHandshake(uuid string, incarnation uint64) bool {
	r, ok := t.rows[uuid]
	if !ok || uuid == t.self {
		return false
	}
	before := r.member
	if before.Incarnation == incarnation && before.State == topology.MemberLeft {
		return false
	}
	r.refute(incarnation)
	if before.Incarnation == incarnation && before.Evidence == topology.EvidenceCrash {
		r.member.State, r.member.Evidence = topology.MemberAlive, topology.EvidenceNone
	}
	return r.member != before
}

// recordVerified makes m the node's current, live incarnation, because it was verified at its cluster
// port.
//
// It ignores a node that has no row, because that node's gossip port may be unreachable. A full table
// is the exception, so that bogus rows cannot lock out a real node.
func (t *table) recordVerified(m topology.Member) bool {
	r, ok := t.rows[m.UUID]
	if m.UUID == t.self || (!ok && len(t.rows) < maxRows) {
		return false
	}
	if !ok {
		r = new(row)
		t.rows[m.UUID] = r
	}
	if r.member.Incarnation == m.Incarnation && r.member.State == topology.MemberLeft {
		return false // it is shutting down
	}
	r.refute(m.Incarnation)
	m.State, m.Evidence, m.LastExited = topology.MemberAlive, topology.EvidenceNone, r.member.LastExited
	for _, gossiped := range []topology.Member{r.member, r.next} {
		if gossiped.Incarnation == m.Incarnation {
			m.Build, m.HasLoopbackServer = gossiped.Build, gossiped.HasLoopbackServer // A registration has neither.
		}
	}
	changed := r.member != m
	r.member, r.next = m, topology.Member{}
	return changed
}

// recordCrash records a crash report. It marks the incarnation as crashed once two links have ended
// within reportTTL. They must be two of this node's own links, or links of two different witnesses.
func (t *table) recordCrash(report topology.CrashReport, now time.Duration) bool {
	r, ok := t.rows[report.UUID]
	if !ok || report.UUID == t.self || report.Witness == report.UUID || r.member.LastExited == report.Incarnation {
		return false
	}
	if _, known := t.rows[report.Witness]; !known {
		return false
	}
	if report.Witness != t.self {
		report.Link = 0 // count a remote witness once, so that it cannot confirm a crash alone
	}
	maps.DeleteFunc(r.reports, func(_ topology.CrashReport, at time.Duration) bool { return now-at > reportTTL })
	if r.reports == nil {
		r.reports = make(map[topology.CrashReport]time.Duration)
	}
	r.reports[report] = now
	links := 0
	for other := range r.reports {
		if other.Incarnation == report.Incarnation {
			links++
		}
	}
	if links < linksToConfirm {
		return false
	}
	r.markGone(report.Incarnation, topology.MemberDead, topology.EvidenceCrash)
	return true
}

// oldestReportAge returns the time since the first crash report about an incarnation.
func (r *row) oldestReportAge(incarnation uint64, now time.Duration) time.Duration {
	var age time.Duration
	for report, at := range r.reports {
		if report.Incarnation == incarnation {
			age = max(age, now-at)
		}
	}
	return age
}

// prune drops the rows of nodes that are dead or have left, unless wanted returns true for them.
func (t *table) prune(wanted func(uuid string) bool) {
	maps.DeleteFunc(t.rows, func(uuid string, r *row) bool { return !r.alive() && uuid != t.self && !wanted(uuid) })
}

func (t *table) members() []topology.Member {
	out := make([]topology.Member, 0, len(t.rows))
	for _, r := range t.rows {
		out = append(out, r.member)
	}
	slices.SortFunc(out, func(a, b topology.Member) int { return strings.Compare(a.UUID, b.UUID) })
	return out
}
