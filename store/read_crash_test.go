package store_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/store"
)

// slowDownCopies makes each Load take half a minute.
func (l *lab) slowDownCopies() {
	for i := range l.databases {
		l.databases[i].onMethod("Load", func(ctx context.Context, _ int, _ []store.Change) error {
			return pause(ctx, 30*time.Second)
		})
	}
}

// expectService checks that each partition accepts a write within five seconds. For some time after that, no write may
// fail, and no read of the keys that fill has written with a prefix.
func (l *lab) expectService(prefix string) {
	l.t.Helper()
	partitions, deadline := len(l.latest().Partitions), time.Now().Add(5*time.Second)
	for index := range partitions {
		l.insist(l.keyIn(index, "after"), "value", time.Until(deadline))
	}
	l.atFixedRate(time.Second/4, func(n int) bool { return n < 40 }, func(n int) {
		index := n % partitions
		if got, err := l.read(l.keyIn(index, prefix)); err != nil || got != "value" {
			l.t.Errorf("a read in partition-%d returns %q and %v", index, got, err)
		}
		if err := l.write(l.keyIn(index, fmt.Sprint(n, "-")), "value"); err != nil {
			l.t.Errorf("a write in partition-%d returns %v", index, err)
		}
	})
	for i := range l.databases {
		l.databases[i].Repair()
	}
}

func TestRead_WaitsForNoCopyAfterCrashes(t *testing.T) {
	for name, crashed := range map[string][]int{"one node": {0}, "two nodes": {0, 1}, "all nodes": {0, 1, 2}} {
		t.Run(name, func(t *testing.T) {
			eachMinimum(t, setup{partitions: 4}, func(_ *testing.T, l *lab, _, _ string) {
				defer l.setMinimum(2) // The repair needs a spare replica.
				l.fill("old")
				for i := range l.databases { // The nodes then save their positions while they are busy.
					l.databases[i].onMethod("Apply", func(ctx context.Context, _ int, _ []store.Change) error {
						return pause(ctx, 2*time.Millisecond)
					})
				}
				l.underLoad(4, time.Millisecond, 1, func() {
					time.Sleep(700 * time.Millisecond)
					l.Kill(crashed...)
					l.slowDownCopies()
					l.start(crashed...)
				})
				l.expectService("old")
			})
		})
	}
}

func TestRead_OfOtherKeysWaitsForNoCopyAfterAFailedWriteAndACrash(t *testing.T) {
	eachMinimum(t, setup{partitions: 4}, func(_ *testing.T, l *lab, key, _ string) {
		defer l.setMinimum(2) // The repair needs a spare replica.
		l.fill("old")
		l.breakDatabases((*database).refuseChanges, l.followers()...)
		l.mustFailWrite(key, "paid")
		time.Sleep(time.Second) // The nodes save their positions.
		l.Kill(0, 1, 2)
		l.slowDownCopies()
		l.start(0, 1, 2)
		l.expectService("old")
	})
}

func TestRead_AfterAFailoverWaitsOnlyBrieflyForASilentFollower(t *testing.T) {
	eachMinimum(t, setup{}, func(_ *testing.T, l *lab, key, _ string) {
		followers := l.followers()
		l.Cut(followers[0], followers[1])
		l.Cut(followers[1], followers[0])
		former, _ := l.roles(0)
		l.Kill(former)
		l.start(former)
		l.expectLastingRead(key)
		l.Heal()
	})
}

// crashAfterFailedWrites fails a write in each partition, and restarts all nodes. It returns the key of a partition
// that has kept its primary, or "" if there is none, which depends on the order in which the nodes register.
func (l *lab) crashAfterFailedWrites(prefix string) (key string) {
	l.t.Helper()
	before := l.latest().Partitions
	repair := l.breakDatabases((*database).loseResponses, 0, 1, 2)
	for index := range before {
		l.mustFailWrite(l.keyIn(index, prefix), "paid")
	}
	time.Sleep(time.Second) // The nodes save the keys.
	l.Kill(0, 1, 2)
	repair()
	l.start(0, 1, 2)
	for index, p := range before {
		l.insist(l.keyIn(index, "other"), "value", 5*time.Second)
		if primary, _ := l.roles(index); primary == indexOf(p.Primary) {
			return l.keyIn(index, prefix)
		}
	}
	return ""
}

func TestRead_OfAFailedWriteWaitsBrieflyAfterACrash(t *testing.T) {
	run(t, setup{partitions: 6}, func(t *testing.T, l *lab) {
		defer l.setMinimum(2)
		for crashes := range 10 {
			l.setMinimum(2)
			l.awaitHealth()
			l.setMinimum(3) // No repair can begin.
			key := l.crashAfterFailedWrites(fmt.Sprint("order", crashes, "-"))
			if key == "" { // Only the former primary has the change.
				continue
			}
			primary, _ := l.roles(l.partitionOf(key))
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			err := l.App(primary).Read(ctx, key, func(int) error { return nil })
			cancel()
			if errors.Is(err, clusterkit.ErrNotPrimary) { // The role has moved for balance.
				continue
			}
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("the read has not waited for the repair: %v", err)
			}
			l.await("the key is readable", 5*time.Second, func() bool {
				_, err := l.read(key)
				return err == nil
			})
			return
		}
		t.Error("no partition has kept its primary")
	})
}
