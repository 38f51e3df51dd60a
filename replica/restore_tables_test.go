package replica

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// backedUpKeys is enough for every partition to have some.
const backedUpKeys = 40

// backUpAndEmpty stores numbers, exports all tables, and deletes the numbers.
func (l *apiLab) backUpAndEmpty() (backup *exportedTables, numbers map[string]int) {
	numbers = make(map[string]int)
	for i := range backedUpKeys {
		numbers[fmt.Sprint("k", i)] = i
	}
	table := l.on(1).numbers
	must(l.T, table.SetMany(l.ctx, numbers))
	backup = &exportedTables{t: l.T}
	backup.finish(table.service)
	must(l.T, errorOfCall(table.DeletePrefix(l.ctx, "")))
	return backup, numbers
}

// load sends all requests of a restore but the last, and returns a function that sends that one to another node.
func (l *apiLab) load(backup *exportedTables, overwrite bool, tables ...string) (publish func() error) {
	requests := backup.requests(l.T, tablebackup.Options{Tables: tables, Overwrite: overwrite})
	last := len(requests) - 1
	must(l.T, importChunks(l.T, l.on(1).numbers.service, requests[:last]...))
	return func() error { return importChunks(l.T, l.on(2).numbers.service, requests[last]) }
}

func (l *apiLab) scanNumbers(a *apiTables) (map[string]int, error) {
	numbers := make(map[string]int)
	for entry, err := range a.numbers.Scan(l.ctx, "") {
		if err != nil {
			return nil, err
		}
		numbers[entry.Key] = entry.Value
	}
	return numbers, nil
}

func (l *apiLab) wantNumbers(a *apiTables, want map[string]int) {
	l.T.Helper()
	if got, err := l.scanNumbers(a); err != nil || !maps.Equal(got, want) {
		l.T.Errorf("got %v, %v; want %v", got, err, want)
	}
}

func (l *apiLab) hasUnfinishedRestore() bool {
	health := l.kit(2).Health()
	return health.Status != clusterkit.Healthy && health.Has(public.ProblemUnfinishedRestore)
}

func TestRestore_LeavesOtherTablesAlone(t *testing.T) {
	runAPI(t, apiConfig{volatile: true}, func(l *apiLab) {
		time.Sleep(20 * time.Second) // The clocks in the backup are far from zero.
		backup, numbers := l.backUpAndEmpty()
		a, before := l.on(1), l.kit(1).Snapshot()
		clock, started := touchNote(l.T, a.texts, "lock"), time.Now()
		must(l.T, l.load(backup, false, "numbers")())
		l.wantNumbers(a, numbers)
		for i, p := range l.kit(2).Snapshot().Partitions {
			if p.Epoch != before.Partitions[i].Epoch {
				l.T.Errorf("the epoch of %s went from %d to %d", p.ID, before.Partitions[i].Epoch, p.Epoch)
			}
		}

		// A restore of everything does not touch a table that is empty in the backup either.
		must(l.T, errorOfCall(a.numbers.DeletePrefix(l.ctx, "")), l.load(backup, false)())
		must(l.T, errorOfCall(a.texts.Get(l.ctx, "lock")))
		if advance := touchNote(l.T, a.texts, "lock") - clock; advance > time.Since(started)+time.Second {
			l.T.Errorf("the clock of another table has advanced by %v in %v", advance, time.Since(started))
		}
	})
}

func TestRestore_IsHiddenUntilItPublishesAllTables(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		must(l.T, l.on(1).texts.Set(l.ctx, "text", "old"))
		backup, numbers := l.backUpAndEmpty()
		must(l.T, l.on(1).texts.Delete(l.ctx, "text"))
		publish := l.load(backup, false, "numbers", "texts")
		l.restartAll(time.Second)
		l.Healthy()
		a := l.dial()
		l.wantNumbers(a, nil)
		second := exportedTables{t: l.T}
		second.finish(l.on(3).numbers.service)
		restoring := second.chunks[len(second.chunks)-1].Catalog.Restoring
		if !l.hasUnfinishedRestore() || len(second.keys(l.T)) > 0 || len(restoring) != 2 {
			l.T.Errorf("health is %+v; a backup has the keys %q, and names %q",
				l.kit(2).Health(), second.keys(l.T), restoring)
		}

		var readers sync.WaitGroup
		for _, reader := range []*apiTables{a, l.on(1), l.on(3)} {
			readers.Go(func() {
				for range 1000 {
					got, err := l.scanNumbers(reader)
					if len(got) > 0 || err != nil {
						if _, textErr := reader.texts.Get(l.ctx, "text"); !maps.Equal(got, numbers) || textErr != nil {
							l.T.Errorf("got %d keys (%v), and %v for the other table", len(got), err, textErr)
						}
						return
					}
					time.Sleep(100 * time.Microsecond)
				}
				l.T.Error("a reader has never seen the keys")
			})
		}
		must(l.T, publish(), publish())
		readers.Wait()
		if l.hasUnfinishedRestore() {
			l.T.Error("the published restore still counts as unfinished")
		}
		l.Crash(3)
		l.wantNumbers(a, numbers)
	})
}

func TestRestore_KeepsAWriteThatIsNotCommittedYet(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		backup, _ := l.backUpAndEmpty()
		publish := l.load(backup, false, "numbers")
		key := l.keyOn(1)
		l.disks[1].delay.Store(int64(100 * time.Millisecond))
		var write sync.WaitGroup
		write.Go(func() { must(l.T, l.on(1).numbers.Set(l.ctx, key, -1)) })
		synctest.Wait()
		wantError(l.T, publish(), clusterkit.ErrConflict)
		write.Wait()
		l.wantNumbers(l.on(1), map[string]int{key: -1})
		if l.hasUnfinishedRestore() {
			l.T.Error("the refused restore was not discarded")
		}
	})
}

func TestRestore_NeverLosesAConcurrentWrite(t *testing.T) {
	runAPI(t, apiConfig{volatile: true}, func(l *apiLab) {
		backup, numbers := l.backUpAndEmpty()
		a, refused, published := l.dial(), 0, 0
		for delay := time.Duration(0); published < 3; delay += delay/4 + 100*time.Microsecond {
			publish := l.load(backup, false, "numbers")
			var write sync.WaitGroup
			write.Go(func() {
				time.Sleep(delay)
				must(l.T, a.numbers.Set(l.ctx, "k0", -1))
			})
			want := map[string]int{}
			if err := publish(); errors.Is(err, clusterkit.ErrConflict) {
				refused++
			} else {
				must(l.T, err)
				published++
				want = maps.Clone(numbers)
			}
			write.Wait()
			want["k0"] = -1
			l.wantNumbers(a, want)
			must(l.T, errorOfCall(a.numbers.DeletePrefix(l.ctx, "")))
			if delay > time.Second {
				l.T.Fatal("a write refuses the restore however late it is")
			}
		}
		if refused == 0 {
			l.T.Error("no write has come before the seal")
		}
	})
}

// A restored table can be read only after each partition has committed an entry.
func TestRestore_IsNotPublishedWhilePartitionsRefuseWrites(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		backup, numbers := l.backUpAndEmpty()
		publish := l.load(backup, true, "numbers")
		admin := l.kit(2).Admin()
		must(l.T, admin.Configure(l.ctx, clusterkit.Settings{MinInSyncReplicas: 3}))
		must(l.T, l.kit(3).Stop())

		wantError(l.T, publish(), clusterkit.ErrUnavailable)
		l.wantNumbers(l.on(1), map[string]int{})

		must(l.T, admin.Configure(l.ctx, clusterkit.Settings{MinInSyncReplicas: 2}), publish())
		l.wantNumbers(l.on(1), numbers)
	})
}

func TestRestore_SealsManyTablesBriefly(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) (tables []*Table[int]) {
			for i := range 60 {
				tables = append(tables, New[int](node, fmt.Sprint("table-", i), Options{}))
			}
			return tables
		})
		service, backup := c.App(0)[0].service, &exportedTables{t: t}
		for _, table := range c.App(0) {
			must(t, table.Set(t.Context(), "key", 1))
		}
		backup.finish(service)
		for _, table := range c.App(0) {
			must(t, table.Delete(t.Context(), "key"))
		}
		requests := backup.requests(t, tablebackup.Options{})
		last := len(requests) - 1
		must(t, importChunks(t, service, requests[:last]...))
		for i := range c.Len() {
			c.Delay(i, 20*time.Millisecond)
		}

		began := time.Now()
		must(t, importChunks(t, service, requests[last]))

		if took := time.Since(began); took > time.Second {
			t.Errorf("the publication took %v with a round trip of 40 ms, want at most a second", took)
		}
	})
}

func TestRestore_SealEndsWithItsNode(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		backup, _ := l.backUpAndEmpty()
		l.load(backup, false, "numbers")
		seal := fsm.SealRestore{ID: raftState(l.kit(1)).Restore.ID, Node: "node-3"}
		must(l.T, attach.Of(l.kit(1)).Operate(l.ctx, seal))
		a := l.on(1)
		wantError(l.T, a.numbers.Set(l.timeout(time.Second), "k", 1), ErrUnavailable)
		must(l.T, a.texts.Set(l.ctx, "k", "another table"))
		l.Crash(3)
		must(l.T, a.numbers.Set(l.ctx, "k", 2))
	})
}

func TestRestore_ReachesTheCallsThatSpanIt(t *testing.T) {
	var reconciled atomic.Pointer[string]
	reconcile := func(_ context.Context, _ string, value []byte) (time.Duration, error) {
		reconciled.Store(new(string(value)))
		return 0, nil
	}
	runAPI(t, apiConfig{volatile: true, reconcileBlobs: reconcile}, func(l *apiLab) {
		a := l.dial()
		must(l.T, a.blobs.Set(l.ctx, "blob", []byte("old")))
		backup, numbers := l.backUpAndEmpty()
		for range 2 { // The second restore replaces a restored table.
			publish := l.load(backup, true, "numbers", "blobs")
			var lastRevision uint64
			must(l.T, a.blobs.Set(l.ctx, "blob", []byte("new")), a.numbers.Set(l.ctx, "not in the backup", 1),
				a.numbers.Set(l.ctx, "k7", 100, ReturnRevision(&lastRevision)))

			ctx, cancel := context.WithCancel(l.ctx)
			var watches sync.WaitGroup
			mirror := make(map[string]int)
			var watched Event[int]
			watches.Go(func() {
				for event := range a.numbers.WatchPrefix(ctx, "") {
					if event.Type == EventResync {
						clear(mirror)
					} else if event.Type == EventPut {
						mirror[event.Key] = event.Value
					}
				}
			})
			watches.Go(func() {
				for event, err := range a.numbers.Watch(ctx, "k7") {
					if err == nil {
						watched = event
					}
				}
			})
			time.Sleep(2 * time.Second)

			// The update has read 100, which the restore replaces by 7.
			publishOnce := sync.OnceValue(publish)
			sum, err := a.numbers.Update(l.ctx, "k7", func(value *int, _ *KeyState) error {
				*value++
				return publishOnce()
			})
			if sum != 8 || err != nil {
				l.T.Errorf("the update returns %d, %v; want 8", sum, err)
			}
			time.Sleep(2 * time.Second)
			cancel()
			watches.Wait()
			want := maps.Clone(numbers)
			want["k7"] = 8
			l.wantNumbers(a, want)
			if !maps.Equal(mirror, want) || watched.Value != 8 || *reconciled.Load() != "old" {
				l.T.Errorf("the watches have seen %v and %+v, and Reconcile %q", mirror, watched, *reconciled.Load())
			}
			restored, err := a.numbers.GetEntry(l.ctx, "k1")
			if err != nil || restored.Revision <= lastRevision || watched.Revision <= restored.Revision {
				l.T.Errorf("got the revisions %d, %d and %d before, from and after the restore (%v)",
					lastRevision, restored.Revision, watched.Revision, err)
			}
		}
	})
}

func TestRestore_LeavesAnOrdinaryTable(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		backup, numbers := l.backUpAndEmpty()
		must(l.T, l.load(backup, false, "numbers")())
		l.wantCachedNumbers(numbers)
		a := l.dial()
		for range 2 {
			must(l.T, errorOfCall(a.add(l.ctx, "k1", 10, WithIdempotencyKey("once"))))
		}
		l.wantNumber(a, "k1", 11)
		must(l.T, Transact(l.ctx, l.kit(1), "k2", func(txn *Txn) error {
			return errors.Join(l.on(1).numbers.In(txn).Set("{k2}n", 1), l.on(1).texts.In(txn).Set("{k2}t", ""))
		}))
		second := exportedTables{t: l.T}
		second.finish(l.on(2).numbers.service)
		if keys := second.keys(l.T); len(keys) != backedUpKeys+2 || !slices.Contains(keys, "numbers/{k2}n") {
			l.T.Errorf("the next backup has the keys %q", keys)
		}
		l.Await(time.Second, "CountLocal has all keys", func() bool {
			counts, _ := l.on(1).numbers.CountLocal(l.ctx)
			total := 0
			for _, count := range counts {
				total += count
			}
			return total == backedUpKeys+1
		})
		if l.metricSum("table_keys", "numbers") == 0 {
			l.T.Error("the metrics have no keys")
		}
		l.wantFindings()
	})
}

func TestExport_FailsIfARestoreIsPublishedDuringIt(t *testing.T) {
	runAPI(t, apiConfig{volatile: true}, func(l *apiLab) {
		backup, _ := l.backUpAndEmpty()
		publish := l.load(backup, false, "numbers")
		l.fillOnePage(3)
		s := l.on(1).numbers.service
		_, cursor, err := s.Export(l.ctx, "")
		must(l.T, err, publish())
		for cursor != "" && err == nil {
			_, cursor, err = s.Export(l.ctx, cursor)
		}
		wantError(l.T, err, clusterkit.ErrConflict)
	})
}
