package store_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/store"
)

var errPaid = errors.New("already paid")

// fillDisk makes Apply and Load fail.
func (d *database) fillDisk() {
	d.Intercept(func(_ context.Context, method string, _ int, _ []store.Change) error {
		if method == "Apply" || method == "Load" {
			return errBroken
		}
		return nil
	})
}

func (l *lab) readOn(node int, key string) (value string, err error) {
	err = l.App(node).Read(l.t.Context(), key, func(partition int) error {
		value = l.databases[node].Get(partition, key)
		return nil
	})
	return value, err
}

// read reads a key on its primary. If that names a successor, read goes there, as a program would: after a restart, the
// leader may move a role for balance at any moment. It repeats no other failure.
func (l *lab) read(key string) (value string, err error) {
	primary, _ := l.roles(l.partitionOf(key))
	value, err = l.readOn(primary, key)
	moved, ok := errors.AsType[*clusterkit.NotPrimaryError](err)
	if !ok || moved.Primary == nil {
		return value, err
	}
	successor := indexOf(moved.Primary.ID)
	if err := l.Node(successor).WaitVersion(l.t.Context(), moved.Version); err != nil {
		return "", err
	}
	return l.readOn(successor, key)
}

// mustRead reads a key of partition-0, and checks that all in-sync replicas have the result.
func (l *lab) mustRead(key, want string) {
	l.t.Helper()
	if got, err := l.read(key); err != nil || got != want {
		l.t.Fatalf("%s: got %.20q and %v, want %.20q", key, got, err, want)
	}
	for i := range l.databases {
		if got := l.databases[i].Get(0, key); l.isInSync(0, i) && got != want {
			l.t.Fatalf("%s: Read has returned %.20q, but the in-sync node-%d has %.20q", key, want, i, got)
		}
	}
}

// expectLastingRead reads a key on any primary. If it finds "paid", all in-sync replicas must have that.
func (l *lab) expectLastingRead(key string) {
	l.t.Helper()
	index, value, err := l.partitionOf(key), "", error(nil)
	l.await("a primary responds", time.Minute, func() bool {
		primary, _ := l.roles(index)
		value, err = l.readOn(primary, key)
		return !errors.Is(err, clusterkit.ErrNotPrimary)
	})
	for i := range l.databases {
		got := l.databases[i].Get(index, key)
		if err != nil || (value == "paid" && l.isInSync(index, i) && got != value) {
			l.t.Fatalf("Read returns %q and %v, and node-%d has %q", value, err, i, got)
		}
	}
}

func (l *lab) mustRefuseRead(key string) {
	l.t.Helper()
	got, err := l.read(key)
	if !errors.Is(err, clusterkit.ErrUnavailable) || errors.Is(err, clusterkit.ErrUnknown) {
		l.t.Fatalf("%s: got %.20q and %v, want only ErrUnavailable", key, got, err)
	}
}

func (l *lab) mustFailWrite(key, value string) {
	l.t.Helper()
	if err := l.write(key, value); !errors.Is(err, clusterkit.ErrUnknown) {
		l.t.Fatalf("got %v, want ErrUnknown", err)
	}
}

func (l *lab) awaitValue(node int, key, want string) {
	l.t.Helper()
	l.await("the database has the value", time.Second, func() bool { return l.databases[node].Get(0, key) == want })
}

// followers returns those of partition-0 in a cluster of three.
func (l *lab) followers() []int {
	primary, _ := l.roles(0)
	return []int{(primary + 1) % 3, (primary + 2) % 3}
}

// breakDatabases gives some nodes a fault, until the result is called.
func (l *lab) breakDatabases(fault func(*database), nodes ...int) (repair func()) {
	for _, i := range nodes {
		fault(&l.databases[i])
	}
	return func() {
		for _, i := range nodes {
			l.databases[i].Repair()
		}
	}
}

// killPrimary returns the former primary of partition-0, when another node has the role.
func (l *lab) killPrimary() (former int) {
	l.t.Helper()
	former, _ = l.roles(0)
	l.Kill(former)
	l.await("another node is the primary", time.Minute, func() bool {
		primary := l.latest().Partitions[0].Primary
		return primary != "" && indexOf(primary) != former &&
			l.Node(indexOf(primary)).Snapshot().Partitions[0].Primary == primary
	})
	return former
}

func (l *lab) setMinimum(minimum int) {
	l.t.Helper()
	if err := l.Node(0).Admin().Configure(l.t.Context(), clusterkit.Settings{MinInSyncReplicas: minimum}); err != nil {
		l.t.Fatal(err)
	}
}

// eachMinimum runs a test with the default minimum of in-sync replicas, and with the replication factor. The test gets
// two keys of partition-0 that have the value "open".
func eachMinimum(t *testing.T, s setup, test func(t *testing.T, l *lab, key, other string)) {
	t.Parallel()
	for _, minimum := range []int{2, 3} {
		t.Run(fmt.Sprint("minimum ", minimum), func(t *testing.T) {
			run(t, s, func(t *testing.T, l *lab) {
				l.setMinimum(minimum)
				key, other := l.keyIn(0, "order"), l.keyIn(0, "other")
				l.mustWrite(key, "open")
				l.mustWrite(other, "open")
				test(t, l, key, other)
			})
		})
	}
}

func TestRead_OfAFailedWriteFailsOnlyDuringTheFault(t *testing.T) {
	for name, test := range map[string]struct {
		value     string
		onPrimary bool
	}{
		"the followers refuse a value":     {value: "paid"},
		"the followers refuse a delete":    {},
		"the primary's response gets lost": {value: "paid", onPrimary: true},
	} {
		t.Run(name, func(t *testing.T) {
			eachMinimum(t, setup{}, func(_ *testing.T, l *lab, key, other string) {
				fault, faulty := (*database).refuseChanges, l.followers()
				if primary, _ := l.roles(0); test.onPrimary {
					fault, faulty = (*database).loseResponses, []int{primary}
				}
				repair := l.breakDatabases(fault, faulty...)
				l.mustFailWrite(key, test.value)
				l.mustRefuseRead(key)
				l.mustRead(other, "open")
				repair()
				l.mustRead(key, test.value)

				former := l.killPrimary()
				l.mustRead(other, "open")
				l.mustRead(key, test.value)
				if l.latest().Partitions[0].InSync() < 2 {
					l.t.Error("a read has taken the last follower out")
				}
				l.start(former)
			})
		})
	}
}

func TestRead_WaitsForAWriteThatBeginsDuringIt(t *testing.T) {
	run(t, setup{}, func(t *testing.T, l *lab) {
		key := l.keyIn(0, "order")
		primary, follower := l.roles(0)
		l.databases[follower].onMethod("Apply", func(ctx context.Context, _ int, _ []store.Change) error {
			return pause(ctx, 200*time.Millisecond)
		})
		var writer sync.WaitGroup
		defer writer.Wait()
		err := l.App(primary).Read(t.Context(), key, func(int) error {
			writer.Go(func() { _ = l.write(key, "paid") })
			l.awaitValue(primary, key, "paid")
			return errPaid
		})
		if got := l.databases[follower].Get(0, key); !errors.Is(err, errPaid) || got != "paid" {
			t.Errorf("Read returns %v, and the follower has %q", err, got)
		}
	})
}

func TestRead_OfAHotKeyWaitsForOneWrite(t *testing.T) {
	run(t, setup{}, func(t *testing.T, l *lab) {
		const writeTime = 10 * time.Millisecond
		key := l.keyIn(0, "hot")
		primary, follower := l.roles(0)
		l.databases[follower].onMethod("Apply", func(ctx context.Context, _ int, _ []store.Change) error {
			return pause(ctx, writeTime)
		})
		var writers sync.WaitGroup
		defer writers.Wait()
		for range 100 {
			writers.Go(func() { _ = l.write(key, "value") })
		}
		for range 20 {
			began := time.Now()
			if _, err := l.readOn(primary, key); err != nil || time.Since(began) > 2*writeTime {
				t.Fatalf("a read returns %v after %v", err, time.Since(began))
			}
		}
	})
}

func TestUpdate_RefusesOnlyBecauseOfWhatAFailoverKeeps(t *testing.T) {
	eachMinimum(t, setup{}, func(t *testing.T, l *lab, key, _ string) {
		primary, follower := l.roles(0)
		pay := func() error {
			return l.App(primary).Update(t.Context(), key, func(_ context.Context, partition int) ([]byte, error) {
				if l.databases[primary].Get(partition, key) == "paid" {
					return nil, errPaid
				}
				return []byte("paid"), nil
			})
		}
		repair := l.breakDatabases((*database).refuseChanges, l.followers()...)
		l.mustFailWrite(key, "paid")
		if err := pay(); errors.Is(err, errPaid) || !errors.Is(err, clusterkit.ErrUnavailable) {
			t.Errorf("during the fault: got %v, want only ErrUnavailable", err)
		}
		repair()
		if err, got := pay(), l.databases[follower].Get(0, key); !errors.Is(err, errPaid) || got != "paid" {
			t.Errorf("after the fault: got %v, and the follower has %q", err, got)
		}
	})
}

func TestUpdate_MayReadItsOwnKey(t *testing.T) {
	run(t, setup{}, func(t *testing.T, l *lab) {
		primary, _ := l.roles(0)
		key := l.failWrite((*database).refuseChanges, l.followers()...)
		err := l.App(primary).Update(t.Context(), key, func(context.Context, int) ([]byte, error) {
			value, err := l.readOn(primary, key)
			return []byte(value + "s"), err
		})
		if l.values[key] = "values"; err != nil {
			t.Fatal(err)
		}
	})
}

func TestRead_AfterAFailoverReplicatesWhatTheOtherFollowerLacks(t *testing.T) {
	eachMinimum(t, setup{}, func(_ *testing.T, l *lab, key, other string) {
		// Each follower stores one of two failed writes. It only fails to say so.
		followers, keys := l.followers(), []string{key, l.keyIn(0, "second")}
		for i := range followers {
			l.databases[followers[i]].loseResponses()
			l.databases[followers[1-i]].refuseChanges()
			l.mustFailWrite(keys[i], "paid")
		}
		former := l.killPrimary()
		l.mustRead(other, "open")
		l.mustRefuseRead(key)
		for i := range followers {
			l.databases[followers[i]].Repair()
		}
		for _, key := range keys {
			l.mustRead(key, "paid")
		}
		if l.loads() > 0 {
			l.t.Errorf("the reads have caused %d copies", l.loads())
		}
		l.start(former)
	})
}

func TestRead_AfterAFailoverReplicatesAChangeThatWasInFlight(t *testing.T) {
	eachMinimum(t, setup{}, func(t *testing.T, l *lab, key, other string) {
		primary, successor := l.roles(0)
		l.Cut(primary, 3-primary-successor)
		var writer sync.WaitGroup
		app := l.App(primary)
		writer.Go(func() { _ = app.Write(t.Context(), key, []byte("paid")) })
		l.awaitValue(successor, key, "paid")
		l.killPrimary()
		writer.Wait()
		if promoted, _ := l.roles(0); promoted != successor {
			t.Fatalf("node-%d is the primary, but the test needs node-%d", promoted, successor)
		}
		l.values[key] = "paid"
		l.mustRead(key, "paid")
		l.mustRead(other, "open")
		l.Heal()
		l.start(primary)
	})
}

func TestRead_OfAFailedWriteSurvivesARestartOfAllNodes(t *testing.T) {
	run(t, setup{}, func(_ *testing.T, l *lab) {
		// Node-2 does not know that it lacks the writes, and no repair can take it out.
		keys := make([]string, len(l.latest().Partitions))
		for index := range keys {
			keys[index] = l.keyIn(index, "order")
		}
		l.setMinimum(3)
		defer l.setMinimum(2) // The repair of the changes that no read has returned needs a spare replica.
		l.fill("order")
		l.databases[2].onMethod("Apply", func(ctx context.Context, _ int, _ []store.Change) error {
			return pause(ctx, time.Hour)
		})
		var writers sync.WaitGroup
		for _, key := range keys {
			writers.Go(func() { _ = l.write(key, "paid") })
		}
		writers.Wait()
		l.stop(0, 1, 2)
		l.databases[2].Repair()
		l.start(0, 1, 2)
		l.awaitHealth()
		for _, key := range keys {
			l.expectLastingRead(key)
		}
	})
}

func TestRead_WaitsForNoCopyAfterAPowerFailure(t *testing.T) {
	eachMinimum(t, setup{}, func(t *testing.T, l *lab, key, _ string) {
		time.Sleep(time.Second) // The nodes save their positions.
		l.slowDownCopies()
		l.Kill(0, 1, 2)
		l.start(0, 1, 2)
		began := time.Now()
		l.insist(l.keyIn(0, "after"), "value", time.Minute)
		l.mustRead(key, "open")
		if l.mustWrite(key, "paid"); time.Since(began) > 5*time.Second {
			t.Errorf("it has taken %v", time.Since(began))
		}
	})
}

func TestRead_ContinuesOnTheSuccessorInAPlannedMove(t *testing.T) {
	eachMinimum(t, setup{}, func(t *testing.T, l *lab, key, _ string) {
		former, _ := l.roles(0)
		var restart sync.WaitGroup
		defer restart.Wait()
		restart.Go(func() {
			if err := errors.Join(l.Stop(former), l.Start(former)); err != nil {
				t.Error(err)
			}
		})
		for primary := former; primary == former; primary, _ = l.roles(0) {
			l.mustRead(key, "open")
			time.Sleep(50 * time.Microsecond) // A move takes a few messages.
		}
	})
}

func TestRead_OfMoreFailedWritesThanThePrimaryKeeps(t *testing.T) {
	eachMinimum(t, setup{}, func(t *testing.T, l *lab, _, other string) {
		value := strings.Repeat("v", 3<<20)
		repair := l.breakDatabases((*database).fillDisk, l.followers()...)
		var last string
		for n := range 6 { // They exceed 16 MiB.
			last = l.keyIn(0, fmt.Sprint(n, "-"))
			l.mustFailWrite(last, value)
		}
		l.mustRead(other, "open")
		var writer sync.WaitGroup
		defer writer.Wait()
		writer.Go(func() {
			time.Sleep(2 * time.Second)
			_ = l.write(l.keyIn(0, "0-"), value) // It shows that the fault persists.
		})
		l.mustRefuseRead(last)
		writer.Wait()
		repair()
		if _, err := l.read(last); err != nil {
			t.Errorf("after the fault: %v", err)
		}
		if l.latest().Partitions[0].InSync() < l.latest().Settings.MinInSyncReplicas {
			t.Error("a read has taken out a follower that the partition needs")
		}
		l.setMinimum(2) // The repair needs a spare replica.
	})
}

func TestRead_OfAFailedWriteSurvivesASplit(t *testing.T) {
	eachMinimum(t, setup{}, func(t *testing.T, l *lab, _, _ string) {
		repair := l.breakDatabases((*database).refuseChanges, l.followers()...)
		var keys []string
		for n := range 8 { // Some move, and some stay.
			keys = append(keys, l.keyIn(0, fmt.Sprint(n, "-")))
			l.mustFailWrite(keys[n], "paid")
		}
		repair()
		if err := l.Node(0).Admin().SplitPartitions(t.Context(), 12); err != nil {
			t.Fatal(err)
		}
		l.await("all nodes have split", time.Minute, func() bool { return len(l.Node(0).Snapshot().Partitions) == 12 })
		for _, key := range keys {
			l.expectLastingRead(key)
		}
	})
}

func TestRead_ReturnsTheChangeThatItCompletes(t *testing.T) {
	run(t, setup{}, func(_ *testing.T, l *lab) {
		key := l.keyIn(0, "order")
		l.mustWrite(key, "open")
		primary, _ := l.roles(0)
		repair := l.breakDatabases((*database).refuseChanges, primary)
		l.mustFailWrite(key, "paid")
		repair()
		l.mustRead(key, "paid")
	})
}
