package store_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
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

// repairTime is the longest that the manual allows between the end of a fault and the start of a repair.
const repairTime = 10 * time.Second

// onMethod makes a database call f before each call of one method.
func (d *database) onMethod(name string, f func(ctx context.Context, partition int, changes []store.Change) error) {
	d.Intercept(func(ctx context.Context, method string, partition int, changes []store.Change) error {
		if method != name {
			return nil
		}
		return f(ctx, partition, changes)
	})
}

// refuseChanges makes Apply fail without an effect.
func (d *database) refuseChanges() {
	d.onMethod("Apply", func(context.Context, int, []store.Change) error { return errBroken })
}

// loseResponses makes Apply fail after it has stored its changes.
func (d *database) loseResponses() {
	d.onMethod("Apply", func(_ context.Context, _ int, changes []store.Change) error {
		d.Store(changes)
		return errBroken
	})
}

// failWrite makes one write in partition-0 fail, while the databases of some nodes have a fault. It returns the key.
func (l *lab) failWrite(fault func(*database), nodes ...int) (key string) {
	l.t.Helper()
	for _, i := range nodes {
		fault(&l.databases[i])
	}
	key = l.keyIn(0, "failed")
	if err := l.write(key, "value"); !errors.Is(err, clusterkit.ErrUnknown) {
		l.t.Fatalf("got %v, want ErrUnknown", err)
	}
	for _, i := range nodes {
		l.databases[i].Repair()
	}
	if !l.differs() {
		l.t.Fatal("the failed write has left the replicas equal")
	}
	return key
}

// expectNoBlame runs for longer than any suspension takes, and fails if a node is suspended or a role moves.
func (l *lab) expectNoBlame() {
	l.t.Helper()
	before := l.latest()
	for range 120 {
		time.Sleep(time.Second)
		if suspended := l.Node(0).Health().Find("suspended"); len(suspended) > 0 {
			l.t.Fatalf("a node is suspended: %+v", suspended)
		}
	}
	for i, p := range l.latest().Partitions {
		if p.Epoch != before.Partitions[i].Epoch {
			l.t.Errorf("%s has a new primary", p.ID)
		}
	}
}

func TestRepair_BringsAFailedWriteToAllReplicas(t *testing.T) {
	for name, test := range map[string]struct {
		fault     func(*database)
		onPrimary bool
	}{
		"both followers refuse it":         {fault: (*database).refuseChanges},
		"the primary's response gets lost": {fault: (*database).loseResponses, onPrimary: true},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, setup{}, func(t *testing.T, l *lab) {
				l.fill("before")
				time.Sleep(repairTime) // The primaries have seen their followers equal.
				primary, _ := l.roles(0)
				faulty := []int{(primary + 1) % 3, (primary + 2) % 3}
				if test.onPrimary {
					faulty = []int{primary}
				}
				key := l.failWrite(test.fault, faulty...)
				l.awaitEquality(repairTime)
				l.expectNoBlame()
				l.values[key] = "value" // A client may have read it, so it must survive a rollout.
				if l.restartInTurn(); l.loads() > 0 {
					t.Errorf("the nodes have copied %d partitions", l.loads())
				}
			})
		})
	}
}

func TestRepair_BeginsInManyDistantPartitionsTogether(t *testing.T) {
	run(t, setup{partitions: 256}, func(t *testing.T, l *lab) {
		var writers sync.WaitGroup
		versions := make(map[int]uint64)
		l.Delay(0, 30*time.Millisecond)
		l.databases[1].refuseChanges()
		l.databases[2].refuseChanges()
		for _, p := range l.latest().Partitions {
			if key := l.keyIn(p.Index, "failed"); p.Primary == "node-0" {
				versions[p.Index] = p.Version
				writers.Go(func() { _ = l.App(0).Write(t.Context(), key, []byte("value")) })
			}
		}
		writers.Wait()
		l.databases[1].Repair()
		l.databases[2].Repair()
		time.Sleep(repairTime / 2)
		for index, version := range versions {
			if l.latest().Partitions[index].Version == version {
				t.Fatalf("the repair of partition-%d has not begun", index)
			}
		}
	})
}

func TestRepair_StopsNoWrites(t *testing.T) {
	run(t, setup{options: store.Options{HistoryBytes: 400}}, func(t *testing.T, l *lab) {
		primary, _ := l.roles(0)
		key := l.failWrite((*database).refuseChanges, (primary+1)%3, (primary+2)%3)
		l.databases[primary].onMethod("Save", func(ctx context.Context, _ int, _ []store.Change) error {
			return pause(ctx, 10*time.Second)
		})
		failed := l.underLoad(4, 100*time.Millisecond, 0, func() {
			l.await("both followers have copied", time.Minute, func() bool { return l.loads() == 2 })
		})
		if l.values[key] = "value"; failed > 0 {
			t.Errorf("%d writes have failed", failed)
		}
	})
}

func TestRepair_WaitsUntilThePartitionCanSpareTheFollower(t *testing.T) {
	run(t, setup{}, func(t *testing.T, l *lab) {
		l.stop(2)
		primary, _ := l.roles(0)
		follower := 1 - primary
		key := l.failWrite((*database).refuseChanges, follower)
		for range 2 * repairTime / (100 * time.Millisecond) {
			if l.mustWrite(l.keyIn(0, "during"), "value"); !l.isInSync(0, follower) {
				t.Fatal("the last follower is out")
			}
			time.Sleep(100 * time.Millisecond)
		}
		l.start(2)
		l.awaitEquality(repairTime)
		l.values[key] = "value"
	})
}

func TestRepair_WaitsForTheEndOfTheFault(t *testing.T) {
	run(t, setup{}, func(t *testing.T, l *lab) {
		primary, _ := l.roles(0)
		followers := []int{(primary + 1) % 3, (primary + 2) % 3}
		for _, i := range followers {
			l.databases[i].refuseChanges()
			defer l.databases[i].Repair()
		}
		for range 3 {
			_ = l.write(l.keyIn(0, "failed"), "value")
			if time.Sleep(time.Second); !l.isInSync(0, followers[0]) || !l.isInSync(0, followers[1]) {
				t.Fatal("a follower is out, although the other may be the one that stays broken")
			}
		}
	})
}

func TestRepair_UndoesAChangeThatTheNewPrimaryLacks(t *testing.T) {
	for name, isAhead := range map[string]bool{"the follower is ahead": true, "the follower is behind": false} {
		t.Run(name, func(t *testing.T) {
			run(t, setup{}, func(t *testing.T, l *lab) {
				l.fill("before")
				primary, _ := l.roles(0)
				successor, other := (primary+1)%3, (primary+2)%3
				lacking, having := other, successor
				if isAhead {
					lacking, having = successor, other
				}
				// One follower stores the change, but its reply comes too late for the write.
				l.databases[having].onMethod("Apply", func(ctx context.Context, _ int, _ []store.Change) error {
					l.databases[having].Repair()
					return pause(ctx, 200*time.Millisecond)
				})
				l.databases[lacking].refuseChanges()
				var writer sync.WaitGroup
				writer.Go(func() { _ = l.App(primary).Write(t.Context(), l.keyIn(0, "failed"), []byte("value")) })
				time.Sleep(100 * time.Millisecond)
				l.Kill(primary)
				writer.Wait()
				l.databases[lacking].Repair()
				time.Sleep(repairTime)
				if !l.differs() {
					t.Fatal("the survivors are equal")
				}
				l.start(primary)
				l.awaitEquality(repairTime)
			})
		})
	}
}

func TestRepair_DelaysNoMoveAndNoStop(t *testing.T) {
	for name, change := range map[string]func(l *lab, primary int){
		"stop": func(l *lab, primary int) {
			l.stop(primary)
			l.start(primary)
		},
		"move": func(l *lab, primary int) {
			to := fmt.Sprint("node-", (primary+1)%3)
			if err := l.Node(0).Admin().MovePartition(l.t.Context(), "partition-0", "", to); err != nil {
				l.t.Fatal(err)
			}
			l.await("the role has moved", time.Second, func() bool { return l.latest().Partitions[0].Primary == to })
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, setup{}, func(t *testing.T, l *lab) {
				primary, _ := l.roles(0)
				l.failWrite((*database).refuseChanges, (primary+1)%3, (primary+2)%3)
				began := time.Now()
				if change(l, primary); time.Since(began) > 2*time.Second {
					t.Errorf("it has taken %v", time.Since(began))
				}
			})
		})
	}
}

func TestRepeat_NeverOverwritesALaterWrite(t *testing.T) {
	for name, test := range map[string]struct{ decideTime time.Duration }{
		"the write ends before the repeat": {},
		"the repeat waits for the write":   {decideTime: 1500 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, setup{}, func(t *testing.T, l *lab) {
				primary, _ := l.roles(0)
				key := l.failWrite((*database).loseResponses, primary)
				err := l.App(primary).Update(t.Context(), key, func(ctx context.Context, _ int) ([]byte, error) {
					return []byte("later"), pause(ctx, test.decideTime)
				})
				if err != nil {
					t.Fatal(err)
				}
				l.values[key] = "later"
				time.Sleep(repairTime)
			})
		})
	}
}

func TestRepeat_OfAChangeThatAlwaysFailsBlamesNoNode(t *testing.T) {
	run(t, setup{}, func(t *testing.T, l *lab) {
		primary, _ := l.roles(0)
		d := &l.databases[primary]
		isBad := func(c store.Change) bool { return string(c.Data) == "bad" }
		refusesBad := func(_ context.Context, _ int, changes []store.Change) error {
			if slices.ContainsFunc(changes, isBad) {
				return errBroken
			}
			return nil
		}
		d.onMethod("Apply", refusesBad)
		var writers sync.WaitGroup
		for n := range 600 { // They fill more than two rounds.
			writers.Go(func() { _ = l.App(primary).Write(t.Context(), l.keyIn(0, fmt.Sprint(n, "-")), []byte("bad")) })
		}
		writers.Wait()
		key := l.failWrite((*database).loseResponses, primary)
		d.onMethod("Apply", refusesBad)
		l.awaitEquality(repairTime)
		if l.expectNoBlame(); l.loads() > 0 {
			t.Errorf("the nodes have copied %d partitions", l.loads())
		}
		l.values[key] = "value"
	})
}

func TestRepeat_GivesUpForACopy(t *testing.T) {
	for name, fault := range map[string]func(l *lab, primary int){
		"too many changes": func(l *lab, primary int) {
			value := bytes.Repeat([]byte("v"), 3<<20)
			l.databases[primary].loseResponses()
			for n := range 6 { // They exceed 16 MiB.
				_ = l.App(primary).Write(l.t.Context(), l.keyIn(0, fmt.Sprint(n, "-")), value)
			}
			l.databases[primary].Repair()
		},
		"the repeat is rejected": func(l *lab, primary int) {
			l.failWrite((*database).loseResponses, primary)
			l.databases[primary].onMethod("Apply", func(context.Context, int, []store.Change) error {
				return fmt.Errorf("%w: the row exists", clusterkit.ErrInvalid)
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, setup{}, func(t *testing.T, l *lab) {
				time.Sleep(repairTime) // The primaries have seen their followers equal.
				primary, _ := l.roles(0)
				fault(l, primary)
				if l.awaitEquality(repairTime); l.loads() != 2 {
					t.Errorf("the followers have made %d copies, want 2", l.loads())
				}
			})
		})
	}
}

// A copy can have a change that has no number yet. If the primary crashes, it never gets one.
func TestCopy_WithAnUnnumberedChangeIsNotTakenForEqual(t *testing.T) {
	for name, afterStoring := range map[string]func(context.Context) error{
		"Apply has failed": func(context.Context) error { return errBroken },
		"Apply still runs": func(ctx context.Context) error {
			return errors.Join(pause(ctx, 4*time.Second), errBroken)
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, setup{}, func(t *testing.T, l *lab) {
				l.fill("before")
				primary, learner := l.roles(0)
				l.killAndForget(learner)
				l.fill("during")
				d := &l.databases[primary]
				d.onMethod("Apply", func(ctx context.Context, _ int, changes []store.Change) error {
					d.Store(changes)
					return afterStoring(ctx)
				})
				var writer sync.WaitGroup
				defer writer.Wait()
				app := l.App(primary)
				writer.Go(func() { _ = app.Write(t.Context(), l.keyIn(0, "failed"), []byte("value")) })
				l.start(learner)
				l.await("it has copied", time.Minute, func() bool { return l.isInSync(0, learner) })
				l.Kill(primary)
				d.Repair()
				l.start(primary)
			})
		})
	}
}

func TestCrash_DuringLoadLeavesNoPosition(t *testing.T) {
	run(t, setup{}, func(t *testing.T, l *lab) {
		l.fill("before")
		_, follower := l.roles(0)
		time.Sleep(time.Second) // The node saves its positions.
		d := &l.databases[follower]
		var isLoading atomic.Bool
		// The catch-up fails, so the follower copies, although the primary's history reaches its position.
		d.Intercept(func(ctx context.Context, method string, partition int, changes []store.Change) error {
			switch {
			case method == "Apply" && hasPartition(0, partition, changes):
				return errBroken
			case method == "SwapBookmark" && !isLoading.Load():
				return pause(ctx, 5*time.Second) // No ordinary advance removes the position in time.
			case method == "Load":
				_ = d.Drop(ctx, partition)
				isLoading.Store(true)
				return pause(ctx, time.Hour)
			}
			return nil
		})
		l.mustWrite(l.keyIn(0, "missed"), "value")
		l.await("Load has deleted the rows", time.Minute, isLoading.Load)
		l.Kill(follower)
		d.Repair()
		l.start(follower)
	})
}

func TestCrash_APositionOfAFormerEpochIsNotUsed(t *testing.T) {
	run(t, setup{}, func(t *testing.T, l *lab) {
		l.fill("before")
		primary, follower := l.roles(0)
		time.Sleep(time.Second) // The node saves its positions.
		// Only the follower gets a change after that. It crashes before it saves again, and so does the primary.
		other := 3 - primary - follower
		l.databases[other].refuseChanges()
		d := &l.databases[follower]
		d.Intercept(func(ctx context.Context, method string, _ int, changes []store.Change) error {
			if method == "Apply" {
				d.Store(changes)
				return pause(ctx, time.Hour)
			}
			return nil
		})
		var writer sync.WaitGroup
		app := l.App(primary)
		writer.Go(func() { _ = app.Write(t.Context(), l.keyIn(0, "failed"), []byte("value")) })
		time.Sleep(5 * time.Millisecond)
		l.Kill(primary, follower)
		writer.Wait()
		d.Repair()
		l.databases[other].Repair()
		l.start(primary, follower)
	})
}

func TestCrash_OfAllNodesRefusesNoWriteForACopy(t *testing.T) {
	run(t, setup{}, func(t *testing.T, l *lab) {
		l.fill("before")
		for i := range l.databases {
			l.databases[i].onMethod("Load", func(ctx context.Context, _ int, _ []store.Change) error {
				return pause(ctx, 30*time.Second)
			})
		}
		l.Kill(0, 1, 2)
		l.start(0, 1, 2)
		began := time.Now()
		for partition := range 6 {
			l.insist(l.keyIn(partition, "after"), "value", time.Minute)
		}
		if time.Since(began) > 5*time.Second {
			t.Errorf("writes have failed for %v", time.Since(began))
		}
	})
}

func TestUpdate_ReplicatesNothingFromAnEmptiedDatabase(t *testing.T) {
	for name, test := range map[string]struct {
		delay   time.Duration
		refusal error
	}{
		"it writes":              {},
		"it refuses":             {refusal: errors.New("no such key")},
		"a probe has come first": {delay: time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, setup{}, func(t *testing.T, l *lab) {
				key := l.keyIn(0, "counter")
				l.mustWrite(key, "41")
				primary, _ := l.roles(0)
				err := l.App(primary).Update(t.Context(), key, func(context.Context, int) ([]byte, error) {
					l.databases[primary].Replace(memdb.Contents{})
					time.Sleep(test.delay)
					return []byte("1"), test.refusal
				})
				if !errors.Is(err, clusterkit.ErrUnknown) {
					t.Errorf("the update returns %v, want ErrUnknown", err)
				}
				l.await("it has copied", time.Minute, func() bool { return l.loads() >= 6 })
			})
		})
	}
}

func TestUpdate_OfTheManualIsSafeToRepeat(t *testing.T) {
	run(t, setup{}, func(t *testing.T, l *lab) {
		key := l.keyIn(0, "account")
		primary, _ := l.roles(0)
		d := &l.databases[primary]
		read := func(_ context.Context, partition int, key string) (account, error) {
			return decodeAccount(d.Get(partition, key))
		}
		b := bank{replicated: l.App(primary), read: read}
		d.loseResponses()
		if err := b.Deposit(t.Context(), key, "first", 30); !errors.Is(err, clusterkit.ErrUnknown) {
			t.Fatalf("got %v, want ErrUnknown", err)
		}
		d.Repair()
		if err := b.Deposit(t.Context(), key, "first", 30); err != nil || l.differs() {
			t.Fatalf("the repeat returns %v, and differs is %v", err, l.differs())
		}
		err := errors.Join(b.Deposit(t.Context(), key, "second", 5), b.Deposit(t.Context(), key, "first", 30))
		if err != nil {
			t.Fatal(err)
		}
		l.values[key] = `{"Balance":35,"Payments":["first","second"]}`
	})
}

func TestUpdate_SharesReadsOfTheBookmark(t *testing.T) {
	run(t, setup{}, func(t *testing.T, l *lab) {
		primary, _ := l.roles(0)
		var reads atomic.Int64
		l.databases[primary].onMethod("Bookmark", func(ctx context.Context, _ int, _ []store.Change) error {
			reads.Add(1)
			return pause(ctx, 10*time.Millisecond)
		})
		began := time.Now()
		if l.mustWrite(l.keyIn(0, "key"), "value"); time.Since(began) > 5*time.Millisecond {
			t.Errorf("a write has waited %v, as if for the bookmark", time.Since(began))
		}
		var writers sync.WaitGroup
		for n := range 200 {
			writers.Go(func() {
				if err := l.increment(t.Context(), primary, l.keyIn(0, strings.Repeat("k", n))); err != nil {
					t.Error(err)
				}
			})
		}
		if writers.Wait(); reads.Load() > 6 {
			t.Errorf("200 updates have read the bookmark %d times", reads.Load())
		}
	})
}
