package replica

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
)

func TestReturnRevision_IsZeroWithoutAChange(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		a := l.on(1)
		const key = "{a}"
		remove := func(_ *int, state *KeyState) error {
			state.Delete()
			return nil
		}
		for name, call := range map[string]func(...WriteOption) error{
			"Delete": func(o ...WriteOption) error { return a.numbers.Delete(l.ctx, key, o...) },
			"Update": func(o ...WriteOption) error { return errorOfCall(a.numbers.Update(l.ctx, key, remove, o...)) },
			"Method": func(o ...WriteOption) error { return errorOfCall(a.act(l.ctx, key, "delete", o...)) },
			"Transact": func(o ...WriteOption) error {
				f := func(txn *Txn) error { return a.numbers.In(txn).Delete(key) }
				return Transact(l.ctx, l.kit(1), "a", f, o...)
			},
		} {
			revisionOf := func(options ...WriteOption) uint64 {
				revision := uint64(1)
				must(l.T, call(append(options, ReturnRevision(&revision))...))
				return revision
			}
			plain := revisionOf()
			first := revisionOf(WithIdempotencyKey(name))
			must(l.T, a.numbers.Set(l.ctx, key, 1))
			repeated := revisionOf(WithIdempotencyKey(name))
			if plain != 0 || first != 0 || repeated != 0 {
				l.T.Errorf("%s of an absent key has the revisions %d, %d and %d, want 0", name, plain, first, repeated)
			}

			first = revisionOf(WithIdempotencyKey(name + " existing"))
			repeated = revisionOf(WithIdempotencyKey(name + " existing"))
			if first == 0 || repeated != first {
				l.T.Errorf("%s of an existing key has revision %d, and its repetition %d", name, first, repeated)
			}
		}
	})
}

func TestReturnRevision_IsZeroWithoutAChangeInACombinedWrite(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		numbers := l.on(1).numbers
		must(l.T, numbers.Set(l.ctx, "a", 1))
		remove := func(options ...WriteOption) {
			_, err := numbers.Update(l.ctx, "a", func(_ *int, state *KeyState) error {
				state.Delete()
				return nil
			}, options...)
			wantNoError(l.T, err)
		}
		// The two deletes queue up in order while the first function runs, and form the next round.
		var first, repeated uint64
		var deletes sync.WaitGroup
		startDeletes := sync.OnceFunc(func() {
			deletes.Go(func() { remove() })
			synctest.Wait()
			deletes.Go(func() { remove(WithIdempotencyKey("once"), ReturnRevision(&first)) })
			synctest.Wait()
		})
		_, err := numbers.Update(l.ctx, "a", func(*int, *KeyState) error {
			startDeletes()
			return nil
		})
		deletes.Wait()
		must(l.T, err)
		remove(WithIdempotencyKey("once"), ReturnRevision(&repeated))
		if first != 0 || repeated != 0 {
			l.T.Errorf("the second delete has revision %d, and its repetition %d; want 0", first, repeated)
		}
	})
}

func TestWriteOptions_RefuseContradictoryConditions(t *testing.T) {
	for i, test := range []struct {
		options []WriteOption
		want    error
	}{
		{[]WriteOption{IfRevision(7), IfAbsent()}, ErrInvalid},
		{[]WriteOption{IfAbsent(), IfRevision(7)}, ErrInvalid},
		{[]WriteOption{IfRevision(7), IfRevision(8)}, ErrInvalid},
		{[]WriteOption{IfRevision(7), IfRevision(7)}, nil},
		{[]WriteOption{IfAbsent(), IfRevision(0)}, nil},
		{[]WriteOption{IfExists(), IfAbsent()}, ErrInvalid},
		{[]WriteOption{IfAbsent(), IfExists()}, ErrInvalid},
		{[]WriteOption{IfExists(), IfRevision(0)}, ErrInvalid},
		{[]WriteOption{IfRevision(0), IfExists()}, ErrInvalid},
		{[]WriteOption{IfRevision(7), IfExists(), IfRevision(8)}, ErrInvalid},
		{[]WriteOption{IfExists(), IfExists()}, nil},
		{[]WriteOption{IfExists(), IfRevision(7)}, nil},
		{[]WriteOption{IfRevision(7), IfExists()}, nil},
	} {
		if err := collectWriteOptions(test.options).Err; !errors.Is(err, test.want) {
			t.Errorf("case %d: got the error %v, want %v", i, err, test.want)
		}
	}
}

func TestNew_FailsEveryCallOfAFirstTableDeclaredAfterStart(t *testing.T) {
	t.Parallel()
	runLab(t, 1, true, func(*clusterkit.ClusterKit) bool { return true }, func(l *lab[bool]) {
		table := New[int](l.Running()[1].Kit, "late", Options{})
		wantEveryCallToFail(l.T, table, clusterkit.ErrStarted)
	})
}

func TestNew_FailsEveryCallOfAnInvalidTable(t *testing.T) {
	t.Parallel()
	node := newUnstartedNode(t)
	table := New[int](node, "numbers", Options{TTL: -1})
	table.Reconcile(func(context.Context, string, int) (time.Duration, error) { return 0, nil })
	wantEveryCallToFail(t, table, ErrInvalid)

	for _, call := range []func(TxnTable[int]) error{
		func(view TxnTable[int]) error { return errorOfCall(view.Get("{a}")) },
		func(view TxnTable[int]) error { return errorOfCall(view.GetMany("{a}")) },
		func(view TxnTable[int]) error { return errorOfFirst(view.Scan("{a}")) },
		func(view TxnTable[int]) error { return view.Set("{a}", 1) },
		func(view TxnTable[int]) error { return view.Delete("{a}") },
	} {
		err := Transact(t.Context(), node, "a", func(txn *Txn) error { return call(table.In(txn)) })
		wantErrorText(t, err, "Options.TTL")
	}
	must(t, node.Stop())
}

// wantEveryCallToFail checks that a table reports the error of its declaration, even to a role without grants.
func wantEveryCallToFail(t *testing.T, table *Table[int], want error) {
	t.Helper()
	policy := access.NewPolicy([]access.Role{{Name: "guest"}}, access.Limits{}, access.Limits{})
	guest, err := policy.Client(access.Identity{Role: "guest"})
	must(t, err)
	method := Method(table, "method", func(*int, *KeyState, int) (int, error) { return 0, nil })
	for _, ctx := range []context.Context{t.Context(), access.NewContext(t.Context(), guest)} {
		for name, err := range map[string]error{
			"Get":                errorOfCall(table.Get(ctx, "a")),
			"GetStale":           errorOfCall(table.GetStale(ctx, "a", time.Second)),
			"GetMany":            errorOfCall(table.GetMany(ctx, "a")),
			"Set":                table.Set(ctx, "a", 1),
			"SetMany":            table.SetMany(ctx, map[string]int{"a": 1}),
			"Delete":             table.Delete(ctx, "a"),
			"Update":             errorOfCall(table.Update(ctx, "a", incrementNumber)),
			"Method":             errorOfCall(method(ctx, "a", 1)),
			"Scan":               errorOfFirst(table.Scan(ctx, "a")),
			"Keys":               errorOfFirst(table.Keys(ctx, "a")),
			"DeletePrefix":       errorOfCall(table.DeletePrefix(ctx, "a")),
			"Watch":              errorOfFirst(table.Watch(ctx, "a")),
			"WatchPrefix":        errorOfFirst(table.WatchPrefix(ctx, "a")),
			"Parked":             errorOfCall(table.Parked(ctx)),
			"CountLocal":         errorOfCall(table.CountLocal(ctx)),
			"Partition":          errorOfCall(table.Partition("a")),
			"TransactionHandler": errorOfCall(TransactionHandler(table)),
		} {
			if !errors.Is(err, want) {
				t.Errorf("%s returned %v, want %v", name, err, want)
			}
		}
	}
	response := httptest.NewRecorder()
	table.ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/a", nil))
	if response.Code != http.StatusInternalServerError {
		t.Errorf("GET returned status %d, want 500", response.Code)
	}
}

// The unreachable node has more partitions than a call has requests in flight.
func TestManyPartitions_DoNotWaitForEachOther(t *testing.T) {
	var jobs *Table[int]
	config := apiConfig{
		volatile: true,
		adjust:   func(o *clusterkit.Options) { o.Config.PartitionCount = 256 },
		declare: func(node *clusterkit.ClusterKit) {
			jobs = New[int](node, "jobs", Options{Timeout: time.Second})
			jobs.Reconcile(func(context.Context, string, int) (time.Duration, error) { return 0, nil })
		},
	}
	runAPI(t, config, func(l *apiLab) {
		primaryOf := func(key string) int {
			partition, err := jobs.Partition(key)
			must(l.T, err)
			return nodeNumber(l.kit(1).Snapshot().Partitions[partition].Primary)
		}
		const prefix = "key-"
		unreachable := primaryOf(prefix) // A new client asks this node first for the table's type.
		all, reachable := make(map[string]int), make(map[string]int)
		var keys []string
		for i := range 1000 {
			key := fmt.Sprint(prefix, i)
			keys = append(keys, key)
			all[key] = i
			if primaryOf(key) != unreachable {
				reachable[key] = i
			}
		}
		must(l.T, l.on(1).numbers.SetMany(l.ctx, all))
		used := l.dial(client.WithForwarding(client.ForwardNever))
		unused := l.dial(client.WithForwarding(client.ForwardNever))
		l.cutClient(unreachable)

		failed, _ := errors.AsType[KeyErrors](used.numbers.SetMany(l.timeout(time.Second), all))
		if want := len(all) - len(reachable); len(failed) != want {
			l.T.Errorf("SetMany has failed for %d keys, want %d", len(failed), want)
		}
		got, _ := used.numbers.GetMany(l.timeout(time.Second), keys...)
		if !maps.Equal(got, reachable) {
			l.T.Errorf("GetMany returned %d keys, want %d", len(got), len(reachable))
		}

		listed := make(map[string]int)
		for event := range unused.numbers.WatchPrefix(l.timeout(30*time.Second), prefix) {
			if event.Type == EventSynced {
				break
			}
			if event.Type == EventPut {
				listed[event.Key] = event.Value
			}
			if len(listed) == len(reachable) {
				l.Net.Heal()
			}
		}
		if !maps.Equal(listed, all) {
			l.T.Errorf("WatchPrefix has listed %d keys, want %d during the outage and %d after it",
				len(listed), len(reachable), len(all))
		}

		l.Net.SetDelay(5*time.Millisecond, 5*time.Millisecond)
		_, err := jobs.Parked(l.ctx)
		must(l.T, err)
	})
}
