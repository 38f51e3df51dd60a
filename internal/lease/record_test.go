package lease

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/bubble"
)

func TestRecord(t *testing.T) {
	t.Parallel()
	const s = time.Second
	r := newRecord(1 * s)
	want := func(what string, term uint64, now, until time.Duration) {
		t.Helper()
		if got := r.left(term, now); got != until-now {
			t.Errorf("%s: %v left, want %v", what, got, until-now)
		}
	}
	want("nobody was answered: the record's beginning counts", 1, 2*s, s+overdue(Longest))
	want("long ago", 1, 5*s, 5*s)
	r.answer(1, Longest, 5*s)
	r.answer(1, Shortest, 5500*time.Millisecond)
	want("the same leader", 1, 6*s, 6*s)
	want("a later one: its longest lease counts, not its last", 2, 6*s, 5*s+overdue(Longest))
	want("an earlier one", 0, 6*s, 6*s+overdue(Longest))
	r.answer(3, Shortest, 6*s)
	want("the later one, answered", 3, 6*s, 5*s+overdue(Longest))
	r.answer(2, Shortest, 8*s)
	want("an earlier one was answered since", 3, 8*s, 8*s+overdue(Shortest))
	r.answer(4, Shortest, 11*s)
	want("and before the next leader", 4, 11*s, 11*s)
	r.answer(1, Longest, 13*s)
	r.answer(5, Shortest, 14*s)
	want("the latest of the earlier ones counts", 5, 14*s, 13*s+overdue(Longest))
}

// TestInherit: what earlier leaders granted is over when the records of a quorum say so,
// and not before the leader has known its voters for the longest lease.
func TestInherit(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	voters := []string{who(0).UUID, who(1).UUID, who(2).UUID}
	start := 10 * time.Second
	for _, tc := range []struct {
		what    string
		own     time.Duration // what the leader's record leaves
		reports map[int]time.Duration
		since   time.Duration // how long it has known the voters
		before  string        // who led before
		want    time.Duration // after the beginning
	}{
		{what: "nobody reports", own: 400 * ms, since: time.Hour, want: overdue(Longest)},
		{
			what: "everybody is given time to be heard", own: 400 * ms, reports: map[int]time.Duration{1: 0},
			since: time.Hour, want: gracePeriod,
		},
		{
			what: "but for who led before", before: who(0).UUID, own: 400 * ms, reports: map[int]time.Duration{1: 0},
			since: time.Hour, want: 400 * ms,
		},
		{
			what: "the latest counts", own: 400 * ms, reports: map[int]time.Duration{1: 1400 * ms}, since: time.Hour,
			want: 1400 * ms,
		},
		{
			what: "whoever reports is heard", own: 400 * ms, reports: map[int]time.Duration{1: 0, 2: 1500 * ms},
			since: time.Hour, want: 1500 * ms,
		},
		{
			what: "voters are new", own: 400 * ms, reports: map[int]time.Duration{1: 0}, since: 50 * ms,
			want: overdue(Longest) - 50*ms,
		},
		{
			what: "who does not vote does not count", own: 400 * ms, reports: map[int]time.Duration{3: 0},
			since: time.Hour, want: overdue(Longest),
		},
	} {
		g := newGranter(7, Shortest)
		g.SetNodes(nodesOf(1), tc.before, start)
		g.Begin(start)
		for i, left := range tc.reports {
			g.Answer(who(i), 7, 0, 0, left, start)
			g.Answer(who(i), 6, 0, 0, 0, start) // of another term: no report
		}
		g.Confirm(electorate{Voters: voters, Since: start - tc.since, Self: who(0).UUID, Own: 7, Left: tc.own}, start)
		if s := g.State(nodesOf(1)[0], start); s.Left != tc.want || s.Ended {
			t.Errorf("%s: %v are left, want %v", tc.what, s.Left, tc.want)
		}
		// A node that registers under this leader has no lease of an earlier one.
		g.SetNodes(nodesOf(9), "", start)
		if s := g.State(nodesOf(9)[0], start); s.Left != overdue(Longest) {
			t.Errorf("%s: %v are left to a node that registered since, want %v", tc.what, s.Left, overdue(Longest))
		}
	}
}

// TestTakeoverOfASilentLeader: when the leader has fallen silent, the next one
// knows from the voters until when its leases go on, and neither counts a whole
// lease from its own beginning nor waits to hear it.
func TestTakeoverOfASilentLeader(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, 5, 5)
		w.run()
		time.Sleep(10 * time.Second) // everybody has known the voters for long
		w.lead(0, 1)
		w.within(100*time.Millisecond, "everybody has a lease", w.allValid)
		time.Sleep(3 * testD)
		w.net.Isolate("10.0.0.1")
		silent := time.Now()
		time.Sleep(testD * 5 / 8)
		for _, s := range w.nodes[1:] {
			s.term.Store(2)
		}
		w.nodes[2].before.Store("a")
		w.nodes[2].leads.Store(true)
		w.wakeAll()
		ended := func() bool {
			s, leading := w.nodes[2].State(w.node(0))
			if leading && s.Ended && w.nodes[0].valid() {
				t.Fatal("the lease is said to have ended, and its holder has it")
			}
			return leading && s.Ended
		}
		w.within(3*time.Second, "the lease of the old leader has ended", ended)
		if took := time.Since(silent); took > overdue(testD)+5*time.Millisecond {
			t.Errorf("took %v since its last word", took)
		}
		for i := 1; i < 5; i++ {
			if s, _ := w.nodes[2].State(w.node(i)); s.Ended || !w.nodes[i].valid() {
				t.Errorf("node %d, which answers: %+v", i, s)
			}
		}
	})
}
