package lease

import (
	"cmp"
	"encoding/binary"
	"flag"
	"fmt"
	"hash/maphash"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

var deep = flag.Bool("deep", false, "explore longer histories")

// This file is a model checker. It explores every order of events in a cluster of four nodes, using the
// production granter, holder and voterRecord.
//
// Node b holds a lease and is the primary of the only partition. Nodes a, c and d are voters. Node a is
// the first leader, and c may be elected later. Time advances in steps of a third of a lease. A message
// that is never delivered models packet loss, and a node that takes no step models a pause.
//
// The invariant is that a node acts as the primary only while the committed log names it as the
// primary.
const (
	stepsPerLease = 3
	// horizon is the number of steps after which a history ends.
	horizon = 6
	// shortHorizon ends histories that start with a grant. It is long enough for an immediate renewal
	// and for any takeover before that renewal expires.
	shortHorizon = 4
	// holderIndex is the index of b, the node that holds the lease.
	holderIndex = 1
	// nodeA, nodeC and nodeD are the indexes of the voters.
	nodeA, nodeC, nodeD = 0, 2, 3
	// stateLimit is the number of states after which a search stops.
	stateLimit = 60_000_000
)

// limits bounds the length and shape of a history.
type limits struct {
	// rounds, elections and entries are how many rounds, elections and log entries may still occur.
	rounds, elections, entries int
	// partners selects the one voter that each leader reaches: partners[0] for a and partners[1] for c.
	// One voter completes a quorum, so messages to the other are lost. The values are node indexes.
	// By default, a and c reach each other.
	partners [2]int
	// granted starts the history with a grant in flight to b, and keeps c's pings from reaching b. Such
	// histories test when c may take over. In other histories a new leader ignores the voters' records
	// and waits the full time.
	granted bool
	// changes is how often a may switch between the short and the long lease duration. If it is
	// positive, leases start short.
	changes int
	// restarts is how often d may restart and lose its record.
	restarts int
	// shortest starts the history with leases of MinDuration. In other histories the long lease is MaxDuration.
	shortest bool
	// late starts the history one late pong before a ignores the requests of b.
	late bool
}

// suitsShortestLease reports whether the histories test a failover with the shortest lease too. The full wait of a new
// leader does not shrink with the lease, and would outlast them. So would a late pong.
func (l limits) suitsShortestLease() bool { return !l.late && (l.granted || l.elections == 0) }

// longLease returns the lease duration, or the longer of the two in a history that changes it.
func (l limits) longLease() time.Duration {
	switch {
	case !l.shortest:
		return MaxDuration
	case l.changes > 0:
		return stepsPerLease * MinDuration
	}
	return MinDuration
}

// timeStep returns the step of the time, which is also the short lease. It rounds up, so that the steps of a lease
// reach its end.
func (l limits) timeStep() time.Duration { return (l.longLease() + stepsPerLease - 1) / stepsPerLease }

// horizon returns the time at which a history ends.
func (l limits) horizon() time.Duration {
	if l.granted {
		return shortHorizon * l.timeStep()
	}
	return horizon * l.timeStep()
}

// reaches reports whether a leader's pings reach node i.
func (l limits) reaches(leader, i int) bool {
	partner := map[int]int{nodeA: cmp.Or(l.partners[0], nodeC), nodeC: l.partners[1]}[leader]
	reachesHolder := !l.granted || leader != nodeC
	return i != leader && (i == partner || (i == holderIndex && reachesHolder))
}

// entry is one committed change of the model's topology.
type entry struct {
	fail bool // true if the node failed, false if it registered
	node int
}

// model is one state of the cluster.
type model struct {
	now    time.Duration
	log    []entry
	nodes  [4]modelNode
	holder holder // the state of b
	// Messages in flight, indexed by leader and then by the other node.
	pings  [4][4]packet
	pongs  [4][4]packet
	grants [4]packet // to the holder
	// observedEnded is, for each leader, the registration whose lease it has seen end.
	observedEnded [4]uint64
	// restarted is true after d has restarted.
	restarted bool
	// budget is what remains of bounds.
	budget limits
	bounds *limits
}

// packet is a compact frame. The zero value means no packet.
type packet struct {
	kind, term, round, request, registration uint8
	d                                        time.Duration
}

type modelNode struct {
	term    uint64
	applied int
	record  voterRecord
	granter *granter // nil unless the node is a leader
}

// clockRates holds the speed of each node's clock, in percent of real time.
type clockRates [4]int

// voters are a, c and d. The holder is not a voter, so its pongs never reveal a newer term to a deposed
// leader.
var voters = []int{nodeA, nodeC, nodeD}

func (m *model) clock(i int, rates clockRates) time.Duration {
	return m.now * time.Duration(rates[i]) / 100
}

// uuidOf returns the UUID of test node i: "a", "b", and so on.
func uuidOf(i int) string { return string(rune('a' + i)) }

func incarnationOf(i int) Incarnation { return Incarnation{UUID: uuidOf(i), Number: 1} }

// replayLog returns the primary and each node's registration after applying log. A node that is down
// has registration 0. All nodes are registered initially.
func replayLog(log []entry) (primary int, registered [4]uint64) {
	registered = [4]uint64{1, 2, 3, 4}
	primary = holderIndex
	for i, e := range log {
		if !e.fail {
			registered[e.node] = uint64(i + 10) // distinct from the initial registrations
			if primary < 0 {
				primary = e.node
			}
			continue
		}
		registered[e.node] = 0
		if primary == e.node {
			primary = -1       // no primary
			for k := range 4 { // promote the next registered node
				if n := (e.node + 1 + k) % 4; registered[n] != 0 {
					primary = n
					break
				}
			}
		}
	}
	return primary, registered
}

// A mutant breaks one rule of the protocol.
type mutant string

const (
	noMutation          mutant = ""
	noDelayCorrection   mutant = "the grant is not shortened by the request delay"
	anyPongConfirms     mutant = "a pong for an earlier round confirms the latest round"
	countFromReceipt    mutant = "the holder counts from the grant's receipt"
	noWait              mutant = "a new leader does not wait"
	anyRegistration     mutant = "the holder ignores its applied registration"
	noDriftMargin       mutant = "no allowance for drift"
	grantsEnded         mutant = "an ended lease is granted again"
	noQuorum            mutant = "a grant needs no quorum"
	noReports           mutant = "a new leader uses only its own record"
	noOwnRecord         mutant = "a leader does not record that it confirms its own rounds"
	unconfirmedIncrease mutant = "a longer lease is granted before a quorum confirms it"
	lateEndsEarly       mutant = "a late node is failed before its last grant has expired"
	forgetfulRestart    mutant = "a restarted voter assumes that it has confirmed nothing"
)

// longAgo is the time at which the model's nodes started.
const longAgo = -time.Hour

// actsAsPrimary reports whether node i considers itself the primary.
func (m *model) actsAsPrimary(i int, rates clockRates, mutation mutant) bool {
	primary, registered := replayLog(m.log[:m.nodes[i].applied])
	registration := registered[i]
	if mutation == anyRegistration {
		registration = m.holder.lease.Registration
	}
	return primary == i && m.holder.lease.Holds(registration, m.clock(i, rates))
}

// violation describes how the state violates the invariant, or returns "" if it does not.
func (m *model) violation(rates clockRates, mutation mutant) string {
	primary, registered := replayLog(m.log)
	lease := m.holder.lease
	wrongRegistration := mutation != anyRegistration && registered[holderIndex] != lease.Registration
	if m.actsAsPrimary(holderIndex, rates, mutation) && (primary != holderIndex || wrongRegistration) {
		return fmt.Sprintf("at %v %s acts as the primary, but the log names %s",
			m.now, uuidOf(holderIndex), incarnationOf(max(0, primary)).UUID)
	}
	return ""
}

func (m *model) clone() *model {
	c := *m
	c.log = slices.Clone(m.log)
	for i := range c.nodes {
		if g := m.nodes[i].granter; g != nil {
			n := *g
			n.ackedRounds = maps.Clone(g.ackedRounds)
			n.reports = maps.Clone(g.reports)
			n.waiting = slices.Clone(g.waiting)
			n.holders = make(map[Incarnation]*holderState, len(g.holders))
			for k, v := range g.holders {
				copied := *v
				n.holders[k] = &copied
			}
			c.nodes[i].granter = &n
		}
	}
	return &c
}

// recordsMatter reports whether the voters' records can still affect the history. They can while an
// election is possible or a leader is waiting for a quorum of reports.
func (m *model) recordsMatter() bool {
	for i := range m.nodes {
		if g := m.nodes[i].granter; g != nil && g.reports != nil {
			return true
		}
	}
	return m.budget.granted && m.budget.elections > 0
}

var seed = maphash.MakeSeed()

// key returns a hash of the parts of the state that can affect later events. The literal bytes that it
// appends are arbitrary separators and flags, which keep different states from having the same encoding.
func (m *model) key() uint64 {
	var b []byte
	put := func(v uint64) { b = binary.AppendUvarint(b, v) }
	put(uint64(m.now))
	put(uint64(m.budget.restarts<<12 | m.budget.rounds<<8 | m.budget.elections<<4 | m.budget.entries))
	for _, e := range m.log {
		put(uint64(e.node) << 1)
		if e.fail {
			b = append(b, 1)
		}
	}
	b = append(b, 0xff)
	recorded := m.recordsMatter()
	put(m.holder.lastRequest)
	put(uint64(m.holder.lease.From))
	put(uint64(m.holder.lease.Until))
	put(m.holder.lease.Registration)
	for _, s := range m.holder.sent {
		put(uint64(s.at))
	}
	for i := range m.nodes {
		n := &m.nodes[i]
		put(n.term)
		put(uint64(n.applied))
		if recorded && i != holderIndex {
			put(n.record.term)
			put(uint64(n.record.expiry))
			put(uint64(n.record.priorExpiry))
		}
		for k := range 4 {
			for _, p := range []packet{m.pings[i][k], m.pongs[i][k]} {
				b = append(b, p.kind, p.term, p.round, p.request, p.registration)
				g := m.nodes[i].granter
				if (p.kind == framePing && recorded) || (g != nil && g.reports != nil) {
					put(uint64(p.d))
				}
			}
		}
		b = append(b, m.grants[i].request, m.grants[i].registration, uint8(m.observedEnded[i]))
		put(uint64(m.grants[i].d))
		if g := n.granter; g != nil {
			put(g.term)
			put(g.round)
			put(uint64(g.duration))
			put(uint64(g.announced))
			put(max(g.announcedFrom, g.confirmed))
			for k := range 4 {
				if at, ok := g.reports[uuidOf(k)]; ok {
					put(uint64(at))
				}
				b = append(b, 0xfd)
				if held := g.holders[incarnationOf(k)]; k == holderIndex && held != nil {
					put(held.lastRequest.number)
					if held.waiting {
						put(uint64(held.lastRequest.arrived))
						put(held.ackedRound)
					}
					// Only rounds after that of the last grant can produce another grant.
					for _, v := range voters {
						put(max(held.grantedRound, g.ackedRounds[uuidOf(v)]))
					}
					for round := held.grantedRound + 1; round <= g.round; round++ {
						put(uint64(g.roundStart(round)))
					}
					if m.bounds.late {
						put(uint64(held.latePongs))
						put(uint64(g.quorumRTT))
						put(g.confirmed)
					}
					put(held.grantedRound)
					put(uint64(held.expiry))
					put(uint64(held.priorExpiry))
					put(held.registration)
					if held.ended {
						b = append(b, 1)
					}
					if held.waiting {
						b = append(b, 2)
					}
				}
			}
			if g.reports == nil {
				b = append(b, 4)
			}
			if g.deposed {
				b = append(b, 3)
			}
		}
		b = append(b, 0xfe)
	}
	return maphash.Bytes(seed, b)
}

// initialModel returns a cluster in which a leads term 1 and has applied the whole log.
func initialModel(budget limits, rates clockRates, mutation mutant) *model {
	m := &model{budget: budget, bounds: &budget}
	m.holder.Request(longAgo) // The longer wait for a starting process would hide a wait that is too short.
	for i := range m.nodes {
		m.nodes[i].term = 1
		m.nodes[i].record = newVoterRecord(longAgo)
	}
	m.becomeLeader(nodeA, rates, mutation)
	m.nodes[nodeA].granter.reports = nil // there was no earlier leader
	if budget.shortest {
		m.nodes[nodeA].granter.holders[incarnationOf(holderIndex)].priorExpiry = 0 // would outlast the history
	}
	if budget.granted {
		m = m.afterGrant(rates, mutation)
	}
	if budget.late {
		held := m.nodes[nodeA].granter.holders[incarnationOf(holderIndex)]
		held.latePongs, held.priorExpiry = maxLatePongs, 0
	}
	return m
}

// afterGrant returns the state after a's first round is confirmed without delay. A grant is then in
// flight to b.
func (m *model) afterGrant(rates clockRates, mutation mutant) *model {
	m.budget.rounds++
	partner := incarnationOf(cmp.Or(m.budget.partners[0], nodeC)).UUID
	script := []string{
		"a begins round 1", "a changes its leases", "b answers round 1", "a receives b's answer to round 1",
		partner + " answers round 1", "a receives " + partner + "'s answer to round 1",
	}
	if m.budget.changes == 0 {
		script = slices.Delete(script, 1, 2) // drop the change of duration
	}
	for _, want := range script {
		var next *model
		m.events(rates, mutation, func(event string, n *model) {
			if strings.HasPrefix(event, want) {
				next = n
			}
		})
		m = next
	}
	return m
}

// initialLease returns the lease duration with which a leader starts.
func (m *model) initialLease() time.Duration {
	if m.budget.changes > 0 {
		return m.bounds.timeStep()
	}
	return m.bounds.longLease()
}

// becomeLeader makes node i the leader of its current term.
func (m *model) becomeLeader(i int, rates clockRates, mutation mutant) {
	n := &m.nodes[i]
	n.applied = len(m.log)
	n.granter = newGranter(n.term, m.initialLease())
	m.pings[i] = [4]packet{}
	m.pongs[i] = [4]packet{}
	m.grants[i] = packet{}
	m.observedEnded[i] = 0
	m.setNodes(i, rates)
	if !m.budget.granted {
		n.granter.reports = nil
	}
	if mutation == noWait {
		for _, held := range n.granter.holders {
			held.expiry, held.priorExpiry = m.clock(i, rates), 0
		}
	}
	if mutation == noDriftMargin {
		for _, held := range n.granter.holders {
			held.expiry, held.priorExpiry = m.clock(i, rates)+m.bounds.longLease(), 0
		}
	}
}

// setNodes passes the active nodes of leader i's applied topology to its granter.
func (m *model) setNodes(i int, rates clockRates) {
	n := &m.nodes[i]
	_, registered := replayLog(m.log[:n.applied])
	var nodes []Node
	if reg := registered[holderIndex]; reg != 0 {
		nodes = append(nodes, Node{Incarnation: incarnationOf(holderIndex), Registration: reg})
	}
	if m.bounds.late { // Otherwise b alone would be most nodes.
		nodes = append(nodes, Node{Incarnation: incarnationOf(i), Registration: registered[i]})
	}
	n.granter.SetNodes(nodes, uuidOf(holderIndex), m.clock(i, rates))
}

// canCommit reports whether a quorum of voters is still in leader i's term.
func (m *model) canCommit(i int) bool {
	inTerm := 0
	for _, k := range voters {
		if m.nodes[k].term == m.nodes[i].granter.term {
			inTerm++
		}
	}
	return inTerm >= 2 // a majority of the three voters
}

// explore searches up to maxStates states. It returns a history that violates the invariant, or nil,
// and the number of states visited.
func explore(budget limits, rates clockRates, mutation mutant, maxStates int) (counterexample []string, states int) {
	type item struct {
		m      *model
		parent *item
		event  string
	}
	history := func(it *item, last string) []string {
		out := []string{last}
		for ; it != nil; it = it.parent {
			out = append(out, it.event)
		}
		slices.Reverse(out)
		return out
	}
	first := &item{m: initialModel(budget, rates, mutation), event: "start"}
	seen := map[uint64]struct{}{first.m.key(): {}}
	stack := []*item{first}
	for len(stack) > 0 && len(seen) < maxStates {
		it := stack[len(stack)-1] // depth-first search keeps few states in memory
		stack = stack[:len(stack)-1]
		found, state := "", it.m
		it.m = nil // keep the path but free the state
		state.events(rates, mutation, func(event string, next *model) {
			if found != "" {
				return
			}
			key := next.key()
			if _, ok := seen[key]; ok {
				return
			}
			seen[key] = struct{}{}
			child := &item{m: next, parent: it, event: event}
			if problem := next.violation(rates, mutation); problem != "" {
				found = problem
				counterexample = history(child, problem)
				return
			}
			stack = append(stack, child)
		})
		if found != "" {
			return counterexample, len(seen)
		}
	}
	return nil, len(seen)
}

// reducedSearch reports whether to explore only short histories. The model checker has no goroutines
// for the race detector to check, and CI runs the full search.
func reducedSearch() bool { return bubble.RaceEnabled || testing.Short() }

// The invariant holds in every history within the limits.
func TestNoTwoPrimaries(t *testing.T) {
	t.Parallel()
	all := []limits{
		{rounds: 1, elections: 1, entries: 1}, {rounds: 3, entries: 2},
		{granted: true, rounds: 1, elections: 1, entries: 1, partners: [2]int{nodeD, nodeD}},
		{granted: true, rounds: 1, elections: 1, entries: 1, partners: [2]int{nodeD, nodeA}},
		{granted: true, rounds: 1, elections: 1, entries: 1, partners: [2]int{nodeD, nodeD}, changes: 2},
		{granted: true, elections: 1, entries: 1, partners: [2]int{nodeD, nodeD}, restarts: 1},
		{granted: true, late: true, rounds: 2, entries: 1},
	}
	if reducedSearch() {
		all = []limits{{rounds: 2, entries: 1}}
	}
	if *deep { // tens of millions of states; the search may stop at stateLimit
		all = []limits{
			{rounds: 2, elections: 1, entries: 1}, {rounds: 4, entries: 2},
			{granted: true, rounds: 2, elections: 1, entries: 1, partners: [2]int{nodeD, nodeD}},
			{granted: true, rounds: 2, elections: 1, entries: 1, partners: [2]int{nodeD, nodeA}},
			{granted: true, rounds: 2, elections: 1, entries: 1, partners: [2]int{nodeC, nodeD}},
		}
	}
	for _, budget := range all {
		if budget.suitsShortestLease() {
			budget.shortest = true
			if !*deep {
				budget.rounds = min(budget.rounds, 2) // A third round takes a minute.
			}
			all = append(all, budget)
		}
	}
	for _, budget := range all {
		for _, rates := range []clockRates{{101, 99, 101, 100}, {100, 100, 100, 100}, {99, 99, 101, 100}} {
			if rates[0] != 101 && !*deep {
				continue // by default, explore only the worst-case clock rates
			}
			t.Run(fmt.Sprintf("%+v %v", budget, rates), func(t *testing.T) {
				t.Parallel()
				counterexample, states := explore(budget, rates, noMutation, stateLimit)
				if counterexample != nil {
					t.Fatalf("after %d states:\n%s", states, strings.Join(counterexample, "\n"))
				}
				t.Logf("%d states", states)
			})
		}
	}
}

// For each mutant, the model checker must find a history that violates the invariant.
func TestModel_DetectsEveryMutant(t *testing.T) {
	t.Parallel()
	for mutation, budget := range map[mutant]limits{
		noDelayCorrection: {rounds: 1, elections: 1, entries: 1},
		anyPongConfirms:   {granted: true, rounds: 2, elections: 1, entries: 1, partners: [2]int{nodeD, nodeD}},
		countFromReceipt:  {rounds: 2, entries: 1},
		noWait:            {rounds: 1, elections: 1, entries: 1},
		anyRegistration:   {rounds: 2, entries: 2},
		noDriftMargin:     {rounds: 2, entries: 1},
		grantsEnded:       {rounds: 2, entries: 1},
		noQuorum:          {rounds: 1, elections: 1, entries: 1},
		noReports:         {granted: true, rounds: 1, elections: 1, entries: 1, partners: [2]int{nodeD, nodeD}},
		noOwnRecord:       {granted: true, rounds: 1, elections: 1, entries: 1, partners: [2]int{nodeD, nodeA}},
		lateEndsEarly:     {granted: true, late: true, rounds: 1, entries: 1},
		forgetfulRestart:  {granted: true, elections: 1, entries: 1, partners: [2]int{nodeD, nodeD}, restarts: 1},
		unconfirmedIncrease: {
			granted: true, rounds: 1, elections: 1, entries: 1, partners: [2]int{nodeD, nodeD}, changes: 1,
		},
	} {
		if reducedSearch() && (mutation == noOwnRecord || mutation == anyPongConfirms) {
			continue
		}
		t.Run(string(mutation), func(t *testing.T) { expectViolation(t, budget, mutation) })
		// The history of anyPongConfirms spends both rounds on a, so c gets no report and waits the full time.
		if budget.suitsShortestLease() && mutation != anyPongConfirms {
			shortest := budget
			shortest.shortest = true
			t.Run(string(mutation)+", shortest lease", func(t *testing.T) { expectViolation(t, shortest, mutation) })
		}
	}
}

func expectViolation(t *testing.T, budget limits, mutation mutant) {
	t.Parallel()
	counterexample, states := explore(budget, clockRates{101, 99, 101, 100}, mutation, stateLimit)
	if counterexample == nil {
		t.Fatalf("no violation in %d states: the rule is unnecessary or the model is incomplete", states)
	}
	t.Logf("%d states:\n%s", states, strings.Join(counterexample, "\n"))
}
