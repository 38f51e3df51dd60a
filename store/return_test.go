package store_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/memdb"
	"github.com/skshohagmiah/clusterkit/store"
)

func TestReturn_ARollingRestartCopiesNothing(t *testing.T) {
	run(t, setup{}, func(t *testing.T, l *lab) {
		l.restartInTurn() // before any write
		if failed := l.underLoad(8, 20*time.Millisecond, 0, l.restartInTurn); failed > 0 {
			t.Errorf("%d writes have failed", failed)
		}
		l.restartInTurn() // without load
		if l.loads() > 0 {
			t.Errorf("the restarts have copied %d partitions", l.loads())
		}
	})
}

func TestReturn_CatchesUpOrCopies(t *testing.T) {
	stop := func(l *lab) { l.stop(1) }
	start := func(l *lab) { l.start(1) }
	crash := func(l *lab) { l.Kill(1) }
	crashWithOlderRecord := func(advances int) func(*lab) {
		return func(l *lab) {
			time.Sleep(time.Second)
			old, err := os.ReadFile(l.recordPath(1))
			for range advances {
				l.mustWrite("key", "value")
				time.Sleep(time.Second)
			}
			l.Kill(1)
			if err := errors.Join(err, os.WriteFile(l.recordPath(1), old, 0o600)); err != nil {
				l.t.Fatal(err)
			}
		}
	}
	reportsLoss := func(node *clusterkit.ClusterKit) {
		if err := node.ReportDataLoss(context.Background()); err != nil {
			panic(err)
		}
	}
	for name, test := range map[string]struct {
		setup
		leave, comeBack func(*lab)
		copies          int64
	}{
		"clean stop": {leave: stop, comeBack: start},
		"short cut":  {leave: func(l *lab) { l.Partition(1); time.Sleep(5 * time.Second) }, comeBack: (*lab).heal},
		"crash":      {leave: crash, comeBack: start, copies: 2}, // It has led two partitions.
		"crash, and a start before the database": {leave: crash, copies: 2, comeBack: func(l *lab) {
			l.databases[1].Intercept(func(context.Context, string, int, []store.Change) error { return errBroken })
			if l.Start(1) == nil {
				l.t.Fatal("the node has started without its database")
			}
			l.databases[1].Repair()
			l.start(1)
		}},
		"crash between the bookmark and its record": {comeBack: start, copies: 2, leave: crashWithOlderRecord(1)},
		"crash, and an older record":                {comeBack: start, copies: 6, leave: crashWithOlderRecord(2)},
		"crash without a bookmark": {
			setup: setup{onlyFourMethods: true}, leave: crash, comeBack: start, copies: 6,
		},
		"crash after a reported loss": {comeBack: start, copies: 6, leave: func(l *lab) {
			time.Sleep(time.Second)
			l.Partition(1) // The node does not get to copy, or to save its state.
			l.databases[1].onMethod("SwapBookmark", func(context.Context, int, []store.Change) error {
				return errBroken
			})
			defer l.databases[1].Repair()
			ctx, cancel := context.WithTimeout(l.t.Context(), time.Millisecond)
			defer cancel()
			_ = l.Node(1).ReportDataLoss(ctx) // It is in DataDir, although it cannot be committed.
			l.Kill(1)
			l.Heal()
		}},
		"long absence": {
			setup: setup{options: store.Options{HistoryBytes: 400}}, leave: stop, comeBack: start, copies: 6,
		},
		"no bookmark": {setup: setup{onlyFourMethods: true}, leave: stop, comeBack: start, copies: 6},
		"volatile":    {setup: setup{isVolatile: true}, leave: stop, comeBack: start, copies: 6},
		"loss reported before the start": {
			setup: setup{beforeStart: reportsLoss}, leave: stop, comeBack: start, copies: 6,
		},
		"loss reported while running": {leave: func(*lab) {}, copies: 6, comeBack: func(l *lab) {
			reportsLoss(l.Node(1))
		}},
		"emptied while stopped": {leave: stop, copies: 6, comeBack: func(l *lab) {
			l.databases[1].Replace(memdb.Contents{})
			l.start(1)
		}},
		"database of another node": {leave: stop, copies: 6, comeBack: func(l *lab) {
			l.databases[1].Replace(l.databases[2].Dump())
			l.start(1)
		}},
		"positions of an earlier stop": {comeBack: start, copies: 6, leave: func(l *lab) {
			l.stop(1)
			old, err := os.ReadFile(l.recordPath(1))
			l.start(1)
			l.Kill(1)
			if err := errors.Join(err, os.WriteFile(l.recordPath(1), old, 0o600)); err != nil {
				l.t.Fatal(err)
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, test.setup, func(t *testing.T, l *lab) {
				l.fill("before")
				l.fill("deleted")
				test.leave(l)
				for partition := range 6 {
					l.insist(l.keyIn(partition, "deleted"), "", time.Minute)
				}
				l.fill("during")
				l.fill("later")
				test.comeBack(l)
				if l.awaitHealth(); l.loads() != test.copies {
					t.Errorf("the node has copied %d partitions, want %d", l.loads(), test.copies)
				}
			})
		})
	}
}

func (l *lab) heal() { l.Heal() }

func TestReturn_AChangeThatThePrimaryLacksIsUndone(t *testing.T) {
	run(t, setup{}, func(t *testing.T, l *lab) {
		l.fill("before")
		primary, _ := l.roles(0)
		key := l.keyIn(0, "failed")
		l.databases[primary].Intercept(func(ctx context.Context, method string, _ int, _ []store.Change) error {
			if method == "Apply" {
				l.databases[primary].Repair()
				l.Partition(primary)
				return pause(ctx, 5*time.Second)
			}
			return nil
		})
		if err := l.App(primary).Write(t.Context(), key, []byte("late")); !errors.Is(err, clusterkit.ErrUnknown) {
			t.Errorf("got %v, want ErrUnknown", err)
		}
		l.await("the change is stored", time.Minute, func() bool { return l.databases[primary].Get(0, key) == "late" })
		l.Heal()
		l.values[key] = ""
		if l.awaitHealth(); l.loads() != 1 {
			t.Errorf("the node has copied %d partitions, want 1", l.loads())
		}
	})
}

func TestReturn_AChangeThatFailedOnThePrimaryIsUndone(t *testing.T) {
	run(t, setup{}, func(t *testing.T, l *lab) {
		key := l.keyIn(0, "key")
		l.mustWrite(key, "old")
		primary, _ := l.roles(0)
		d := &l.databases[primary]
		d.Intercept(func(ctx context.Context, method string, _ int, changes []store.Change) error {
			if method != "Apply" {
				return nil
			}
			d.Repair()
			return errors.Join(d.Apply(ctx, changes), errBroken) // The response to the commit is lost.
		})
		if err := l.App(primary).Write(t.Context(), key, []byte("new")); !errors.Is(err, clusterkit.ErrUnknown) {
			t.Errorf("got %v, want ErrUnknown", err)
		}
		l.stop(primary)
		l.start(primary)
		l.awaitHealth()
		if l.restartInTurn(); l.loads() != 1 {
			t.Errorf("the nodes have copied %d partitions, want 1", l.loads())
		}
	})
}

func TestReturn_AnOldDumpNeverWins(t *testing.T) {
	stopInTurn := func(l *lab) {
		l.stop(0)
		l.fill("without the first")
		l.stop(1)
		l.stop(2)
	}
	crash := func(l *lab) { l.Kill(0, 1, 2) }
	for name, test := range map[string]struct {
		stopAll  func(*lab)
		restored int
	}{
		"first to stop":  {stopAll: stopInTurn, restored: 0},
		"second to stop": {stopAll: stopInTurn, restored: 1},
		"last to stop":   {stopAll: stopInTurn, restored: 2}, // It had the only in-sync replicas.
		"power failure":  {stopAll: crash, restored: 0},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, setup{}, func(t *testing.T, l *lab) {
				l.fill("before")
				dump := l.databases[test.restored].Dump()
				l.fill("after")
				time.Sleep(time.Second)
				test.stopAll(l)
				l.databases[test.restored].Replace(dump)
				l.start(test.restored, (test.restored+1)%3)
				time.Sleep(10 * time.Second)
				l.start((test.restored + 2) % 3)
			})
		})
	}
}

func TestReturn_AnOldVolumeNeverWinsAgainstARunningNode(t *testing.T) {
	for name, test := range map[string]struct {
		minInSync int
		leave     func(*lab)
		returning []int
	}{
		"two crash": {leave: func(l *lab) { l.Kill(1, 2) }, returning: []int{1, 2}},
		"the second to crash": {returning: []int{1, 2}, leave: func(l *lab) {
			l.Kill(2)
			time.Sleep(5 * time.Second)
			l.Kill(1)
		}},
		"writes need all three": {minInSync: 3, leave: func(l *lab) { l.Kill(1) }, returning: []int{1}},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, setup{partitions: 12}, func(t *testing.T, l *lab) {
				settings := clusterkit.Settings{MinInSyncReplicas: cmp.Or(test.minInSync, 2)}
				if err := l.Node(0).Admin().Configure(t.Context(), settings); err != nil {
					t.Fatal(err)
				}
				l.fill("before")
				time.Sleep(time.Second)
				dump, volume := l.databases[1].Dump(), t.TempDir()
				if err := os.CopyFS(volume, os.DirFS(l.DataDir(1))); err != nil {
					t.Fatal(err)
				}
				l.fill("after")
				time.Sleep(time.Second)
				l.fill("last")
				test.leave(l)
				time.Sleep(20 * time.Second)
				l.databases[1].Replace(dump)
				err := errors.Join(os.RemoveAll(l.DataDir(1)), os.CopyFS(l.DataDir(1), os.DirFS(volume)))
				if err != nil {
					t.Fatal(err)
				}
				for _, i := range test.returning {
					l.start(i)
					time.Sleep(40 * time.Second) // The leader balances the roles.
				}
			})
		})
	}
}

func TestReturn_WithoutDataDirDropsThePartitionsThatItNoLongerHolds(t *testing.T) {
	run(t, setup{nodes: 4}, func(t *testing.T, l *lab) {
		l.fill("key")
		l.Kill(1)
		if err := os.RemoveAll(l.DataDir(1)); err != nil {
			t.Fatal(err)
		}
		kept := l.databases[1].Dump()
		for partition := range 6 { // The node cannot get all of these back.
			kept.Rows[partition] = map[string]string{l.keyIn(partition, "key"): "value"}
		}
		l.databases[1].Replace(kept)
		l.start(1)
		time.Sleep(time.Minute)
		l.awaitHealth()
		for partition := range l.databases[1].Dump().Rows {
			if !l.isInSync(partition, 1) {
				t.Errorf("the node has kept partition %d, which it does not hold", partition)
			}
		}
	})
}

func TestBookmark_RevealsADatabaseThatIsReplacedWhileItsNodeRuns(t *testing.T) {
	for _, isEmptied := range []bool{true, false} {
		t.Run(fmt.Sprint("emptied=", isEmptied), func(t *testing.T) {
			run(t, setup{}, func(t *testing.T, l *lab) {
				var replacement memdb.Contents
				if l.fill("before"); !isEmptied {
					replacement = l.databases[1].Dump()
				}
				l.underLoad(4, 20*time.Millisecond, 0, func() {
					time.Sleep(time.Second)
					l.databases[1].Replace(replacement)
					l.await("it has copied", time.Minute, func() bool { return l.loads() >= 6 })
				})
			})
		})
	}
}

func TestBookmark_KeepsAnEmptiedPrimaryFromBeingCopied(t *testing.T) {
	run(t, setup{}, func(t *testing.T, l *lab) {
		l.fill("key")
		primary, learner := l.roles(0)
		epoch := l.latest().Partitions[0].Epoch
		l.databases[primary].Intercept(func(_ context.Context, method string, p int, _ []store.Change) error {
			if method == "Save" && p == 0 { // The output could be incomplete, and no probe has noticed yet.
				l.databases[primary].Repair()
				l.databases[primary].Replace(memdb.Contents{})
			}
			return nil
		})
		l.databases[learner].Intercept(func(_ context.Context, method string, p int, _ []store.Change) error {
			if method == "Load" && p == 0 && l.latest().Partitions[0].Epoch == epoch {
				t.Error("the learner loads the output of the emptied database")
			}
			return nil
		})
		l.killAndForget(learner)
		l.start(learner)
	})
}

func TestBookmark_KeepsAPrimaryFromBeingCopiedUntilItsLossIsCommitted(t *testing.T) {
	run(t, setup{}, func(t *testing.T, l *lab) {
		l.fill("key")
		leader := l.leader()
		p := l.latest().Partitions[slices.IndexFunc(l.latest().Partitions, func(p *clusterkit.Partition) bool {
			return indexOf(p.Primary) != leader
		})]
		primary := indexOf(p.Primary)
		learner := 3 - primary - leader

		// The learner misses a write, cannot catch up, and is about to ask for a copy.
		var hasFailed atomic.Int64
		isDue, proceed := make(chan struct{}), make(chan struct{})
		var once sync.Once
		l.databases[learner].Intercept(func(_ context.Context, method string, index int, _ []store.Change) error {
			switch {
			case method == "Apply":
				hasFailed.Add(1)
				return errBroken
			case method == "Bookmark" && hasFailed.Load() >= 2 && l.isLearner(p.Index, learner):
				once.Do(func() { close(isDue) })
				<-proceed
			case method == "Load" && index == p.Index && l.latest().Partitions[index].Epoch == p.Epoch:
				t.Error("the learner loads the output of the emptied database")
			}
			return nil
		})
		l.mustWrite(l.keyIn(p.Index, "missed"), "value")
		<-isDue

		// The primary notices its loss and chooses a new bookmark, but cannot tell the leader.
		l.Cut(primary, leader)
		l.databases[primary].Replace(memdb.Contents{})
		_ = l.increment(t.Context(), primary, l.keyIn(p.Index, "counter"))
		close(proceed)
		time.Sleep(100 * time.Millisecond)
		l.databases[learner].Repair()
		l.Heal()
	})
}

func TestBookmark_ReportsADatabaseThatIsDown(t *testing.T) {
	for name, fault := range faults {
		t.Run(name, func(t *testing.T) {
			run(t, setup{}, func(t *testing.T, l *lab) {
				l.fill("before")
				repaired, repair := context.WithCancel(t.Context())
				defer repair()
				l.databases[1].Intercept(func(context.Context, string, int, []store.Change) error {
					return fault(repaired.Done())
				})
				limit := time.Second
				if name == "hang" {
					limit += 5 * time.Second
				}
				l.await("it is reported", limit, func() bool {
					return l.latest().Node("node-1").Impairment == clusterkit.ImpairmentStoreDown
				})
				for partition := range 6 {
					l.insist(l.keyIn(partition, "key"), "value", time.Second)
				}
				l.databases[1].Repair()
				repair()
				if l.awaitHealth(); l.loads() > 0 {
					t.Errorf("the node has copied %d partitions", l.loads())
				}
			})
		})
	}
}

func TestStart_FailsWithAClearError(t *testing.T) {
	run(t, setup{}, func(t *testing.T, l *lab) {
		l.fill("key")
		l.stop(1)
		expect := func(want string) {
			t.Helper()
			if err := l.Start(1); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
		l.databases[1].Intercept(func(context.Context, string, int, []store.Change) error { return errBroken })
		expect(errBroken.Error())
		l.databases[1].Repair()

		path := l.recordPath(1)
		record, _ := os.ReadFile(path)
		for content, want := range map[string]string{"{": "is damaged", `{"Format":3}`: "has format 3"} {
			if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
			expect(want)
		}
		if err := os.WriteFile(path, record, 0o600); err != nil {
			t.Fatal(err)
		}
		l.start(1)
	})
}
