package replog

import (
	"encoding/binary"
	"flag"
	"fmt"
	"hash/maphash"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/bubble"
)

var deep = flag.Bool("deep", false, "explore longer histories")

// The explorer walks through every order of events of a partition on three nodes, over
// the very Replica that runs in production. Messages and commits of the topology wait
// for as long as they like, or for ever; disks lose what was not synced; processes
// die, hang and return. In every state, whoever may answer a read must have everything
// that was ever answered.

// limits bound a history.
type limits struct {
	// Changes that are proposed, decisions of the topology, and processes that die.
	writes, entries, crashes int
	// late is how many messages may take longer than others.
	late int
	// learner has c begin as one, with an empty log.
	learner bool
	// memory has a crash lose the whole log.
	memory bool
	min    int // MinCopies
	lag    int // View.Lag
	// two leaves b out, for longer histories of a and c.
	two bool
}

// mutant spoils one rule.
type mutant string

const (
	sound         mutant = ""
	anyEpoch      mutant = "a replica takes entries of a lower epoch"
	anySession    mutant = "a message to another copy, and its answer, count"
	anyPlace      mutant = "a replica appends after an entry of another epoch"
	majority      mutant = "an entry is committed when one other replica has it"
	uncommitted   mutant = "what is not committed is applied"
	unsynced      mutant = "a replica tells of entries that its disk does not have"
	noMark        mutant = "a new primary serves at once"
	noLease       mutant = "a primary reads without a lease"
	impatient     mutant = "the primary goes on without a replica before that is committed"
	learnersLater mutant = "commits do not wait for learners that are about to be in-sync"
	tooEarly      mutant = "a learner is in-sync before it has what is committed"
	noDrain       mutant = "a revoked primary hands over what is under way"
	keepsPlace    mutant = "a copy that was lost with its process keeps its place"
	tooFew        mutant = "changes are answered with fewer than MinCopies"
	noBound       mutant = "a primary answers alone without a bound"
	forgets       mutant = "a copy does not know what it has applied alone"
)

// topology is a version of a toy one, with ClusterKit's rules: see
// topology/promote.go.
type topology struct {
	epoch   uint64
	primary int // -1 while nobody leads
	heir    int // to whom a revoked primary hands over; -1
	copies  [3]struct {
		session uint64
		inSync  bool
		active  bool
	}
}

type model struct {
	log   []topology // every version
	nodes [3]modelNode
	// On their way, from node to node; nil: nothing.
	appends [3][3]*Append
	answers [3][3]*Standing
	copies  [3][3]*snapshot
	seen    []Entry // what was answered, or read, with all before it
	sure    []Entry // what every replica that counts had
	mayLose int     // changes at the next failover
	left    limits
}

// snapshot is a state on its way to a copy.
type snapshot struct {
	session uint64
	state   []Entry
}

type modelNode struct {
	up      bool
	version int // of the topology that it has applied
	r       *Replica
	state   []Entry // what was applied
	disk    []Entry
	from    int    // who sent what is to be answered once it is on disk; -1
	own     uint64 // index of the last change that it has proposed
}

func name(i int) string { return string(rune('a' + i)) }

func (m *model) now() *topology { return &m.log[len(m.log)-1] }

func start(l limits, x mutant) *model {
	var t topology
	t.epoch, t.heir = 1, -1
	for i := range t.copies {
		t.copies[i].session, t.copies[i].active, t.copies[i].inSync = 1, true, i < 2 || !l.learner
	}
	if l.two {
		t.copies[1].active, t.copies[1].inSync = false, false
	}
	m := &model{log: []topology{t}, left: l}
	for i := range m.nodes {
		m.nodes[i] = modelNode{up: t.copies[i].active, r: New(name(i), Log{}), from: -1}
		m.setView(i, x)
	}
	// The first epoch is open: how one opens shows in the next.
	a := m.nodes[0].r
	m.sync(0)
	for i := 1; i < 3; i++ {
		if !t.copies[i].inSync {
			continue
		}
		first, _ := a.Append(name(i), everything)
		_, _, _ = m.nodes[i].r.Accept(first)
		m.sync(i)
		a.Heard(name(i), m.nodes[i].r.Standing())
	}
	return m
}

// setView tells a node's replica what the node has applied.
func (m *model) setView(i int, x mutant) {
	n := &m.nodes[i]
	t := &m.log[n.version]
	v := View{
		Epoch: t.epoch, Revoked: t.heir >= 0, Session: t.copies[i].session, MinCopies: m.left.min,
		Lag: uint64(m.left.lag),
	}
	if x == noBound {
		v.Lag = everything
	}
	if x == tooFew {
		v.MinCopies = 0
	}
	if t.primary >= 0 {
		v.Primary = name(t.primary)
	}
	for k, c := range t.copies {
		if k != i && c.active {
			v.Others = append(v.Others, Member{name(k), c.session, c.inSync})
		}
	}
	before := n.r.Leads()
	n.r.SetView(v)
	if n.r.Leads() != before {
		n.own = 0
	}
}

func (m *model) clone() *model {
	c := *m
	for i := range c.nodes {
		n := &c.nodes[i]
		r := *n.r
		r.log.entries = slices.Clip(r.log.entries)
		r.followers = slices.Clone(r.followers)
		n.r = &r
	}
	return &c
}

var seed = maphash.MakeSeed()

// key identifies a state.
func (m *model) key() uint64 {
	var b []byte
	u := func(vs ...uint64) {
		for _, v := range vs {
			b = binary.AppendUvarint(b, v)
		}
	}
	flag := func(vs ...bool) {
		for _, v := range vs {
			if v {
				b = append(b, 1)
			} else {
				b = append(b, 0)
			}
		}
	}
	log := func(es []Entry) {
		u(uint64(len(es)))
		for _, e := range es {
			u(e.Epoch)
			b = append(append(b, byte(len(e.Change))), e.Change...)
		}
	}
	oldest := len(m.log) - 1
	for i := range m.nodes {
		if m.nodes[i].up {
			oldest = min(oldest, m.nodes[i].version)
		}
	}
	for _, t := range m.log[oldest:] {
		u(t.epoch, uint64(t.primary+1), uint64(t.heir+1))
		for _, c := range t.copies {
			u(c.session)
			flag(c.inSync, c.active)
		}
	}
	u(0xff, uint64(m.left.writes), uint64(m.left.entries), uint64(m.left.crashes), uint64(m.left.late),
		uint64(m.mayLose))
	log(m.seen)
	if m.left.lag > 0 {
		log(m.sure)
	}
	for i := range m.nodes {
		n := &m.nodes[i]
		for k := range m.nodes {
			a, s := m.appends[i][k], m.answers[i][k]
			if flag(a != nil, s != nil); a != nil {
				u(a.Epoch, a.Session, a.Prev.Epoch, a.Prev.Index, a.Commit)
				log(a.Entries)
			}
			if s != nil {
				u(s.Epoch, s.Session, s.Stored.Epoch, s.Stored.Index, s.Near.Epoch, s.Near.Index, s.Applied.Epoch,
					s.Applied.Index)
				flag(s.Refused)
			}
			if c := m.copies[i][k]; c != nil {
				u(0xfe, c.session)
				log(c.state)
			}
		}
		if flag(n.up); !n.up {
			log(n.disk)
			continue
		}
		u(uint64(len(m.log)-n.version), uint64(n.from+1), n.own)
		r := n.r
		u(r.epoch, r.mark, r.stored, r.written, r.commit, r.alone, uint64(len(n.state)))
		log(r.log.entries)
		if r.stored != r.log.Last().Index || len(n.disk) != len(r.log.entries) {
			log(n.disk)
		}
		for _, f := range r.followers {
			u(f.match, f.next, f.told)
			flag(f.counts, f.greet)
		}
	}
	return maphash.Bytes(seed, b)
}

// check returns what is wrong with a state, or "", and takes note of what was
// answered.
func (m *model) check(x mutant) string {
	for i := range m.nodes {
		n := &m.nodes[i]
		if !n.up {
			continue
		}
		r := n.r
		n.apply(x)
		if !begins(r.log.entries, n.state) {
			return fmt.Sprintf("%s has applied %s, and its log has %s", name(i), text(n.state), text(r.log.entries))
		}
		if problem := m.consistent(i); problem != "" {
			return problem
		}
		t := m.now()
		leased := t.primary == i && t.copies[i].active && t.epoch == r.Leads() || x == noLease && r.mark != 0
		reads := (r.Serves() || x == noMark && r.mark != 0) && leased
		if reads {
			if !begins(n.state, m.seen) && !m.loses(n.state) {
				return fmt.Sprintf("%s may answer a read with %s after an answer from %s",
					name(i), text(n.state), text(m.seen))
			}
			m.mayLose = 0
		}
		answered := r.mark != 0 && n.own != 0 && r.Ripe().Index >= n.own && (m.left.lag == 0 || leased)
		if answered {
			if on := m.disks(r.log.at(n.own)); on < m.left.min {
				return fmt.Sprintf("a change was answered that %d disks have", on)
			}
		}
		if (reads || answered) && len(n.state) > len(m.seen) {
			m.seen = n.state
		}
	}
	return ""
}

// apply has a node apply what it may.
func (n *modelNode) apply(x mutant) {
	n.state = append(slices.Clip(n.state), n.r.ToApply(uint64(len(n.state)), everything)...)
	if x == uncommitted {
		n.state = n.r.log.entries
	}
}

// consistent finds what is taken back that no failover may lose: changes that every replica
// had, and those of a primary that answers nothing alone.
func (m *model) consistent(i int) string {
	n := &m.nodes[i]
	had, of := n.r.log.entries[:n.r.commit], &m.sure
	if m.left.lag == 0 {
		had, of = n.state, &m.seen
	}
	if !begins(had, *of) && !begins(*of, had) {
		return fmt.Sprintf("%s has applied %s, and %s was answered", name(i), text(had), text(*of))
	}
	if m.left.lag > 0 && len(had) > len(m.sure) {
		m.sure = had
	}
	return ""
}

// loses reports whether a failover may have lost what a state lacks of what was answered. That
// is then gone for everybody.
func (m *model) loses(state []Entry) bool {
	kept := 0
	for kept < min(len(state), len(m.seen)) && state[kept].Place == m.seen[kept].Place {
		kept++
	}
	if len(m.seen)-kept > m.mayLose {
		return false
	}
	m.seen = state
	return true
}

// disks counts those that have an entry.
func (m *model) disks(p Place) int {
	on := 0
	for i := range m.nodes {
		if d := m.nodes[i].disk; uint64(len(d)) >= p.Index && d[p.Index-1].Place == p {
			on++
		}
	}
	return on
}

func begins(log, with []Entry) bool {
	return len(log) >= len(with) && slices.EqualFunc(log[:len(with)], with, func(a, b Entry) bool {
		return a.Place == b.Place && string(a.Change) == string(b.Change)
	})
}

func text(es []Entry) string {
	var out []string
	for _, e := range es {
		out = append(out, fmt.Sprintf("%d:%s", e.Epoch, e.Change))
	}
	return "[" + strings.Join(out, " ") + "]"
}

// explore returns a history that ends badly, or nil, and the number of states.
func explore(l limits, x mutant, atMost int) (bad []string, states int) {
	type item struct {
		m      *model
		parent *item
		event  string
	}
	first := &item{m: start(l, x), event: "start"}
	first.m.check(x)
	seen := map[uint64]struct{}{first.m.key(): {}}
	queue := []*item{first}
	for len(queue) > 0 && len(seen) < atMost {
		// The shortest histories first, to explain what is wrong; the longest where
		// nothing should be, to keep few states at a time.
		it := queue[0]
		if x == sound {
			it, queue = queue[len(queue)-1], queue[:len(queue)-1]
		} else {
			queue = queue[1:]
		}
		state := it.m
		it.m = nil // the way here is remembered, the state is not
		state.events(x, func(event string, next *model) {
			if bad != nil {
				return
			}
			problem := next.check(x)
			if strings.HasPrefix(event, "!") {
				problem = event
			}
			key := next.key()
			if _, ok := seen[key]; ok && problem == "" {
				return
			}
			seen[key] = struct{}{}
			child := &item{m: next, parent: it, event: event}
			if problem == "" {
				queue = append(queue, child)
				return
			}
			if bad = []string{problem}; problem == event {
				bad = nil
			}
			for ; child != nil; child = child.parent {
				bad = append(bad, child.event)
			}
			slices.Reverse(bad)
		})
		if bad != nil {
			return bad, len(seen)
		}
	}
	return nil, len(seen)
}

// few reports whether there is time for few histories only: one goroutine does it all,
// and has nobody to race with.
func few() bool { return bubble.Watched || testing.Short() }

// TestNothingAnsweredIsLost walks through every history within the limits.
func TestNothingAnsweredIsLost(t *testing.T) {
	t.Parallel()
	all := []limits{
		{writes: 1, learner: true}, {writes: 1, entries: 1, two: true}, {writes: 2, entries: 1, lag: 1, two: true},
	}
	if !few() {
		all = append(all, limits{writes: 1, entries: 2, two: true}, limits{writes: 1, entries: 1},
			limits{writes: 1, entries: 1, lag: 1})
	}
	if *deep {
		all = append(all,
			limits{writes: 1, entries: 2, crashes: 1, late: 1, two: true}, limits{entries: 3, late: 2, two: true},
			limits{entries: 2, crashes: 1, late: 1, memory: true, two: true}, limits{entries: 2, learner: true},
		)
	}
	const atMost = 20_000_000
	for _, l := range all {
		t.Run(fmt.Sprintf("%+v", l), func(t *testing.T) {
			bad, states := explore(l, sound, atMost)
			if bad != nil {
				t.Fatalf("after %d states:\n%s", states, strings.Join(bad, "\n"))
			}
			if states >= atMost {
				t.Errorf("%d states are not all of them", states)
			}
			t.Logf("%d states", states)
		})
	}
}

// TestLongHistories walks through some that are much longer.
func TestLongHistories(t *testing.T) {
	t.Parallel()
	histories := 200
	if few() {
		histories = 10
	}
	if *deep {
		histories = 20_000
	}
	answered := 0
	for seed := range histories {
		order := rand.New(rand.NewPCG(uint64(seed), 0)) //#nosec G404 -- histories are to be repeated
		l := limits{writes: 9, entries: 6, crashes: 3, late: 6, learner: seed%2 == 0, lag: seed % 3}
		m, past := start(l, sound), []string{"start"}
		for range 250 {
			var events []string
			var next []*model
			m.events(sound, func(event string, n *model) { events, next = append(events, event), append(next, n) })
			if len(next) == 0 {
				break
			}
			k := order.IntN(len(next))
			m, past = next[k], append(past, events[k])
			problem := m.check(sound)
			if strings.HasPrefix(events[k], "!") {
				problem = events[k]
			}
			if problem != "" {
				t.Fatalf("history %d:\n%s\n%s", seed, strings.Join(past, "\n"), problem)
			}
		}
		answered += len(m.seen)
	}
	if answered < 3*histories {
		t.Errorf("%d entries were answered in %d histories: too few to say anything", answered, histories)
	}
}

// TestEveryRuleIsNeeded: without any one of the rules there is a history that loses an
// answered change, undoes an applied one, or shows an old state.
func TestEveryRuleIsNeeded(t *testing.T) {
	t.Parallel()
	for x, l := range map[mutant]limits{
		anyEpoch:      {writes: 1, entries: 2, late: 1},
		anySession:    {entries: 2, late: 1, crashes: 1, memory: true, two: true},
		anyPlace:      {writes: 1, entries: 1},
		majority:      {writes: 1, entries: 1},
		uncommitted:   {writes: 1, entries: 1},
		unsynced:      {writes: 1, entries: 2, crashes: 1, two: true},
		noMark:        {writes: 1, entries: 1},
		noLease:       {writes: 1, entries: 1},
		impatient:     {writes: 1, entries: 1},
		learnersLater: {writes: 1, entries: 1, learner: true},
		tooEarly:      {writes: 1, entries: 1, learner: true},
		noDrain:       {writes: 1, entries: 1},
		keepsPlace:    {entries: 2, crashes: 1, memory: true, two: true},
		tooFew:        {writes: 1, entries: 1, min: 3},
		noBound:       {writes: 2, entries: 1, lag: 1},
		forgets:       {writes: 1, entries: 1, lag: 1},
	} {
		if few() && (x == tooEarly || x == anySession || x == learnersLater || x == anyPlace || x == noLease) {
			continue // it takes the longest histories to see them
		}
		t.Run(string(x), func(t *testing.T) {
			bad, states := explore(l, x, 2_000_000)
			if bad == nil {
				t.Fatalf("none of %d states is wrong: the rule is not needed, or the explorer is blind", states)
			}
			t.Logf("%d states:\n%s", states, strings.Join(bad, "\n"))
		})
	}
}
