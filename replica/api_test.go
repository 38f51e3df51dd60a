package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/replica/internal/combiner"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
)

func TestTable_StoresZeroValuesAndOddKeys(t *testing.T) {
	runAPIEverywhere(t, func(l *apiLab, a *apiTables) {
		keys := []string{
			"", "\x00", "\xff\xff", "{}", "{", "a/b", strings.Repeat("k", MaxKeyBytes), l.keyOn(1), l.keyOn(2),
		}
		for _, key := range keys {
			l.wantAbsent(a, key)
			must(l.T, a.numbers.Set(l.ctx, key, 0))
			must(l.T, a.texts.Set(l.ctx, key, ""))
			must(l.T, a.blobs.Set(l.ctx, key, nil))
			l.wantNumber(l.on(3), key, 0)
			must(l.T, a.numbers.Delete(l.ctx, key))
			l.wantAbsent(a, key)
			_, err := a.texts.Get(l.ctx, key)
			must(l.T, err)
			_, err = a.blobs.Get(l.ctx, key)
			must(l.T, err)
		}
	})
}

func TestTable_SharesNoMemoryWithCallers(t *testing.T) {
	runAPIEverywhere(t, func(l *apiLab, a *apiTables) {
		key := l.keyOn(1)
		value := []byte("value")
		must(l.T, a.blobs.Set(l.ctx, key, value))
		clear(value)
		_, err := a.blobs.Update(l.ctx, key, func(blob *[]byte, _ *KeyState) error {
			clear(*blob)
			return errRefusedByTest
		})
		wantError(l.T, err, errRefusedByTest)
		for range 2 {
			got, err := a.blobs.Get(l.ctx, key)
			if string(got) != "value" || err != nil {
				l.T.Errorf("Get returned %q, %v", got, err)
			}
			clear(got)
		}
	})
}

func TestTable_ChecksConditions(t *testing.T) {
	runAPIEverywhere(t, func(l *apiLab, a *apiTables) {
		writes := map[string]func(key string, options ...WriteOption) error{
			"set": func(key string, options ...WriteOption) error { return a.numbers.Set(l.ctx, key, 1, options...) },
			"update": func(key string, options ...WriteOption) error {
				_, err := a.numbers.Update(l.ctx, key, incrementNumber, options...)
				return err
			},
			"method": func(key string, options ...WriteOption) error {
				return errorOfCall(a.add(l.ctx, key, 1, options...))
			},
		}
		for key, write := range writes {
			var first, second, deleted, third uint64
			err := write(key, IfRevision(1))
			wantError(l.T, err, ErrConditionFailed)
			must(l.T, write(key, IfAbsent(), ReturnRevision(&first)))
			err = write(key, IfAbsent())
			wantError(l.T, err, ErrConditionFailed)
			err = write(key, IfRevision(0))
			wantError(l.T, err, ErrConditionFailed)
			must(l.T, write(key, IfRevision(first), ReturnRevision(&second)))
			err = write(key, IfRevision(first))
			wantError(l.T, err, ErrConditionFailed)
			err = a.numbers.Delete(l.ctx, key, IfRevision(first))
			wantError(l.T, err, ErrConditionFailed)
			entry, err := a.numbers.GetEntry(l.ctx, key)
			if entry.Revision != second || entry.Key != key || err != nil {
				l.T.Errorf("GetEntry returned %+v, %v; want revision %d", entry, err, second)
			}
			must(l.T, a.numbers.Delete(l.ctx, key, IfRevision(second), ReturnRevision(&deleted)))
			unchanged := uint64(1)
			must(l.T, a.numbers.Delete(l.ctx, key, ReturnRevision(&unchanged)))
			must(l.T, write(key, IfRevision(0), ReturnRevision(&third)))
			if unchanged != 0 || first == 0 || first >= second || second >= deleted || deleted >= third {
				l.T.Errorf("%s: the revisions are %v", key, []uint64{first, second, deleted, unchanged, third})
			}
		}
	})
}

func TestTable_RefusesBadInputWithoutEffect(t *testing.T) {
	runAPIEverywhere(t, func(l *apiLab, a *apiTables) {
		longKey := strings.Repeat("k", MaxKeyBytes+1)
		large := make([]byte, MaxValueBytes+1)
		for _, err := range []error{
			a.numbers.Set(l.ctx, longKey, 1),
			a.numbers.Delete(l.ctx, longKey),
			errorOfCall(a.numbers.Get(l.ctx, longKey)),
			errorOfCall(a.numbers.GetStale(l.ctx, longKey, time.Second)),
			errorOfCall(a.numbers.Update(l.ctx, longKey, incrementNumber)),
			errorOfCall(a.add(l.ctx, longKey, 1)),
			a.blobs.Set(l.ctx, "key", large),
			errorOfCall(a.blobs.Update(l.ctx, "key", func(blob *[]byte, _ *KeyState) error {
				*blob = large
				return nil
			})),
			errorOfCall(a.fill(l.ctx, "key", len(large))),
			errorOfCall(a.act(l.ctx, "key", string(large))),
		} {
			wantError(l.T, err, ErrTooLarge)
		}
		for _, err := range []error{
			a.numbers.Set(l.ctx, "key", 1, WithTTL(-1)),
			a.numbers.Set(l.ctx, "key", 1, WithIdempotencyKey("")),
			a.numbers.Set(l.ctx, "key", 1, WithIdempotencyKey("\x00result of 7")),
			a.numbers.Set(l.ctx, "key", 1, WithIdempotencyKey(strings.Repeat("i", 257))),
			errorOfCall(a.numbers.Update(l.ctx, "key", func(_ *int, state *KeyState) error {
				state.SetTTL(-1)
				return nil
			})),
			errorOfCall(a.add(l.ctx, "key", 1, IfAbsent(), IfExists())),
			errorOfCall(a.add(l.ctx, "key", 1, WithTTL(time.Second))),
			a.numbers.SetMany(l.ctx, map[string]int{"key": 1}, IfAbsent()),
			a.numbers.SetMany(l.ctx, map[string]int{"key": 1}, IfExists()),
		} {
			wantError(l.T, err, ErrInvalid)
		}
		l.wantAbsent(a, "key")
		_, err := a.blobs.Get(l.ctx, "key")
		wantError(l.T, err, ErrNotFound)
		must(l.T, a.blobs.Set(l.ctx, longKey[1:], large[1:], WithIdempotencyKey(strings.Repeat("i", 256))))
		_, err = a.fill(l.ctx, longKey[1:], MaxValueBytes)
		must(l.T, err)
	})
}

func TestPartition_HashesOnlyTheTag(t *testing.T) {
	runAPIEverywhere(t, func(l *apiLab, a *apiTables) {
		used := make(map[int]bool)
		for i := range 50 {
			want, err := l.on(2).texts.Partition(fmt.Sprint(i))
			must(l.T, err)
			used[want] = true
			if got, err := a.numbers.Partition(fmt.Sprintf("x{%d}y{z}", i)); got != want || err != nil {
				l.T.Errorf("tag %d is in partition %d, %v; want %d", i, got, err, want)
			}
		}
		if len(used) != 6 {
			l.T.Errorf("the tags use the partitions %v", used)
		}
	})
}

func TestTable_AppliesTTLs(t *testing.T) {
	runAPIEverywhere(t, func(l *apiLab, a *apiTables) {
		wantTTL := func(key string, want time.Duration) {
			l.T.Helper()
			entry, err := a.texts.GetEntry(l.ctx, key)
			if err != nil || entry.TTL > want || entry.TTL < want*9/10 {
				l.T.Errorf("key %q has the TTL %v, %v; want %v", key, entry.TTL, err, want)
			}
		}
		touch := func(key string, f func(*KeyState), options ...WriteOption) {
			l.T.Helper()
			_, err := a.texts.Update(l.ctx, key, func(_ *string, state *KeyState) error {
				f(state)
				return nil
			}, options...)
			must(l.T, err)
		}
		keep := func(*KeyState) {}
		must(l.T, a.texts.Set(l.ctx, "default", "v"))
		must(l.T, a.texts.Set(l.ctx, "none", "v", WithTTL(0)))
		must(l.T, a.texts.Set(l.ctx, "renewed", "v", WithTTL(2*time.Second)))
		must(l.T, a.texts.SetMany(l.ctx, map[string]string{"many": "v"}, WithTTL(2*time.Second)))
		must(l.T, a.texts.SetMany(l.ctx, map[string]string{"many default": "v"}))
		_, err := a.act(l.ctx, "method", "expire")
		must(l.T, err)
		touch("created", keep)
		touch("none", keep)
		touch("option", keep, WithTTL(time.Minute))
		touch("cleared", func(state *KeyState) { state.SetTTL(0) }, WithTTL(time.Minute))
		for key, want := range map[string]time.Duration{
			"default": time.Hour, "created": time.Hour, "many default": time.Hour, "option": time.Minute,
			"none": 0, "cleared": 0, "many": 2 * time.Second,
		} {
			wantTTL(key, want)
		}

		time.Sleep(1500 * time.Millisecond)
		_, err = a.texts.Get(l.ctx, "many")
		must(l.T, err)
		touch("renewed", keep)
		wantTTL("renewed", 2*time.Second)
		time.Sleep(600 * time.Millisecond)
		l.wantAbsent(a, "method")
		_, err = a.texts.Get(l.ctx, "many")
		wantError(l.T, err, ErrNotFound)
		must(l.T, a.texts.Set(l.ctx, "many", "v", IfAbsent()))
		_, err = a.texts.Get(l.ctx, "renewed")
		must(l.T, err)
	})
}

func TestTTL_DoesNotCountAnOutage(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		must(l.T, l.on(1).numbers.Set(l.ctx, "expired", 1, WithTTL(time.Second)))
		must(l.T, l.on(1).numbers.Set(l.ctx, "lock", 1, WithTTL(15*time.Second)))
		time.Sleep(2 * time.Second)
		l.restartAll(time.Minute)
		l.wantNumber(l.on(2), "lock", 1)
		l.wantAbsent(l.on(2), "expired")
		time.Sleep(15 * time.Second)
		l.wantAbsent(l.on(2), "lock")
	})
}

func TestIdempotencyKey_TakesEffectOnce(t *testing.T) {
	runAPIEverywhere(t, func(l *apiLab, a *apiTables) {
		key := l.keyOn(3)
		var revisions []uint64
		repeat := func(through *apiTables) {
			l.T.Helper()
			var revision uint64
			must(l.T, through.numbers.Delete(l.ctx, key, WithIdempotencyKey("delete")))
			must(l.T, through.numbers.Set(l.ctx, key, 10, IfAbsent(), WithIdempotencyKey("set"),
				ReturnRevision(&revision)))
			revisions = append(revisions, revision)
			if got, err := through.add(l.ctx, key, 5, WithIdempotencyKey("add")); got != 15 || err != nil {
				l.T.Errorf("the method returned %d, %v; want 15", got, err)
			}
			got, err := through.numbers.Update(l.ctx, key, func(n *int, _ *KeyState) error {
				if *n != 15 {
					return errRefusedByTest // A repetition must still return the first result.
				}
				*n++
				return nil
			}, WithIdempotencyKey("update"))
			if got != 16 || err != nil {
				l.T.Errorf("Update returned %d, %v; want 16", got, err)
			}
			l.wantNumber(through, key, 16)
		}
		repeat(a)
		repeat(l.on(2))
		l.Crash(3)
		repeat(a)
		l.Start(3)
		l.awaitBalance()
		must(l.T, l.kit(1).Admin().SplitPartitions(l.ctx, 12))
		repeat(l.on(3))
		if len(slices.Compact(revisions)) != 1 {
			l.T.Errorf("the repetitions returned the revisions %v", revisions)
		}

		err := a.numbers.Set(l.ctx, key, 11, IfAbsent(), WithIdempotencyKey("set"))
		wantError(l.T, err, ErrKeyReused)
		err = a.numbers.Set(l.ctx, key, 10, WithIdempotencyKey("set"))
		wantError(l.T, err, ErrKeyReused)
		_, err = a.add(l.ctx, key, 6, WithIdempotencyKey("add"))
		wantError(l.T, err, ErrKeyReused)
		_, err = a.numbers.Update(l.ctx, key, incrementNumber, WithIdempotencyKey("add"))
		wantError(l.T, err, ErrKeyReused)
		l.wantNumber(a, key, 16)
		_, err = a.add(l.ctx, "other", 6, WithIdempotencyKey("add"))
		must(l.T, err)
		l.wantNumber(a, "other", 6)
	})
}

func TestIdempotencyKey_ForgetsFailuresAndLargeResults(t *testing.T) {
	runAPIEverywhere(t, func(l *apiLab, a *apiTables) {
		once := WithIdempotencyKey("once")
		_, err := a.act(l.ctx, "key", "refuse", once)
		wantError(l.T, err, errRefusedByTest)
		err = a.numbers.Set(l.ctx, "key", 7, IfRevision(1), once)
		wantError(l.T, err, ErrConditionFailed)
		var callers sync.WaitGroup
		for _, through := range []*apiTables{a, a, a, l.on(2), l.on(3)} {
			callers.Go(func() {
				if got, err := through.numbers.Update(l.ctx, "key", incrementNumber, once); got != 1 || err != nil {
					l.T.Errorf("a concurrent repetition returned %d, %v; want 1", got, err)
				}
			})
		}
		callers.Wait()
		l.wantNumber(a, "key", 1)

		grow := func(blob *[]byte, _ *KeyState) error { *blob = append(*blob, make([]byte, 5000)...); return nil }
		for _, want := range []error{nil, ErrAlreadyApplied} {
			_, err := a.fill(l.ctx, "method", 5000, once)
			wantError(l.T, err, want)
			_, err = a.blobs.Update(l.ctx, "update", grow, once)
			wantError(l.T, err, want)
		}
		if got, err := a.blobs.Get(l.ctx, "update"); len(got) != 5000 || err != nil {
			l.T.Errorf("the blob has %d bytes, %v; want 5000", len(got), err)
		}
	})
}

func TestTx_SeqGrowsThroughDeletesAndFailovers(t *testing.T) {
	runAPIEverywhere(t, func(l *apiLab, a *apiTables) {
		key := l.keyOn(3)
		var last uint64
		for step, action := range []string{"", "delete", "", "", "delete", ""} {
			if step == 3 {
				l.Crash(3)
			}
			var revision uint64
			seq, err := a.act(l.ctx, key, action, ReturnRevision(&revision))
			if err != nil || seq <= last || seq > revision {
				l.T.Errorf("step %d has Seq %d and revision %d after revision %d: %v", step, seq, revision, last, err)
			}
			last = revision
		}
		l.wantNumber(a, key, 1)
	})
}

// Each action runs concurrently with the others, so that they share rounds.
func TestUpdate_IsolatesCombinedCalls(t *testing.T) {
	runAPIEverywhere(t, func(l *apiLab, a *apiTables) {
		wantErrs := map[string]error{
			"": nil, "refuse": errRefusedByTest, "panic": ErrPanicked, "exit": nil, "cancel": nil,
		}
		var mu sync.Mutex
		var results []int
		var seqs []uint64
		unknown := 0
		revisions := make(map[uint64]bool)
		update := func(action string) {
			ctx, cancel := context.WithCancel(l.ctx)
			defer cancel()
			var seq, revision uint64
			change := func(n *int, state *KeyState) error {
				seq = state.Seq
				if action == "cancel" {
					cancel()
				}
				return incrementAndAct(n, state, action)
			}
			var got int
			var options rawtable.WriteOptions
			_, err := a.numbers.raw.Update(ctx, "key", options, func(state *combiner.State) (err error) {
				revision = state.Revision // Only the first change of a write sees a stored revision.
				got, err = modify(a.numbers.values, "key", state, change)
				return err
			})
			mu.Lock()
			defer mu.Unlock()
			revisions[revision] = true
			switch {
			case action == "cancel" && errors.Is(err, ErrUnknown):
				unknown++
			case action == "cancel" && err != nil:
				wantError(l.T, err, ErrUnavailable, context.Canceled)
			case err == nil && wantErrs[action] == nil:
				results = append(results, got)
				seqs = append(seqs, seq)
			default:
				wantError(l.T, err, wantErrs[action])
			}
		}
		var callers sync.WaitGroup
		for range 20 {
			for action := range wantErrs {
				callers.Go(func() { update(action) })
			}
		}
		callers.Wait()
		total, err := a.numbers.Get(l.ctx, "key")
		if err != nil || len(results) < 20 || total < len(results) || total > len(results)+unknown {
			l.T.Errorf("the total is %d, %v after %d successes and %d unknown outcomes", total, err,
				len(results), unknown)
		}
		slices.Sort(results)
		slices.Sort(seqs)
		if count := len(results); len(slices.Compact(results)) != count || len(slices.Compact(seqs)) != count {
			l.T.Errorf("two calls have the same result or Seq: %v, %v", results, seqs)
		}
		if len(revisions) > 10 {
			l.T.Errorf("the calls needed %d writes", len(revisions))
		}
	})
}

func TestUpdate_DoesNotWaitForABlockedFunctionBeyondItsDeadline(t *testing.T) {
	runAPIEverywhere(t, func(l *apiLab, a *apiTables) {
		entered, release := make(chan struct{}, 2), make(chan struct{})
		var blocked sync.WaitGroup
		blocked.Go(func() {
			_, err := a.numbers.Update(l.ctx, "key", func(n *int, _ *KeyState) error {
				entered <- struct{}{}
				<-release
				*n += 10
				return nil
			})
			wantNoError(l.T, err)
		})
		<-entered
		_, err := a.numbers.Update(l.timeout(time.Second), "key", incrementNumber)
		wantError(l.T, err, ErrUnavailable, context.DeadlineExceeded)
		_, err = l.on(2).numbers.Update(l.timeout(time.Second), "key", incrementNumber)
		wantNoError(l.T, err)
		close(release)
		blocked.Wait()
		l.wantNumber(a, "key", 11)
	})
}

func TestMethod_ReportsErrorsAndChangesNothing(t *testing.T) {
	runAPIEverywhere(t, func(l *apiLab, a *apiTables) {
		for _, key := range []string{l.keyOn(1), l.keyOn(2)} {
			var callers sync.WaitGroup
			for range 10 {
				callers.Go(func() {
					_, err := a.act(l.ctx, key, "")
					wantNoError(l.T, err)
				})
				callers.Go(func() {
					_, err := a.act(l.ctx, key, "refuse")
					wantError(l.T, err, errRefusedByTest)
				})
				callers.Go(func() {
					_, err := a.act(l.ctx, key, "refuse")
					wantErrorText(l.T, err, "key "+key)
				})
				callers.Go(func() {
					_, err := a.act(l.ctx, key, "fail")
					wantErrorText(l.T, err, "an ordinary error")
				})
				callers.Go(func() {
					_, err := a.act(l.ctx, key, "panic")
					wantError(l.T, err, ErrPanicked)
				})
				callers.Go(func() {
					_, err := a.act(l.ctx, key, "exit")
					wantError(l.T, err, ErrPanicked)
				})
				callers.Go(func() {
					_, err := a.act(l.ctx, key, "nil error")
					wantError(l.T, err, ErrPanicked)
				})
			}
			callers.Wait()
			l.wantNumber(a, key, 10)
		}
	})
}

func TestSetMany_ReportsEachKeyAndDividesLargeBatches(t *testing.T) {
	runAPIEverywhere(t, func(l *apiLab, a *apiTables) {
		must(l.T, a.blobs.SetMany(l.ctx, nil))
		values := make(map[string][]byte)
		for i := range 5 {
			values[fmt.Sprint("{large}", i)] = bytes.Repeat([]byte{byte(i)}, MaxValueBytes)
		}
		for i := range 5000 {
			values[fmt.Sprint("{small}", i)] = []byte{byte(i)}
		}
		want := maps.Clone(values)
		longKey := strings.Repeat("k", MaxKeyBytes+1)
		values[longKey] = nil
		values["oversized"] = make([]byte, MaxValueBytes+1)
		err := a.blobs.SetMany(l.ctx, values)
		failed, _ := errors.AsType[KeyErrors](err)
		if len(failed) != 2 || !errors.Is(failed["oversized"], ErrTooLarge) {
			l.T.Errorf("SetMany returned %.200v", err)
		}
		got, err := a.blobs.GetMany(l.ctx, append(slices.Collect(maps.Keys(values)), "{small}1")...)
		if failed, _ := errors.AsType[KeyErrors](err); len(failed) != 1 || !errors.Is(failed[longKey], ErrTooLarge) {
			l.T.Errorf("GetMany returned %.200v", err)
		}
		if !maps.EqualFunc(got, want, bytes.Equal) {
			l.T.Errorf("GetMany returned %d values that differ from the %d stored ones", len(got), len(want))
		}
	})
}

func TestSetMany_SucceedsForReachablePrimaries(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		for cut := 1; cut <= 3; cut++ {
			a := l.dial(client.WithForwarding(client.ForwardNever))
			reachable, unreachable := l.keyOn(cut%3+1), l.keyOn(cut)
			l.cutClient(cut)
			err := a.numbers.SetMany(l.timeout(time.Second), map[string]int{reachable: cut, unreachable: -1})
			failed, _ := errors.AsType[KeyErrors](err)
			if len(failed) != 1 || !errors.Is(failed[unreachable], ErrUnavailable) {
				l.T.Errorf("without node %d, SetMany returned %v", cut, err)
			}
			wantError(l.T, err, ErrUnknown) // ErrUnavailable would deny that the other key is stored.
			got, err := a.numbers.GetMany(l.timeout(time.Second), reachable, unreachable)
			if !maps.Equal(got, map[string]int{reachable: cut}) || !errors.Is(err, ErrUnavailable) {
				l.T.Errorf("without node %d, GetMany returned %v, %v", cut, got, err)
			}
			l.Net.Heal()
		}
	})
}

func TestSetMany_ContinuesThroughSplits(t *testing.T) {
	runAPIEverywhere(t, func(l *apiLab, a *apiTables) {
		var splits sync.WaitGroup
		defer splits.Wait()
		splits.Go(func() {
			wantNoError(l.T, l.kit(2).Admin().SplitPartitions(l.ctx, 12))
			wantNoError(l.T, l.kit(2).Admin().SplitPartitions(l.ctx, 24))
		})
		values := make(map[string]int)
		for round := 0; len(l.kit(1).Snapshot().Partitions) < 24 && round < 1000; round++ {
			for i := range 50 {
				values[fmt.Sprint(i)] = round
			}
			must(l.T, a.numbers.SetMany(l.ctx, values))
			if got, err := a.numbers.GetMany(l.ctx, slices.Collect(maps.Keys(values))...); !maps.Equal(got, values) {
				l.T.Fatalf("round %d: GetMany returned %v, %v", round, got, err)
			}
		}
	})
}

func TestGetStale_IsAtMostMaxAgeBehind(t *testing.T) {
	runAPIEverywhere(t, func(l *apiLab, a *apiTables) {
		const maxAge = 100 * time.Millisecond
		key := l.keyOn(3)
		_, err := a.numbers.GetStale(l.ctx, key, maxAge)
		wantError(l.T, err, ErrNotFound)
		must(l.T, a.numbers.Set(l.ctx, key, 0))
		time.Sleep(maxAge)
		var acknowledged []time.Time
		for i := range 60 {
			if i == 30 {
				l.Crash(3)
			}
			must(l.T, l.on(2).numbers.Set(l.ctx, key, i))
			acknowledged = append(acknowledged, time.Now())
			started := time.Now()
			got, err := a.numbers.GetStale(l.ctx, key, maxAge)
			if err != nil || got < i && started.Sub(acknowledged[got+1]) > maxAge {
				l.T.Fatalf("GetStale returned %d, %v after write %d", got, err, i)
			}
			time.Sleep(10 * time.Millisecond)
		}
	})
}

func TestGetStale_ReadsLocallyUntilMaxAge(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		a, key := l.on(1), l.keyOn(3)
		must(l.T, a.numbers.Set(l.ctx, key, 1))
		l.Await(time.Second, "GetStale needs no round trip", func() bool {
			started := time.Now()
			got, err := a.numbers.GetStale(l.ctx, key, 2*time.Second)
			return got == 1 && err == nil && time.Since(started) == 0
		})
		l.isolate(1)
		must(l.T, l.on(2).numbers.Set(l.ctx, key, 2))
		time.Sleep(2 * time.Second)
		_, err := a.numbers.GetStale(l.timeout(time.Second), key, 2*time.Second)
		wantError(l.T, err, ErrUnavailable)
		l.Net.Heal()
	})
}

func TestDial_ChecksTheDeclaration(t *testing.T) {
	type account struct{ Name, Email string }
	type oldAccount struct{ Name string }
	declare := func(node *clusterkit.ClusterKit) { New[account](node, "accounts", Options{}) }
	runAPI(t, apiConfig{declare: declare}, func(l *apiLab) {
		c := l.NewClient()
		_, err := Dial[int](c, "", Options{})
		wantError(l.T, err, ErrInvalid)
		_, err = Dial[chan int](c, "numbers", Options{})
		wantError(l.T, err, ErrType)
		for name, want := range map[string]error{"numbers": ErrTypeMismatch, "missing": ErrUnknownTable} {
			table, err := Dial[string](c, name, Options{})
			must(l.T, err)
			err = table.Set(l.ctx, "key", "text")
			wantError(l.T, err, want)
			err = table.SetMany(l.ctx, map[string]string{"key": "text"})
			wantError(l.T, err, want)
			_, err = table.Get(l.ctx, "key")
			wantError(l.T, err, want)
		}
		otherCodec, _ := Dial[int](c, "numbers", Options{Codec: JSON})
		err = otherCodec.Set(l.ctx, "key", 1)
		wantError(l.T, err, ErrTypeMismatch)
		numbers, _ := Dial[int](c, "numbers", Options{})
		_, err = Method[int, int, int](numbers, "missing", nil)(l.ctx, "key", 1)
		wantError(l.T, err, ErrUnknownMethod)
		_, err = Method[int, string, int](numbers, "add", nil)(l.ctx, "key", "x")
		wantError(l.T, err, ErrTypeMismatch)
		l.wantAbsent(l.on(1), "key")

		accounts, _ := Dial[account](c, "accounts", Options{})
		oldAccounts, _ := Dial[oldAccount](c, "accounts", Options{})
		must(l.T, accounts.Set(l.ctx, "key", account{Name: "ann", Email: "ann@example.com"}))
		_, err = oldAccounts.Update(l.ctx, "key", func(a *oldAccount, _ *KeyState) error {
			a.Name = "bo"
			return nil
		})
		must(l.T, err)
		if got, err := accounts.Get(l.ctx, "key"); got != (account{Name: "bo", Email: "ann@example.com"}) {
			l.T.Errorf("after an Update by an old program, the value is %+v, %v", got, err)
		}
	})
}
