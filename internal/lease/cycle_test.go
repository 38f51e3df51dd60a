package lease

import (
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/bubble"
)

// TestCycle: rounds are half a lease apart while all answer, and an eighth while somebody
// does not.
func TestCycle(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	c := &cycle{d: 800 * ms}
	expect := func(what string, want time.Duration) {
		t.Helper()
		if due := c.due(); due != want {
			t.Errorf("%s: at %v, want %v", what, due, want)
		}
	}
	expect("at first", 0)
	c.ask(1, 2, ms)
	expect("nobody has answered", 101*ms)
	c.answered(1)
	expect("one has not", 101*ms)
	c.answered(1)
	expect("all have", 401*ms)
	c.joined()
	expect("one more was asked", 101*ms)
	c.ask(2, 1, 101*ms)
	c.answered(1)
	expect("an answer to an earlier round", 201*ms)
	if c.slept(201*ms) || !c.slept(500*ms) {
		t.Error("a round that begins in time is taken for late, or a late one is not")
	}
	c.answered(2)
	for _, step := range []struct {
		what  string
		do    func()
		waits bool
	}{
		{"all had answered", func() { c.ask(3, 2, 600*ms) }, true},
		{"one is missing", func() { c.answered(3) }, true},
		{"all have answered", func() { c.answered(3) }, false},
		{"one did not answer", func() { c.ask(4, 1, 900*ms); c.ask(5, 1, 1000*ms) }, false},
	} {
		if step.do(); c.waits() != step.waits {
			t.Errorf("%s: what is confirmed waits: %v, want %v", step.what, c.waits(), step.waits)
		}
	}
	c.hurry()
	expect("when it should begin at once", 0)
}

// TestRoundsOverlap: where answers take longer than the pause between rounds, these do not
// wait for them, and each renews all leases.
func TestRoundsOverlap(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	const trip = 400 * ms
	voters := []string{who(0).UUID, who(1).UUID, who(2).UUID}
	g, c := newGranter(1, Longest), &cycle{d: Longest}
	g.SetNodes(nodesOf(1, 2, 3), "", 0)
	asked := make(map[uint64]time.Duration)
	var number uint64
	var granted time.Duration
	for now := ms; now < 5*time.Second; now += ms {
		for round, at := range asked {
			if now != at+trip {
				continue
			}
			number++
			for _, i := range []int{1, 2} {
				g.Answer(who(i), 1, round, number, 0, now)
				c.answered(round)
			}
			if len(g.Confirm(electorate{Voters: voters, Self: who(0).UUID, Own: 1}, now)) == 2 {
				granted = now
			}
		}
		if c.due() <= now {
			round, _ := g.Begin(now)
			c.ask(round, 2, now)
			asked[round] = now
		}
		if now > 2*trip+Longest/slowTrip && now-granted > Longest/slowTrip {
			t.Fatalf("at %v the last grants were at %v", now, granted)
		}
	}
}

// hooked is a Consensus whose Term does something while it is read.
type hooked struct {
	Consensus
	during func()
}

func (h *hooked) Term() uint64 {
	term := h.Consensus.Term()
	if f := h.during; f != nil {
		h.during = nil
		f()
	}
	return term
}

// TestOwnTermIsOfTheRound: the leader's own voter confirms no round that began
// after its term was read. Here it votes for another leader between the two.
func TestOwnTermIsOfTheRound(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3, 3)
	leader := w.nodes[0]
	h := &hooked{Consensus: leader}
	leader.c.Consensus = h
	l := leader.Leases
	begin := func() {
		l.lead.mu.Lock()
		defer l.lead.mu.Unlock()
		l.ask()
	}
	l.lead.granter, l.lead.cycle = newGranter(1, testD), cycle{d: testD}
	l.lead.granter.SetNodes(w.active, "", leader.Now())
	begin()
	h.during = func() {
		leader.term.Store(2)
		l.lead.granter.Answer(w.nodes[1].who, 1, 0, 1, 0, leader.Now()) // a request
		begin()
		l.lead.granter.Answer(w.nodes[2].who, 1, l.lead.round, 0, 0, leader.Now())
	}
	l.advance()
	if r := l.lead.granter.rows[w.nodes[1].who]; r.newest.number != 1 || r.granted != 0 {
		t.Errorf("granted on a term that was read before the round: %+v", *r)
	}
	l.advance()
	if !l.lead.granter.deposed {
		t.Error("the term that was read since does not count either")
	}
}

// TestRoundsAreNotReused: an answer to a round of an earlier leadership confirms
// nothing in a later one of the same node.
func TestRoundsAreNotReused(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 3, 3)
		w.run()
		seen := uint64(0)
		for term := uint64(1); term < 5; term++ {
			w.lead(0, term)
			w.within(time.Second, "everybody has a lease of this term", func() bool {
				l := &w.nodes[0].lead
				l.mu.Lock()
				defer l.mu.Unlock()
				return w.allValid() && l.granter.term == term && l.granter.confirmed == l.granter.round
			})
			w.nodes[0].lead.mu.Lock()
			now := w.nodes[0].lead.granter.round
			w.nodes[0].lead.mu.Unlock()
			if now <= seen {
				t.Fatalf("term %d: round %d after round %d", term, now, seen)
			}
			seen = now
		}
	})
}

// TestASleepingLeaderBlamesNobody: a leader that was paused for longer than a
// lease has heard nobody; it hears them out before it says that theirs ended.
func TestASleepingLeaderBlamesNobody(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 3, 3)
		w.run()
		w.lead(0, 1)
		w.within(100*time.Millisecond, "everybody has a lease", w.allValid)
		w.nodes[0].slept.Store(int64(time.Hour))
		if w.nodes[0].valid() {
			t.Error("the leader's own lease outlived an hour of sleep")
		}
		for i := range w.nodes {
			if s, ok := w.nodes[0].State(w.node(i)); !ok || s.Ended || s.Left <= 0 {
				t.Errorf("at once, of %d: %+v", i, s)
			}
		}
		w.within(50*time.Millisecond, "everybody has a lease again", w.allValid)
		w.throughout(testD, "and keeps it", func() bool {
			s, _ := w.nodes[0].State(w.node(0))
			return w.allValid() && !s.Ended
		})
		// One that is really gone is still found out.
		w.net.Isolate("10.0.0.3")
		w.nodes[0].slept.Add(int64(time.Hour))
		w.within(gracePeriod+testD, "the lease of the one that is gone ends", func() bool {
			s, _ := w.nodes[0].State(w.node(2))
			return s.Ended
		})
	})
}

// TestAHungPeerHoldsUpNobody: a stream whose peer takes nothing any more costs a
// write's time-out once, and the others keep their leases.
func TestAHungPeerHoldsUpNobody(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 4, 3)
		var hang atomic.Bool
		w.nodes[0].wrap = func(c net.Conn) net.Conn {
			if c.RemoteAddr().(*net.TCPAddr).IP.String() != "10.0.0.4" {
				return c
			}
			return &clogged{Conn: c, hang: &hang}
		}
		w.nodes[3].wrap = func(c net.Conn) net.Conn { return &clogged{Conn: c, hang: &hang} }
		w.run()
		w.lead(0, 1)
		w.within(100*time.Millisecond, "everybody has a lease", w.allValid)
		hang.Store(true)
		w.throughout(5*time.Second, "the others keep theirs", func() bool {
			return w.nodes[0].valid() && w.nodes[1].valid() && w.nodes[2].valid()
		})
		if w.nodes[3].valid() {
			t.Error("the one that hears nothing has a lease")
		}
	})
}

// clogged is a stream whose writes block until their deadline.
type clogged struct {
	net.Conn
	hang     *atomic.Bool
	deadline time.Time
}

func (c *clogged) SetWriteDeadline(d time.Time) error {
	c.deadline = d
	return c.Conn.SetWriteDeadline(d)
}

func (c *clogged) Write(b []byte) (int, error) {
	if c.hang.Load() {
		time.Sleep(time.Until(c.deadline))
		return 0, net.ErrClosed
	}
	return c.Conn.Write(b)
}

// counted counts the writes to a stream.
type counted struct {
	net.Conn
	n *atomic.Int64
}

func (c counted) Write(b []byte) (int, error) {
	c.n.Add(1)
	return c.Conn.Write(b)
}

// TestIdleCost: a calm cycle sends each node a ping and a grant.
func TestIdleCost(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 5, 3)
		var sent atomic.Int64
		w.nodes[0].wrap = func(c net.Conn) net.Conn { return counted{c, &sent} }
		w.run()
		w.lead(0, 1)
		w.within(100*time.Millisecond, "everybody has a lease", w.allValid)
		time.Sleep(time.Second)
		before := sent.Load()
		time.Sleep(10 * testD)
		const perCycle = 4 + 4
		if n := sent.Load() - before; n > 10*cycles*perCycle+perCycle || n < 10*cycles*perCycle-perCycle {
			t.Errorf("%d frames in %d cycles, want %d each", n, 10*cycles, perCycle)
		}
	})
}
