package replog

import (
	"errors"
	"fmt"
	"testing"
)

// group is replicas that hear each other at once, and whose disks are quick. The first
// one leads.
type group struct {
	t    testing.TB
	view View
	all  []*Replica
}

func newGroup(t testing.TB, inSync, learners int) *group {
	g := &group{t: t}
	for i := range inSync + learners {
		g.all = append(g.all, New(name(i), Log{}))
		g.view.Others = append(g.view.Others, Member{Node: name(i), Session: 1, InSync: i < inSync})
	}
	g.lead(0)
	return g
}

// lead begins an epoch.
func (g *group) lead(primary int) {
	g.view.Epoch++
	g.view.Primary = name(primary)
	g.tell()
}

// tell has all replicas hear of the view.
func (g *group) tell() {
	for i, r := range g.all {
		v := g.view
		v.Session = v.Others[i].Session
		v.Others = append(append([]Member(nil), g.view.Others[:i]...), g.view.Others[i+1:]...)
		r.SetView(v)
	}
	g.settle()
}

func (g *group) settle() {
	for quiet := false; !quiet; {
		quiet = true
		for _, p := range g.all {
			if p.Leads() == 0 {
				continue
			}
			p.Stored(p.Unwritten())
			for i, r := range g.all {
				m, ok := p.Append(name(i), 100)
				if !ok || r == p {
					continue
				}
				quiet = false
				s, refused, err := r.Accept(m)
				if err != nil {
					g.t.Fatal(err)
				}
				if !refused {
					r.Stored(r.Unwritten())
					s = r.Standing()
				}
				p.Heard(name(i), s)
			}
		}
	}
}

func (g *group) propose(r *Replica, change string) Place {
	g.t.Helper()
	p, err := r.Propose([]byte(change))
	if err != nil {
		g.t.Fatal(err)
	}
	return p
}

// committed returns what a replica may apply after an index.
func committed(r *Replica, after uint64) (all []string) {
	for {
		es := r.ToApply(after, 100)
		if len(es) == 0 {
			return all
		}
		for _, e := range es {
			all = append(all, string(e.Change))
			after = e.Index
		}
	}
}

func TestCommit(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 3, 0)
	for i := range 50 {
		g.propose(g.all[0], fmt.Sprintf("change %d", i)) // several messages of 100 bytes
	}
	g.settle()
	for i, r := range g.all {
		if all := committed(r, 1); len(all) != 50 || all[49] != "change 49" || r.Commit() != 51 {
			t.Errorf("%s has committed %d changes up to %d, want 50 up to 51", name(i), len(all), r.Commit())
		}
	}
	if _, err := g.all[1].Propose([]byte("x")); !errors.Is(err, ErrNotPrimary) {
		t.Errorf("a follower proposes: %v, want ErrNotPrimary", err)
	}
}

// TestSurplusIsCut: what only a primary that was replaced has is overruled.
func TestSurplusIsCut(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 3, 0)
	g.propose(g.all[0], "kept")
	g.settle()
	for range 3 {
		g.propose(g.all[0], "lost")
	}
	g.all[0].Stored(g.all[0].Unwritten())
	g.lead(1)
	g.propose(g.all[1], "new")
	g.settle()
	for i, r := range g.all {
		if got, want := fmt.Sprint(committed(r, 0)), "[ kept  new]"; got != want {
			t.Errorf("%s has %s, want %s", name(i), got, want)
		}
	}
}

// TestNoticesOfWhatWasCut: a disk that is slow may have written entries that were
// replaced meanwhile. That they are there says nothing of those that are in the log
// now, even if these are the same again.
func TestNoticesOfWhatWasCut(t *testing.T) {
	t.Parallel()
	r := New("b", Log{})
	r.SetView(View{Epoch: 1, Primary: "a", Session: 1})
	accept := func(epoch uint64, entries ...Entry) Batch {
		t.Helper()
		if _, refused, err := r.Accept(Append{Epoch: epoch, Session: 1, Entries: entries}); refused || err != nil {
			t.Fatal(refused, err)
		}
		return r.Unwritten()
	}
	first := Entry{Place{1, 1}, nil}
	slow := accept(1, first)
	accept(2, Entry{Place{2, 1}, nil})
	last := accept(3, first, Entry{Place{3, 2}, nil})
	r.Stored(slow)
	if s := r.Standing().Stored; s != (Place{}) {
		t.Errorf("the replica tells of %v, and a crash would lose it", s)
	}
	r.Stored(last)
	if s := r.Standing().Stored; s != (Place{3, 2}) {
		t.Errorf("the replica tells of %v, want the last entry", s)
	}
}

// TestTrimmed: a learner that lacks what was trimmed copies a snapshot; one that was
// away for a while gets the rest of the log alone.
func TestTrimmed(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 2, 1)
	a, c := g.all[0], g.all[2]
	for i := range 20 {
		g.propose(a, fmt.Sprint(i))
	}
	g.settle()
	if got := fmt.Sprint(a.CaughtUp()); got != "[{c 1 false}]" {
		t.Errorf("caught up: %s, want c", got)
	}
	a.Trim(10)
	if a.log.Base() != (Place{1, 10}) || len(committed(a, 10)) != 11 {
		t.Errorf("the log goes on from %v with %d changes, want (1, 10) and 11", a.log.Base(), len(committed(a, 10)))
	}
	again := func(l Log) {
		g.all[2] = New("c", l)
		g.view.Others[2].Session++
		g.tell()
	}
	again(NewLog(Place{}, c.log.entries[:15]))
	behind := func() bool { _, b := a.Behind("c"); return b }
	if behind() || g.all[2].Last() != a.Last() {
		t.Errorf("c is at %v after a restart, want %v", g.all[2].Last(), a.Last())
	}
	again(Log{})
	if !behind() || len(a.CaughtUp()) != 0 {
		t.Fatal("the log brings an empty replica what it does not have")
	}
	g.all[2].Restore(Place{1, 12})
	a.Lost("c")
	g.settle()
	if behind() || len(committed(g.all[2], 12)) != 9 || len(a.CaughtUp()) != 1 {
		t.Errorf("after a snapshot c has %q, want 9 changes", committed(g.all[2], 12))
	}
}

func TestLaggards(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 3, 0)
	a := g.all[0]
	g.view.MinCopies = 2
	g.tell()
	p := g.propose(a, "x")
	a.Stored(a.Unwritten())
	if n := len(a.Laggards(p.Index)); n != 2 || a.Commit() == p.Index {
		t.Errorf("%d replicas hold it up, want 2", n)
	}
	for k := range 2 { // both copy anew, the second one against the wish for two copies
		g.view.Others[k+1] = Member{Node: name(k + 1), Session: 2}
		v := g.view
		v.Session, v.Others = 1, v.Others[1:]
		a.SetView(v)
	}
	if _, err := a.Propose([]byte("y")); !errors.Is(err, ErrTooFew) || a.Commit() == p.Index {
		t.Errorf("one copy of two: %v, want ErrTooFew, and nothing committed", err)
	}
}

// BenchmarkCommit is the work of three replicas for one change, 64 at a time.
func BenchmarkCommit(b *testing.B) {
	g := newGroup(b, 3, 0)
	change := make([]byte, 100)
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		if _, err := g.all[0].Propose(change); err != nil {
			b.Fatal(err)
		}
		if i%64 == 0 {
			g.settle()
			for _, r := range g.all {
				r.Trim(r.Commit())
			}
		}
	}
}

// TestNoDoubtAfterASnapshot: a copy may be asked to lead before it has heard of any commit.
func TestNoDoubtAfterASnapshot(t *testing.T) {
	t.Parallel()
	r := New("a", Log{})
	if r.Restore(Place{Epoch: 2, Index: 7}); r.Doubtful() {
		t.Error("a log without entries is doubtful")
	}
}
