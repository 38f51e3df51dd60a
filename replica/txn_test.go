package replica

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// ledger has the tables of the transaction tests, on a node or on a client.
type ledger struct {
	accounts, cache *Table[int]
	lists           *Table[[]int]
	blobs           *Table[string]
	transact        func(ctx context.Context, tag string, f func(*Txn) error, options ...WriteOption) error
}

func declareLedger(node *clusterkit.ClusterKit) ledger {
	return ledger{
		accounts: New[int](node, "accounts", Options{}),
		cache:    New[int](node, "cache", Options{PrimaryOnly: true}),
		lists:    New[[]int](node, "lists", Options{}),
		blobs:    New[string](node, "blobs", Options{}),
		transact: func(ctx context.Context, tag string, f func(*Txn) error, options ...WriteOption) error {
			return Transact(ctx, node, tag, f, options...)
		},
	}
}

// addInTxn adds to a number, which is 0 if it does not exist.
func addInTxn(view TxnTable[int], key string, delta int) error {
	value, err := view.Get(key)
	if err != nil && !errors.Is(err, ErrNotFound) {
		return err
	}
	return view.Set(key, value+delta)
}

func expectTxnError(t *testing.T, what string, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("%s: got error %v, want %v", what, err, want)
	}
}

func expectNumber(t *testing.T, table *Table[int], key string, want int) {
	t.Helper()
	if got, err := table.Get(t.Context(), key); got != want || err != nil {
		t.Errorf("%s is %d, %v; want %d", key, got, err, want)
	}
}

func TestTransact_ReadsItsWritesAndCommitsTogether(t *testing.T) {
	runLab(t, 1, true, declareLedger, func(l *lab[ledger]) {
		t, ctx, app := l.T, l.T.Context(), l.Running()[1].App
		var old, revision uint64
		expectTxnError(t, "Set", app.accounts.Set(ctx, "{a}old", 1, ReturnRevision(&old)), nil)
		var ended TxnTable[int]
		err := app.transact(ctx, "a", func(txn *Txn) error {
			accounts := app.accounts.In(txn)
			ended = accounts
			expectTxnError(t, "IfAbsent", accounts.Set("{a}old", 9, IfAbsent()), ErrConditionFailed)
			expectTxnError(t, "wrong revision", accounts.Delete("{a}old", IfRevision(old+1)), ErrConditionFailed)
			expectTxnError(t, "Delete", accounts.Delete("{a}old", IfRevision(old)), nil)
			expectTxnError(t, "Set", accounts.Set("{a}new", 2, IfAbsent(), WithTTL(time.Hour)), nil)
			if values, err := accounts.GetMany("{a}old", "{a}new", "{a}none"); fmt.Sprint(values) != "map[{a}new:2]" {
				t.Errorf("GetMany returned %v, %v", values, err)
			}
			_, err := app.accounts.Get(ctx, "{a}new")
			expectTxnError(t, "Get before the commit", err, ErrNotFound)
			return app.cache.In(txn).Set("{a}new", 3)
		}, ReturnRevision(&revision))
		expectTxnError(t, "Transact", err, nil)
		expectTxnError(t, "Set after the end", ended.Set("{a}new", 4), ErrInvalid)
		if entry, err := app.accounts.GetEntry(ctx, "{a}new"); entry.Revision != revision || entry.TTL == 0 {
			t.Errorf("the entry is %+v, %v; want revision %d and a TTL", entry, err, revision)
		}
		expectNumber(t, app.cache, "{a}new", 3)
		_, err = app.accounts.Get(ctx, "{a}old")
		expectTxnError(t, "Get of the deleted key", err, ErrNotFound)
	})
}

func TestTransact_FailsEvenIfTheFunctionIgnoresAnError(t *testing.T) {
	runLab(t, 2, true, declareLedger, func(l *lab[ledger]) {
		t, ctx, app := l.T, l.T.Context(), l.Running()[1].App
		for name, test := range map[string]struct {
			want error
			f    func(txn *Txn)
		}{
			"other tag":  {ErrCrossPartition, func(txn *Txn) { _, _ = app.accounts.In(txn).Get("{b}x") }},
			"no tag":     {ErrCrossPartition, func(txn *Txn) { _ = app.accounts.In(txn).Delete("a") }},
			"other node": {ErrInvalid, func(txn *Txn) { _ = l.Running()[2].App.accounts.In(txn).Set("{a}x", 1) }},
			"option":     {ErrInvalid, func(txn *Txn) { _ = app.accounts.In(txn).Set("{a}x", 1, WithTTL(-1)) }},
			"panic":      {ErrPanicked, func(*Txn) { panic("test") }},
			"many reads": {ErrTooLarge, func(txn *Txn) {
				for i := range 1025 {
					_, _ = app.accounts.In(txn).Get(fmt.Sprint("{a}", i))
				}
			}},
			"many writes": {ErrTooLarge, func(txn *Txn) {
				for i := range 1024 {
					_ = app.accounts.In(txn).Set(fmt.Sprint("{a}", i), i)
				}
			}},
			"large writes": {ErrTooLarge, func(txn *Txn) {
				for i := range 3 {
					_ = app.blobs.In(txn).Set(fmt.Sprint("{a}", i), strings.Repeat("x", MaxValueBytes))
				}
			}},
		} {
			err := app.transact(ctx, "a", func(txn *Txn) error {
				_ = app.accounts.In(txn).Set("{a}marker", 1)
				test.f(txn)
				return nil
			})
			expectTxnError(t, name, err, test.want)
			_, err = app.accounts.Get(ctx, "{a}marker")
			expectTxnError(t, name+": Get", err, ErrNotFound)
		}
		for _, tag := range []string{"", "{a}", "a}b"} {
			expectTxnError(t, "tag "+tag, app.transact(ctx, tag, func(*Txn) error { return nil }), ErrInvalid)
		}

		canceled, cancel := context.WithCancel(ctx)
		err := app.transact(canceled, "a", func(txn *Txn) error {
			cancel()
			_, _ = app.accounts.In(txn).Get("{a}x")
			return nil
		})
		expectTxnError(t, "failed read", err, ErrUnavailable)
	})
}

func TestTransact_HidesTheOutcomeOfAnInconsistentView(t *testing.T) {
	runLab(t, 1, true, declareLedger, func(l *lab[ledger]) {
		t, ctx, app := l.T, l.T.Context(), l.Running()[1].App
		for name, react := range map[string]func() error{
			"error":     func() error { return errors.New("inconsistent") },
			"panic":     func() error { panic("inconsistent") },
			"read only": func() error { return nil },
		} {
			runs := 0
			err := app.transact(ctx, "a", func(txn *Txn) error {
				runs++
				x, _ := app.accounts.In(txn).Get("{a}x")
				if runs == 1 {
					values := map[string]int{"{a}x": x + 1, "{a}y": x + 1}
					expectTxnError(t, "SetMany", app.accounts.SetMany(ctx, values), nil)
				}
				if y, _ := app.accounts.In(txn).Get("{a}y"); x != y {
					return react()
				}
				return nil
			})
			if err != nil || runs != 2 {
				t.Errorf("%s: got %v after %d runs, want nil after 2", name, err, runs)
			}
		}
	})
}

func TestTransact_PreventsWriteSkew(t *testing.T) {
	runLab(t, 1, true, declareLedger, func(l *lab[ledger]) {
		t, ctx, app := l.T, l.T.Context(), l.Running()[1].App
		errTaken := errors.New("taken")
		claim := func(own, other string, interleave func()) error {
			return app.transact(ctx, "a", func(txn *Txn) error {
				if _, err := app.accounts.In(txn).Get(other); err == nil {
					return errTaken
				}
				interleave()
				return app.accounts.In(txn).Set(own, 1)
			})
		}
		err := claim("{a}x", "{a}y", func() { expectTxnError(t, "inner", claim("{a}y", "{a}x", func() {}), nil) })
		expectTxnError(t, "outer", err, errTaken)
	})
}

func TestTransact_IdempotencyKeyIsScopedToTheTag(t *testing.T) {
	runLab(t, 2, true, declareLedger, func(l *lab[ledger]) {
		t, ctx := l.T, l.T.Context()
		for _, tag := range []string{"a", "b"} {
			var revisions [3]uint64
			for i := range revisions {
				app := l.Running()[1+i%2].App
				err := app.transact(ctx, tag, func(txn *Txn) error {
					if i == 2 {
						return errors.New("the first call has used up the stock")
					}
					return addInTxn(app.accounts.In(txn), "{"+tag+"}", 1)
				}, WithIdempotencyKey("once"), ReturnRevision(&revisions[i]))
				if err != nil || revisions[i] == 0 || revisions[i] != revisions[0] {
					t.Errorf("call %d returned %v with the revisions %v", i, err, revisions)
				}
			}
			expectNumber(t, l.Running()[1].App.accounts, "{"+tag+"}", 1)
		}
	})
}

func TestTransact_FastTransactionsDoNotStarveASlowOne(t *testing.T) {
	runLab(t, 3, true, declareLedger, func(l *lab[ledger]) {
		t, ctx := l.T, l.T.Context()
		var stop atomic.Bool
		var total atomic.Int64
		increment := func(app ledger, duration time.Duration) (runs int) {
			err := app.transact(ctx, "a", func(txn *Txn) error {
				runs++
				defer time.Sleep(duration)
				return addInTxn(app.accounts.In(txn), "{a}", 1)
			})
			expectTxnError(t, "Transact", err, nil)
			total.Add(1)
			return runs
		}
		var fast sync.WaitGroup
		for _, node := range l.Running() {
			fast.Go(func() {
				for !stop.Load() {
					increment(node.App, time.Millisecond)
				}
			})
		}
		for _, node := range l.Running() {
			if runs := increment(node.App, 50*time.Millisecond); runs > protocol.ConflictsBeforePriority+1 {
				t.Errorf("the slow transaction ran %d times", runs)
			}
		}
		stop.Store(true)
		fast.Wait()
		expectNumber(t, l.Running()[1].App.accounts, "{a}", int(total.Load()))
	})
}

func scanInTxn(view TxnTable[int], prefix string, options ...ScanOption) (entries []string) {
	for entry, err := range view.Scan(prefix, options...) {
		if err != nil {
			return append(entries, err.Error())
		}
		entries = append(entries, fmt.Sprint(entry.Key, "=", entry.Value))
	}
	return entries
}

func TestTxnScan_MergesTheWritesOfTheTransaction(t *testing.T) {
	runLab(t, 1, true, declareLedger, func(l *lab[ledger]) {
		t, ctx, app := l.T, l.T.Context(), l.Running()[1].App
		name := func(i int) string { return fmt.Sprintf("{a}/%04d", i) }
		model := make(map[string]int)
		for i := 2; i < 2400; i += 2 {
			model[name(i)] = i
		}
		expectTxnError(t, "SetMany", app.accounts.SetMany(ctx, model), nil)
		err := app.transact(ctx, "a", func(txn *Txn) error {
			view := app.accounts.In(txn)
			for i := 0; i < 2500; i += 5 {
				model[name(i)] = -i
				_ = view.Set(name(i), -i)
				delete(model, name(i+2))
				_ = view.Delete(name(i + 2))
			}
			_ = view.Set("{a}outside", 1)
			_ = app.cache.In(txn).Set(name(1), 1)
			var want []string
			for _, key := range slices.Sorted(maps.Keys(model)) {
				want = append(want, fmt.Sprint(key, "=", model[key]))
			}
			if got := scanInTxn(view, "{a}/"); !slices.Equal(got, want) {
				t.Errorf("the scan returned %v, want %v", got, want)
			}
			for _, limit := range []int{1, 2, 7, 300} {
				if got := scanInTxn(view, "{a}/", After(name(0)), Limit(limit)); !slices.Equal(got, want[1:1+limit]) {
					t.Errorf("the scan with limit %d returned %v", limit, got)
				}
			}
			want = reversed(want)
			if got := scanInTxn(view, "{a}/", Reverse()); !slices.Equal(got, want) {
				t.Errorf("the reverse scan returned %v, want %v", got, want)
			}
			for _, limit := range []int{1, 2, 7, 300} {
				got := scanInTxn(view, "{a}/", Reverse(), After(name(2495)), Limit(limit))
				if !slices.Equal(got, want[1:1+limit]) {
					t.Errorf("the reverse scan with limit %d returned %v", limit, got)
				}
			}
			return nil
		})
		expectTxnError(t, "Transact", err, nil)
		expectTxnError(t, "After outside the prefix", app.transact(ctx, "a", func(txn *Txn) error {
			scanInTxn(app.accounts.In(txn), "{a}/", After("0002"))
			return nil
		}), ErrInvalid)
		wantErrs := map[string]error{"{a": ErrCrossPartition, "": ErrCrossPartition, "{a}x": ErrTooLarge}
		for prefix, want := range wantErrs {
			expectTxnError(t, "prefix "+prefix, app.transact(ctx, "a", func(txn *Txn) error {
				for range 65 {
					scanInTxn(app.accounts.In(txn), prefix)
				}
				return nil
			}), want)
		}
	})
}

func TestTxnScan_ConflictsWithPhantomsInTheFetchedRange(t *testing.T) {
	runLab(t, 1, true, declareLedger, func(l *lab[ledger]) {
		t, ctx, app := l.T, l.T.Context(), l.Running()[1].App
		var forward ScanOption
		for i, test := range []struct {
			order           ScanOption
			after, inserted string
			limit, wantRuns int
		}{
			{forward, "/2", "/4", 0, 2}, {forward, "/2", "/9", 0, 2}, {forward, "/2", "/1", 0, 1},
			{forward, "/2", "/2", 0, 1}, {forward, "/2", "x", 0, 1}, {forward, "/2", "/4", 2, 2},
			{forward, "/2", "/5", 2, 2}, {forward, "/2", "/5\x00", 2, 1}, {forward, "/2", "/6", 2, 1},
			{Reverse(), "/8", "/6", 0, 2}, {Reverse(), "/8", "/1", 0, 2}, {Reverse(), "/8", "/9", 0, 1},
			{Reverse(), "/8", "/8", 0, 1}, {Reverse(), "/8", "!", 0, 1}, {Reverse(), "/8", "/7\xff", 2, 2},
			{Reverse(), "/8", "/5", 2, 2}, {Reverse(), "/8", "/4", 2, 1},
		} {
			tag := fmt.Sprint(i)
			base := "{" + tag + "}"
			values := map[string]int{base + "/3": 1, base + "/5": 1, base + "/7": 1}
			expectTxnError(t, "SetMany", app.accounts.SetMany(ctx, values), nil)
			runs := 0
			err := app.transact(ctx, tag, func(txn *Txn) error {
				runs++
				options := []ScanOption{After(base + test.after), Limit(test.limit), test.order}
				found := scanInTxn(app.accounts.In(txn), base+"/", options...)
				if runs == 1 {
					expectTxnError(t, "Set", app.accounts.Set(ctx, base+test.inserted, 1), nil)
				}
				return app.accounts.In(txn).Set(base+"count", len(found))
			})
			if err != nil || runs != test.wantRuns {
				t.Errorf("case %d, %+v: got %v after %d runs", i, test, err, runs)
			}
		}
	})
}
