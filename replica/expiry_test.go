package replica

import (
	"context"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/host"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
)

// roles returns the node that leads a key once roles are shared, and another one with a copy.
func roles[A any](l *lab.Lab[A], key string) (primary, other int) {
	time.Sleep(10 * time.Second)
	for _, n := range l.Running() {
		p, _ := n.Kit.GetPartition(key)
		for _, r := range p.Replicas {
			if i := int(r.Node[5] - '0'); r.Node == p.Primary {
				primary = i
			} else {
				other = i
			}
		}
	}
	return primary, other
}

func increment(n *int, _ *Tx) error { *n++; return nil }

// clockOf returns the clock of the key "k", and changes nothing.
func clockOf(t *testing.T, table *Table[int]) (clock time.Duration) {
	look := func(_ *int, tx *Tx) error { clock = tx.Clock; return io.EOF }
	is(t, "a look at the clock", errorOf(table.Update(t.Context(), "k", look)), io.EOF)
	return clock
}

// TestExpiredStaysAway: a key that somebody has seen absent comes back neither by a failover, nor by an
// Update that had read it before.
func TestExpiredStaysAway(t *testing.T) {
	const lives = 30*time.Second + 300*time.Millisecond // between two sweeps
	virtual(t, 3, Options{Expire: lives}, func(l *lab.Lab[*Table[int]]) {
		t, ctx := l.T, l.T.Context()
		primary, other := roles(l, "k")
		table := l.Running()[other].App
		gone := func() {
			for n := 1; n != 0; time.Sleep(10 * time.Millisecond) {
				n, _ = table.Get(ctx, "k")
			}
		}
		is(t, "Set", table.Set(ctx, "k", 100), nil)
		began := l.Now()
		if n, err := table.Update(ctx, "k", func(n *int, _ *Tx) error { gone(); *n++; return nil }); n != 1 {
			t.Errorf("the key was gone, and one more is %d, %v", n, err)
		}
		if took := l.Now() - began; took < lives-50*time.Millisecond || took > lives+100*time.Millisecond {
			t.Errorf("the key has lived for %v, want %v", took, lives)
		}
		gone()
		l.Crash(primary)
		if n, err := table.Get(ctx, "k"); n != 0 || err != nil {
			t.Errorf("the key was gone, and is %d, %v after a failover", n, err)
		}
	})
}

// TestExpiresThoughItMoves: a new primary takes back little of a key's time. The shortest times count as well.
func TestExpiresThoughItMoves(t *testing.T) {
	virtual(t, 3, Options{Expire: 50 * time.Second}, func(l *lab.Lab[*Table[int]]) {
		t, ctx, n := l.T, l.T.Context(), l.Running()[1]
		for _, d := range []time.Duration{time.Microsecond, -time.Second} {
			is(t, "Update", errorOf(n.App.Update(ctx, "k", func(n *int, tx *Tx) error {
				tx.Expire(d)
				return increment(n, tx)
			})), nil)
			time.Sleep(2 * time.Millisecond)
			if got, err := n.App.Get(ctx, "k"); got != 0 || err != nil {
				t.Errorf("after Expire(%v): %d, %v", d, got, err)
			}
		}
		is(t, "Set", n.App.Set(ctx, "k", 1), nil)
		for range 6 { // of ten seconds each
			primary, other := roles(l, "k")
			p, _ := n.Kit.GetPartition("k")
			is(t, "a move", n.Kit.Admin().MovePartition(ctx, p.ID, fmt.Sprint("node-", primary),
				fmt.Sprint("node-", other)), nil)
		}
		time.Sleep(5 * time.Second)
		if got, err := n.App.Get(ctx, "k"); got != 0 || err != nil {
			t.Errorf("after 65 s: %d, %v", got, err)
		}
	})
}

// TestClock: it stands still without a quorum, and a failover keeps what a function was told a second before.
func TestClock(t *testing.T) {
	virtual(t, 3, Options{}, func(l *lab.Lab[*Table[int]]) {
		t := l.T
		_, other := roles(l, "k")
		table := l.Running()[other].App
		before := clockOf(t, table)
		for i := range l.Running() {
			l.Net.Isolate(lab.IP(i))
		}
		time.Sleep(2 * time.Minute)
		l.Net.Heal()
		l.Healthy()
		if after := clockOf(t, table); after-before > 30*time.Second {
			t.Errorf("the clock has gone from %v to %v while nobody was served", before, after)
		}
		primary, other := roles(l, "k")
		table = l.Running()[other].App
		time.Sleep(2 * time.Minute)
		before = clockOf(t, table)
		time.Sleep(sweepEvery + 100*time.Millisecond)
		l.Crash(primary)
		if after := clockOf(t, table); after < before {
			t.Errorf("the clock has gone back from %v to %v", before, after)
		}
	})
}

// TestWrongCalendar: a primary whose machine is a year ahead has no calls of others refused, and no answer
// forgotten before its time. These go when that has come, without another call.
func TestWrongCalendar(t *testing.T) {
	const year = 365 * 24 * time.Hour
	lab.Run(t, 3, true, func(ck *clusterkit.ClusterKit) *Table[int] {
		table := New[int](ck, "table", Options{})
		if ck.GetMyNodeID() == "node-1" {
			table.asker.way.(*core).calendar.machine = func() time.Time { return time.Now().Add(year) }
		}
		return table
	}, func(l *lab.Lab[*Table[int]]) {
		t, ctx, wrong, right := l.T, l.T.Context(), l.Running()[1], l.Running()[2].App
		time.Sleep(10 * time.Second)
		key := "k"
		p, _ := wrong.Kit.GetPartition(key)
		for ; p.Primary != "node-1"; p, _ = wrong.Kit.GetPartition(key) {
			key += "k"
		}
		first := ID("first", time.Now())
		for i := range 4 {
			if n, err := right.Update(ctx, key, increment, first); n != 1 {
				t.Errorf("try %d: %d, %v, want 1", i, n, err)
			}
			ahead := ID(fmt.Sprint(i), time.Now().Add(year))
			is(t, "a call from there", errorOf(wrong.App.Update(ctx, key, increment, ahead)), nil)
			time.Sleep(compareEvery)
		}
		time.Sleep(remember)
		wrong.App.asker.way.(*core).host.Look(p.Index, 0, func(s host.State) {
			if n := s.(*rows).calls.named.Len(); n != 4 {
				t.Errorf("%d answers are remembered, want those of next year alone", n)
			}
		})
		is(t, "a late repeat", errorOf(right.Update(ctx, key, increment, first)), ErrTooLate)
		is(t, "a new call", errorOf(right.Update(ctx, key, increment, ID("new", time.Now()))), nil)
	})
}

// TestWatchOnFormerPrimary: who watches on a node that loses the key's partition is told by the next one.
func TestWatchOnFormerPrimary(t *testing.T) {
	virtual(t, 4, Options{}, func(l *lab.Lab[*Table[int]]) {
		primary, other := roles(l, "k")
		ctx, cancel := context.WithTimeout(l.T.Context(), watchWithin/2)
		defer cancel()
		n := l.Running()[other]
		go func() {
			time.Sleep(time.Second)
			is(l.T, "Drain", n.Kit.Admin().Drain(ctx, fmt.Sprint("node-", primary), nil), nil)
			is(l.T, "Set", n.App.Set(ctx, "k", 1), nil)
		}()
		for v := range l.Running()[primary].App.Watch(ctx, "k") {
			if v == 1 {
				time.Sleep(time.Second)
				return
			}
		}
		l.T.Error("the watcher is not told")
	})
}

// TestClockWhileReconcileWaits: a failover takes back a minute of it at most, though nobody has looked.
func TestClockWhileReconcileWaits(t *testing.T) {
	const waited = 5 * time.Minute
	lab.Run(t, 3, true, func(ck *clusterkit.ClusterKit) *Table[int] {
		table := New[int](ck, "table", Options{})
		table.Reconcile(func(context.Context, string, int) (time.Duration, error) { return time.Hour, nil })
		return table
	}, func(l *lab.Lab[*Table[int]]) {
		primary, other := roles(l, "k")
		table := l.Running()[other].App
		is(l.T, "Set", table.Set(l.T.Context(), "k", 1), nil)
		before := clockOf(l.T, table)
		time.Sleep(waited)
		l.Crash(primary)
		if lost := before + waited - clockOf(l.T, table); lost > time.Minute+sweepEvery {
			l.T.Errorf("a failover has taken back %v of %v", lost, waited)
		}
	})
}

// TestClockOfAnUpdateInFailover: a change whose function was told a time that is taken back runs again.
func TestClockOfAnUpdateInFailover(t *testing.T) {
	virtual(t, 3, Options{}, func(l *lab.Lab[*Table[string]]) {
		primary, other := roles(l, "k")
		table := l.Running()[other].App
		txOf(l.T, table, "k", "free")
		time.Sleep(20 * time.Second)
		var told time.Duration
		_, err := table.Update(l.T.Context(), "k", func(s *string, tx *Tx) error {
			if l.Running()[primary] != nil {
				l.Crash(primary)
			}
			*s, told = "taken", tx.Clock
			return nil
		})
		if next := txOf(l.T, table, "k", "free").Clock; err != nil || next < told {
			l.T.Errorf("the clock says %v after a change at %v, %v", next, told, err)
		}
	})
}
