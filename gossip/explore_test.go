package gossip

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

// world is the environment of a model checker for crash links. The checker explores every order of
// events on the links to one node, x. It uses the production logic: netutil.Reset, hello.isDirect,
// classifyClose, provesExit, and the member table of node b.
//
// A second incarnation of x may start while the first is alive, as after a copied disk or a forced
// replacement by an orchestrator. Reports may arrive late or never. The invariant is that the table
// never marks a running incarnation as crashed.
type world struct {
	alive          [incarnations]bool
	links          [linkCount]link
	reports        [linkCount]link // crash reports in flight to b; incarnation 0 means none
	reportsExpired bool            // time has advanced past reportTTL
	budget         faultBudget
	path           path
}

// path is what lies between x and the other nodes.
type path string

const (
	noProxy          path = "no proxy"
	visibleProxy     path = "a proxy with its own address"
	transparentProxy path = "a transparent proxy"
)

const (
	incarnations = 2 // of x
	linkCount    = 3 // links to x: two from b and one from c
)

// link is a link to x.
type link struct {
	incarnation uint64 // 0 means no link
	number      uint64
	status      linkStatus // how the link ended; the witness has not read this yet
}

// linkStatus is what a witness would read from a link.
type linkStatus uint8

const (
	linkOpen linkStatus = iota
	linkEOF
	linkReset
)

// faultBudget limits how often each kind of event may occur in a history.
type faultBudget struct {
	kill, start, closeAll, strayClose, relink, time int8
}

// A mutant breaks one of the crash link rules.
type mutant string

const (
	noMutation      mutant = ""
	resetIsEvidence mutant = "a reset counts as EOF"
	anyPath         mutant = "EOF counts on a proxied connection"
	sameAddresses   mutant = "equal addresses are enough"
	closeWithEOF    mutant = "a running process closes links with EOF"
	oneLink         mutant = "one link is enough"
	anyIncarnation  mutant = "evidence applies to the node instead of the incarnation"
)

// fakeConn is one end of a link. It records whether Close would give the other end EOF or a reset.
type fakeConn struct {
	net.Conn
	local, remote string
	linger        int // as in SetLinger: 0 makes Close send a reset, and -1 is the default
	peerSees      linkStatus
}

func (c *fakeConn) LocalAddr() net.Addr     { return address(c.local) }
func (c *fakeConn) RemoteAddr() net.Addr    { return address(c.remote) }
func (c *fakeConn) SetLinger(sec int) error { c.linger = sec; return nil }
func (c *fakeConn) Close() error {
	if c.peerSees == linkOpen {
		c.peerSees = linkEOF
		if c.linger == 0 {
			c.peerSees = linkReset
		}
	}
	return nil
}

type address string

func (address) Network() string  { return "tcp" }
func (a address) String() string { return string(a) }

// connPair returns the witness's end and x's end of a link.
func (w *world) connPair() (witnessEnd, xEnd *fakeConn) {
	witnessEnd, xEnd = &fakeConn{local: "b", remote: "x", linger: -1}, &fakeConn{local: "x", remote: "b", linger: -1}
	if w.path == visibleProxy {
		witnessEnd.remote, xEnd.remote = "proxy", "proxy"
	}
	return witnessEnd, xEnd
}

// state combines the world with b's member table.
type state struct {
	world
	table *table
	now   time.Duration
}

func initialState(budget faultBudget, path path) state {
	s := state{table: newTable(member("b", 1, topology.MemberAlive)), world: world{budget: budget, path: path}}
	s.table.observe(member("c", 1, topology.MemberAlive))
	s.table.observe(member("x", 1, topology.MemberAlive))
	s.alive[0] = true
	for i := range s.links {
		s.links[i] = link{incarnation: 1, number: uint64(i)}
	}
	return s
}

func (s state) clone() state {
	x := *s.table.rows["x"] // only the row of x changes
	x.reports = maps.Clone(x.reports)
	s.table = &table{self: s.table.self, rows: maps.Clone(s.table.rows)}
	s.table.rows["x"] = &x
	return s
}

func (s state) key() string {
	x := s.table.rows["x"]
	return fmt.Sprint(s.world, x.member, x.next, x.reports)
}

// violation describes how the state violates the invariant, or returns "" if it does not.
func (s state) violation() string {
	m := s.table.rows["x"].member
	if m.LastExited != 0 && s.alive[m.LastExited-1] {
		return fmt.Sprintf("x/%d is running but is marked as gone", m.LastExited)
	}
	if m.Evidence == topology.EvidenceCrash && s.alive[m.Incarnation-1] {
		return fmt.Sprintf("x/%d is running but is marked as crashed", m.Incarnation)
	}
	return ""
}

// witness returns the node that watches link i.
func witness(i int) string { return [linkCount]string{"b", "b", "c"}[i] }

// events calls yield with a description and the resulting state of every possible next event.
func (s state) events(mutation mutant, yield func(string, state)) {
	s.processEvents(yield)
	s.linkFaultEvents(mutation, yield)
	for i, l := range s.links {
		if l.status != linkOpen {
			next := s.clone()
			next.links[i] = link{}
			if next.isEvidence(l.status, mutation) {
				next.reports[i] = l
			}
			yield(fmt.Sprintf("%s reads the end of its link %d to x/%d", witness(i), l.number, l.incarnation), next)
		}
		if l := s.reports[i]; l.incarnation != 0 {
			next := s.clone()
			next.reports[i] = link{}
			next.deliverReport(witness(i), l, mutation)
			yield(fmt.Sprintf("b receives %s's report that its link %d to x/%d has ended",
				witness(i), l.number, l.incarnation), next)
		}
	}
}

// isEvidence reports whether watchLink would report a crash for a link that ended with this status.
func (s *state) isEvidence(status linkStatus, mutation mutant) bool {
	witnessEnd, xEnd := s.connPair()
	err := error(&net.OpError{Op: "read", Err: os.NewSyscallError("read", netutil.ErrReset)})
	if status == linkEOF || mutation == resetIsEvidence {
		err = io.EOF
	}
	fromX := hello{gotUrgent: s.path == noProxy || mutation == sameAddresses}.withAddrs(xEnd)
	direct := fromX.isDirect(witnessEnd) || mutation == anyPath
	return classifyClose(context.Background(), nil, err).provesExit(direct)
}

// deliverReport passes a crash report to b's table.
func (s *state) deliverReport(from string, l link, mutation mutant) {
	r := topology.CrashReport{UUID: "x", Incarnation: l.incarnation, Witness: from, Link: l.number}
	if mutation == anyIncarnation {
		r.Incarnation = s.table.rows["x"].member.Incarnation
	}
	s.table.recordCrash(r, s.now)
	if mutation == oneLink {
		r.Link = ^r.Link // report the same EOF again, as if from another link
		s.table.recordCrash(r, s.now)
	}
}

// processEvents yields crashes and restarts of x, new links, and the passing of time.
func (s state) processEvents(yield func(string, state)) {
	if s.budget.kill > 0 && s.alive[0] {
		next := s.clone()
		next.budget.kill--
		next.alive[0] = false
		for i := range next.links {
			if l := &next.links[i]; l.incarnation == 1 && l.status == linkOpen {
				l.status = linkEOF
			}
		}
		yield("x/1 is killed", next)
	}
	if s.budget.start > 0 {
		next := s.clone()
		next.budget.start--
		next.alive[1] = true
		next.table.observe(member("x", 2, topology.MemberAlive))
		yield("x/2 starts", next)
	}
	for i, l := range s.links {
		for run := range s.alive {
			if s.budget.relink > 0 && l.incarnation == 0 && s.alive[run] {
				next := s.clone()
				next.budget.relink--
				next.links[i] = link{incarnation: uint64(run + 1), number: uint64(i + linkCount)}
				if witness(i) == "b" {
					next.table.recordHandshake("x", uint64(run+1))
				}
				yield(fmt.Sprintf("%s has a link to x/%d", witness(i), run+1), next)
			}
		}
	}
	if s.budget.time > 0 {
		next := s.clone()
		next.budget.time--
		next.now += reportTTL + 1
		next.reportsExpired = true
		yield("time passes", next)
	}
}

// linkFaultEvents yields the ways in which links can end while x is running.
func (s state) linkFaultEvents(mutation mutant, yield func(string, state)) {
	endAll := func(event string, reason linkStatus) {
		next := s.clone()
		next.budget.closeAll--
		for i := range next.links {
			if l := &next.links[i]; l.incarnation != 0 && l.status == linkOpen && next.alive[l.incarnation-1] {
				l.status = reason
			}
		}
		yield(event, next)
	}
	if s.budget.closeAll > 0 {
		_, xEnd := s.connPair()
		if mutation == closeWithEOF {
			_ = xEnd.Close()
		} else {
			netutil.Reset(xEnd)
		}
		endAll("x closes all its links", xEnd.peerSees)
		endAll("a firewall resets all links to x", linkReset)
		if s.path != noProxy {
			endAll("the proxy in front of x reloads", linkEOF)
		}
	}
	for i, l := range s.links {
		if s.budget.strayClose > 0 && l.incarnation != 0 && l.status == linkOpen && s.alive[l.incarnation-1] {
			next := s.clone()
			next.budget.strayClose--
			next.links[i].status = linkEOF
			yield(fmt.Sprintf("x/%d closes the descriptor of its link to %s by mistake",
				l.incarnation, witness(i)), next)
		}
	}
}

// explore returns the shortest history that violates the invariant, or nil, and the number of states
// visited.
func explore(budget faultBudget, path path, mutation mutant) (counterexample []string, states int) {
	type item struct {
		state
		parent *item
		event  string
	}
	queue := []*item{{state: initialState(budget, path), event: "b and c have links to x/1"}}
	seen := make(map[string]bool)
	for len(queue) > 0 && counterexample == nil {
		it := queue[0]
		queue = queue[1:]
		it.events(mutation, func(event string, n state) {
			key := n.key()
			if counterexample != nil || seen[key] {
				return
			}
			seen[key] = true
			next := &item{state: n, parent: it, event: event}
			queue = append(queue, next)
			if problem := n.violation(); problem != "" {
				counterexample = append(counterexample, problem)
				for i := next; i != nil; i = i.parent {
					counterexample = append(counterexample, i.event)
				}
				slices.Reverse(counterexample)
			}
		})
	}
	return counterexample, len(seen)
}

// oneOfEach allows each kind of event once.
var oneOfEach = faultBudget{kill: 1, start: 1, closeAll: 1, strayClose: 1, relink: 1, time: 1}

// The invariant holds in every history within the budget.
func TestModel_RunningProcessIsNeverMarkedCrashed(t *testing.T) {
	t.Parallel()
	for _, path := range []path{noProxy, visibleProxy, transparentProxy} {
		counterexample, states := explore(oneOfEach, path, noMutation)
		if counterexample != nil {
			t.Errorf("after %d states:\n%s", states, strings.Join(counterexample, "\n"))
		}
		t.Logf("%s: %d states", path, states)
	}
}

// For each mutant, the model checker must find a history in which a running process is marked as
// crashed.
func TestModel_DetectsEveryMutant(t *testing.T) {
	t.Parallel()
	for mutation, path := range map[mutant]path{
		resetIsEvidence: noProxy, anyPath: visibleProxy, sameAddresses: transparentProxy,
		closeWithEOF: noProxy, oneLink: noProxy, anyIncarnation: noProxy,
	} {
		counterexample, states := explore(oneOfEach, path, mutation)
		if counterexample == nil {
			t.Errorf("no violation in %d states when %s: the rule is unnecessary or the model is incomplete",
				states, mutation)
		}
		t.Logf("%d states; if %s:\n  %s", states, mutation, strings.Join(counterexample, "\n  "))
	}
}
