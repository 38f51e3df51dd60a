package replica

import (
	"context"
	"fmt"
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

// TestWatchOfWhatIsLost: an operator has a copy lead that lacks what a watcher has seen, and another key
// changes before the watcher asks again.
func TestWatchOfWhatIsLost(t *testing.T) {
	lab.Run(t, 3, false, func(ck *clusterkit.ClusterKit) *Table[int] {
		return New[int](ck, "table", Options{})
	}, func(l *lab.Lab[*Table[int]]) {
		ctx, cancel := context.WithTimeout(l.T.Context(), 2*time.Minute)
		defer cancel()
		one := l.Running()[1]
		is(l.T, "factor", one.Kit.Admin().Configure(ctx, clusterkit.Settings{ReplicationFactor: 2}), nil)
		l.Copies(2)
		time.Sleep(10 * time.Second)
		is(l.T, "pause", one.Kit.Admin().Pause(ctx, time.Hour, ""), nil)
		var keys []string // of one partition on the other two nodes
		var of *clusterkit.Partition
		for i := 0; len(keys) < 2; i++ {
			if p, _ := one.Kit.GetPartition(fmt.Sprint(i)); p == of || of == nil && p.Replica("node-1") == nil {
				keys, of = append(keys, fmt.Sprint(i)), p
			}
		}
		is(l.T, "set", one.App.Set(ctx, keys[0], 1), nil)
		l.Crash(2)
		is(l.T, "set", one.App.Set(ctx, keys[0], 2), nil)
		next, stop := iter.Pull2(one.App.Watch(ctx, keys[0]))
		defer stop()
		next()
		l.Crash(3)
		l.Start(2)
		time.Sleep(10 * time.Second)
		is(l.T, "promote", one.Kit.Admin().PromoteReplica(ctx, "node-2", of.ID), nil)
		is(l.T, "set", one.App.Set(ctx, keys[1], 1), nil)
		if n, err, ok := next(); n != 1 || err != nil {
			l.T.Errorf("the watcher sees %d, %v, %v, want 1", n, err, ok)
		}
	})
}
