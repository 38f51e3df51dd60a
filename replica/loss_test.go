package replica

import (
	"context"
	"iter"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
)

// TestLossIsTold: when a partition has lost its memory there is an event, watchers see their keys
// go, callers can ask, and those who knew its old clock have the new one.
func TestLossIsTold(t *testing.T) {
	events := make(chan clusterkit.DataLoss, 6)
	lab.Run(t, 1, true, func(ck *clusterkit.ClusterKit) *Table[string] {
		ck.OnDataLoss(func(e clusterkit.DataLoss) { events <- e })
		return New[string](ck, "table", Options{})
	}, func(l *lab.Lab[*Table[string]]) {
		c := outsider(l)
		defer c.Close()
		table, _ := Dial[string](c, "table", Options{})
		ctx, cancel := context.WithTimeout(l.T.Context(), 3*time.Minute)
		defer cancel()
		txOf(l.T, table, "k", "ann")
		time.Sleep(time.Minute)
		txOf(l.T, table, "k", "bob")
		next, stop := iter.Pull2(table.Watch(ctx, "k"))
		defer stop()
		next()
		l.Crash(1)
		l.Start(1)
		if s, err, ok := next(); s != "" || err != nil || !ok {
			l.T.Errorf("the watcher sees %q, %v, %v, want that the key is gone", s, err, ok)
		}
		if n, err := table.Losses(ctx, "k"); n != 1 || err != nil {
			l.T.Errorf("%d losses, %v, want 1", n, err)
		}
		before := txOf(l.T, table, "k", "cy").Clock
		time.Sleep(time.Second)
		if after := txOf(l.T, table, "k", "di").Clock; after-before < time.Second {
			l.T.Errorf("in a second the clock goes from %v to %v", before, after)
		}
		if len(events) == 0 {
			l.T.Error("there is no event")
		}
	})
}
