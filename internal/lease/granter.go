package lease

import (
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

// Incarnation names one run of one node.
type Incarnation = topology.Incarnation

// Node is an active node by the leader's applied topology.
type Node struct {
	Incarnation
	// Registration is the Raft index at which the node last became active.
	Registration uint64
	// Addr is host:port of its cluster port.
	Addr string
}

// grant tells a holder that its request was granted.
type grant struct {
	To           Incarnation
	Request      uint64
	Registration uint64
	// Duration is how long the lease lasts, from the request on.
	Duration time.Duration
}

// electorate is what a leader knows of those whose confirmation counts.
type electorate struct {
	// Voters are the UUIDs of the voters in the newest configuration.
	Voters []string
	// Since is since when, by the leader's time, this node has known no other
	// set of voters; its own start at the latest.
	Since time.Duration
	// Self is the leader's UUID; Own is its own Raft term, read after the round
	// began; Left is what its own record said then.
	Self string
	Own  uint64
	Left time.Duration
}

// overdue returns how long after its beginning a lease of duration d is over
// for everybody: d on a clock that is 1 % slow, and a quarter of d, 100 ms at most, for
// what is between reading a clock and acting on it.
func overdue(d time.Duration) time.Duration { return d + d/100 + min(d/4, 100*time.Millisecond) }

// granter decides for one leadership: a value without I/O or a clock. now is
// the leader's monotonic time throughout.
type granter struct {
	term  uint64
	d     time.Duration // of the leases that are granted now; see SetDuration
	next  time.Duration // what rounds tell of it, from the round since on
	since uint64

	begun [keptRounds]time.Duration // when the newest rounds began, each at its number modulo their count
	trip  time.Duration             // what it took until a quorum had answered the round that was confirmed last
	slow  time.Duration             // see Slow

	round     uint64            // the newest that has begun
	answered  map[string]uint64 // by voter: the newest round that it has answered under the term
	confirmed uint64            // the newest round that a quorum has answered, or a later one
	deposed   bool              // somebody has answered with a higher term
	rows      map[Incarnation]*row
	waiting   []Incarnation // who has asked and waits for a grant

	began   bool                     // SetNodes was called
	reports map[string]time.Duration // by voter: when it takes the leases of earlier leaders for over; see inherit
}

// keptRounds bounds the rounds whose beginning is known: where answers take long, several are under way.
const keptRounds = 16

// row is what the leader knows of one node's lease.
type row struct {
	registration uint64
	newest       request              // the last that arrived
	answered     uint64               // the newest round that it has answered
	granted      uint64               // the newest round from which a lease was counted
	waits        bool                 // it is in waiting
	ends         time.Duration        // when the newest granted lease is over for everybody
	inherited    time.Duration        // when what an earlier leader may have granted is
	reached      time.Duration        // when a stream to it was opened last
	ended        bool                 // that was told: nothing more is granted
	trips        [usual]time.Duration // what its last answers took
}

// usual is how many answers in a row are slow where a node is far.
const usual = 4

// request is a node's request for a lease; the zero value is none.
type request struct {
	number  uint64
	arrived time.Duration
}

// lasts returns how long a lease lasts from a request on that would be over d after the beginning
// of a round, by any clock that is right to 1 %: the request was sent before it arrived.
func (q request) lasts(began, d time.Duration) time.Duration {
	return d - max(0, q.arrived-began)/50*51
}

// newGranter begins a leadership with leases of duration d. What earlier leaders
// have granted is covered by SetNodes, which must be called next and counts from then.
func newGranter(term uint64, d time.Duration) *granter {
	return &granter{
		term: term, d: d, next: d, rows: make(map[Incarnation]*row), reports: make(map[string]time.Duration),
		answered: make(map[string]uint64),
	}
}

// SetDuration has leases last for d from now on, at most Longest. A longer one is granted
// only once a quorum has been told, by rounds that carry it: the voters remember until
// when leases may go on.
func (g *granter) SetDuration(d time.Duration) {
	if d != g.next {
		g.next, g.since = d, g.round+1
		g.d = min(g.d, d)
	}
}

// SetNodes says which nodes are active. Those of the first call may hold leases
// of earlier leaders, and are given time to be heard, but for the leader before this
// one, which has been silent or has handed over: it has until its lease is over. A node
// that registered anew begins anew: it is given the time of a lease to ask for one. One
// that is not active any more is forgotten.
func (g *granter) SetNodes(nodes []Node, before string, now time.Duration) {
	keep := make(map[Incarnation]*row, len(nodes))
	for _, n := range nodes {
		r := g.rows[n.Incarnation]
		if r == nil || r.registration != n.Registration {
			r = &row{registration: n.Registration, ends: now + overdue(Longest)}
			if !g.began {
				r.ends, r.inherited = now+gracePeriod, now+overdue(Longest)
			}
			if !g.began && n.UUID == before {
				r.ends = now
			}
		}
		keep[n.Incarnation] = r
	}
	for who := range g.rows {
		if keep[who] == nil {
			delete(g.answered, who.UUID) // what is left is bounded by the nodes that there are
		}
	}
	g.rows, g.began = keep, true
	g.waiting = slices.DeleteFunc(g.waiting, func(who Incarnation) bool {
		return keep[who] == nil || !keep[who].waits
	})
}

// gracePeriod is how long a new leader waits to hear a node, even if it can rule
// out that the node holds a lease.
const gracePeriod = Longest * 2 / 3

// Reached notes that a stream to a node has been opened, with a word of the node
// itself, and how long that took. One that is far, and was not heard yet, is
// given as long again to be asked and to be confirmed, once.
func (g *granter) Reached(who Incarnation, took, now time.Duration) {
	r := g.rows[who]
	if r == nil {
		return
	}
	if r.reached == 0 && !r.ended {
		r.ends = max(r.ends, now+min(took, Longest)+Longest/slowTrip)
	}
	r.reached = now // it is asked now, to join the round
}

// Begin begins a round and returns its number, and the duration that it tells. Those
// that are under way go on: where answers take long, several are.
func (g *granter) Begin(now time.Duration) (round uint64, tells time.Duration) {
	g.round++
	g.begun[g.round%keptRounds] = now
	return g.round, g.next
}

// beginning returns when a round began, or a later one where that is long ago.
func (g *granter) beginning(round uint64) time.Duration {
	return g.begun[max(round, g.round-min(g.round, keptRounds-1))%keptRounds]
}

// Answer notes a node's answer to a round: its Raft term when it answered, its
// request, and how long its record lets the leases of earlier leaders go on.
func (g *granter) Answer(from Incarnation, term, round, number uint64, left, now time.Duration) {
	if term > g.term {
		g.deposed = true
	}
	if term == g.term {
		// Who answers a round answers every earlier one: it was in the term
		// after that had begun, too.
		if round <= g.round && round > g.answered[from.UUID] {
			g.answered[from.UUID] = round
		}
		g.report(from.UUID, left, now)
	}
	if r := g.rows[from]; r != nil && !r.ended && number > r.newest.number {
		g.slow = max(g.slow, r.slowness(now-max(r.reached, g.beginning(round))))
		r.answered = max(r.answered, min(round, g.round))
	}
	g.Ask(from, number, now)
}

// report notes for how long a voter of this term lets the leases of earlier leaders go
// on. It will confirm no more of them, since it never goes back to an earlier term.
func (g *granter) report(voter string, left, now time.Duration) {
	until := now + left
	if known, ok := g.reports[voter]; g.reports != nil && (!ok || until < known) {
		g.reports[voter] = until
	}
}

// inherit bounds the leases of earlier leaders once a quorum of the voters has
// reported: one of these voters confirmed each of them, and was told its duration. A
// leader that has just learned of other voters may not share a voter with an earlier
// leader's quorum, and counts from that moment.
func (g *granter) inherit(e electorate) {
	if g.reports == nil {
		return // done
	}
	count, last := 0, e.Since+overdue(Longest)
	for _, v := range e.Voters {
		if at, ok := g.reports[v]; ok {
			count++
			last = max(last, at)
		}
	}
	if count <= len(e.Voters)/2 {
		return
	}
	g.reports = nil
	for _, r := range g.rows {
		r.inherited = min(r.inherited, last)
	}
}

// Ask notes a request alone: the leader's own, made before it begins a round. Whoever asks
// is there: before its lease is taken for over it has as long again to be granted one.
// The time in which to be heard ends with the first.
func (g *granter) Ask(from Incarnation, number uint64, now time.Duration) {
	if r := g.rows[from]; r != nil && number > r.newest.number {
		if r.newest.number == 0 {
			r.ends = 0
		}
		r.newest = request{number, now}
		r.ends = max(r.ends, now+overdue(g.d))
		if !r.waits && !r.ended {
			r.waits = true
			g.waiting = append(g.waiting, from)
		}
	}
}

// slowness takes how long a node took to answer, and returns for how long one must reckon
// with nothing from it: for as long, if that was an exception, as it has the processor
// and the network may lose a packet; for two trips, if it always takes so long.
func (r *row) slowness(trip time.Duration) time.Duration {
	if r.trips == ([usual]time.Duration{}) {
		for i := range r.trips {
			r.trips[i] = trip
		}
	}
	copy(r.trips[1:], r.trips[:])
	r.trips[0] = trip
	return max(trip, 2*slices.Min(r.trips[:]))
}

// Slow returns the greatest slowness of a node since this was asked last.
func (g *granter) Slow() time.Duration {
	slow := g.slow
	g.slow = 0
	return slow
}

// Confirm counts the answers, and returns grants for all nodes that have answered a round
// which a quorum of the voters has confirmed. now is when the own record was asked for its age.
//
// A lease lasts from the beginning of that round. Its holder does not know when that was, and
// counts from its request, which arrived so much later.
func (g *granter) Confirm(e electorate, now time.Duration) []grant {
	switch {
	case e.Own > g.term:
		g.deposed = true
	case e.Own == g.term:
		g.report(e.Self, e.Left, now)
	}
	g.inherit(e)
	if g.deposed {
		return nil
	}
	if confirmed := g.quorum(e); confirmed > g.confirmed {
		g.confirmed = confirmed
		g.trip = now - g.beginning(confirmed)
		if confirmed >= g.since {
			g.d = g.next
		}
	}
	var grants []grant
	g.waiting = slices.DeleteFunc(g.waiting, func(who Incarnation) bool {
		r := g.rows[who]
		if r.ended {
			return true
		}
		if who.UUID == e.Self {
			r.answered = g.round
		}
		round := min(r.answered, g.confirmed)
		began := g.beginning(round)
		lasts := r.newest.lasts(began, g.d)
		if round <= r.granted || g.round-round >= keptRounds || lasts <= 0 {
			return false
		}
		r.granted, r.waits = round, round < r.answered // that may be confirmed yet
		r.ends = max(r.ends, began+overdue(g.d))
		grants = append(grants, grant{
			To: who, Request: r.newest.number, Registration: r.registration, Duration: lasts,
		})
		return !r.waits
	})
	slices.SortFunc(grants, func(a, b grant) int { return strings.Compare(a.To.UUID, b.To.UUID) })
	return grants
}

// quorum returns the newest round that a quorum of the voters has answered, or
// answered a later one. The leader's own term was read after the newest began.
func (g *granter) quorum(e electorate) uint64 {
	answers := make([]uint64, 0, maxVoters)
	for _, v := range e.Voters {
		if v == e.Self && e.Own == g.term {
			answers = append(answers, g.round)
		} else {
			answers = append(answers, g.answered[v])
		}
	}
	if len(answers) == 0 {
		return 0
	}
	slices.Sort(answers)
	return answers[(len(answers)-1)/2]
}

// maxVoters is how many voters are counted without allocating; more may vote.
const maxVoters = 16

// State is what the leader knows of a lease.
type State = topology.Lease

// State returns the state of a node's lease for a registration. One that is
// over for everybody is ended from then on. Of a registration that SetNodes has
// not named yet, or not any more, nothing is known.
func (g *granter) State(n Node, now time.Duration) State {
	r := g.rows[n.Incarnation]
	if r == nil || r.registration != n.Registration {
		return State{Left: overdue(Longest)}
	}
	ends := max(r.ends, r.inherited)
	if now >= ends {
		r.ended = true
	}
	return State{
		Ended: r.ended, Left: max(0, ends-now),
		Renewing: !r.ended && r.newest.number != 0 && now-r.newest.arrived <= g.d*3/4,
	}
}
