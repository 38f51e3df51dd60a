package replica

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/host"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
	"github.com/skshohagmiah/clusterkit/replica/internal/once"
)

// TestChangesLeaveOneAnswer: what a partition remembers grows with its callers, and not with their changes.
func TestChangesLeaveOneAnswer(t *testing.T) {
	t.Parallel()
	virtual(t, 1, Options{}, func(l *lab.Lab[*Table[int]]) {
		n, ctx := l.Running()[1], l.T.Context()
		for i := 1; i <= 100; i++ {
			if got, err := n.App.Update(ctx, "key", func(n *int, _ *Tx) error { *n++; return nil }); got != i {
				l.T.Fatalf("change %d comes to %d: %v", i, got, err)
			}
		}
		c, answers := n.App.asker.way.(*core), 0
		p, _ := c.partition("key")
		c.host.Look(p, 0, func(s host.State) { answers = s.(*rows).calls.others.Len() })
		if answers != 1 {
			l.T.Errorf("%d answers are remembered, want 1", answers)
		}
	})
}

// TestLanesAheadOfTheClock: very many callers have heard a clock that was taken back since, by a failover or
// with all memory. Changes go on, and keys expire, before the clock is there again.
func TestLanesAheadOfTheClock(t *testing.T) {
	virtual(t, 1, Options{Expire: time.Second}, func(l *lab.Lab[*Table[int]]) {
		c, far := l.Running()[1].App.asker.way.(*core), outsider(l)
		defer far.Close()
		table, _ := Dial[int](far, "table", Options{Expire: time.Second})
		l.Net.SetDelay(10*time.Millisecond, 10*time.Millisecond)
		p, _ := c.partition("key")
		is(l.T, "before", table.Set(l.T.Context(), "key", 1), nil)
		c.host.Look(p, 0, func(s host.State) {
			for lane := range remembered + 1 {
				s.(*rows).calls.keep(once.Call{ID: fmt.Sprint(lane), Made: millis(time.Hour), Sum: 1}, false, nil)
			}
		})
		ctx, cancel := context.WithTimeout(l.T.Context(), 3*time.Second)
		defer cancel()
		is(l.T, "afterwards", table.Set(ctx, "key", 2), nil)
		time.Sleep(2 * time.Second)
		if got, err := table.Get(ctx, "key"); got != 0 || err != nil {
			l.T.Errorf("a key whose time has come is %d, %v", got, err)
		}
	})
}
