package replica

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

type counters struct {
	table *Table[int]
	add   Call[int, int]
}

func declareCounters(node *clusterkit.ClusterKit) counters {
	table := New[int](node, "counters", Options{})
	add := Method(table, "add", func(value *int, _ *KeyState, delta int) (int, error) {
		*value += delta
		return *value, nil
	})
	return counters{table: table, add: add}
}

func TestTable_CountsEveryIncrementOnceThroughFailover(t *testing.T) {
	for _, volatile := range []bool{false, true} {
		t.Run(fmt.Sprint("volatile=", volatile), func(t *testing.T) {
			runLab(t, 3, volatile, declareCounters, testCountsEveryIncrementOnce)
		})
	}
}

func testCountsEveryIncrementOnce(l *lab[counters]) {
	t, ctx := l.T, l.T.Context()
	const keys, rounds = 6, 30
	nodes := l.Running()
	if _, err := nodes[1].App.table.Get(ctx, "0"); !errors.Is(err, ErrNotFound) {
		t.Fatalf("Get of a missing key: %v, want ErrNotFound", err)
	}
	var callers sync.WaitGroup
	for key := range keys {
		increments := []func() (int, error){
			func() (int, error) { return nodes[1].App.add(ctx, fmt.Sprint(key), 1) },
			func() (int, error) {
				return nodes[2].App.table.Update(ctx, fmt.Sprint(key), func(n *int, _ *KeyState) error {
					*n++
					return nil
				})
			},
		}
		for _, increment := range increments {
			callers.Go(func() {
				for range rounds {
					if _, err := increment(); err != nil {
						t.Error(err)
					}
					time.Sleep(time.Millisecond)
				}
			})
		}
	}
	time.Sleep(15 * time.Millisecond)
	l.Crash(3)
	callers.Wait()
	l.Start(3)
	l.Healthy()
	for key := range keys {
		if got, err := l.Running()[3].App.table.Get(ctx, fmt.Sprint(key)); got != 2*rounds || err != nil {
			t.Errorf("counter %d is %d, %v; want %d", key, got, err, 2*rounds)
		}
	}
}

func TestGet_RefusesValueAboveLimit(t *testing.T) {
	declare := func(node *clusterkit.ClusterKit) *Table[[]byte] { return New[[]byte](node, "blobs", Options{}) }
	runLab(t, 3, true, declare, func(l *lab[*Table[[]byte]]) {
		t, ctx := l.T, l.T.Context()
		if err := l.Running()[1].App.Set(ctx, "key", make([]byte, 1000)); err != nil {
			t.Fatal(err)
		}
		for _, node := range l.Running() {
			for limit, want := range map[int]error{-1: ErrInvalid, 0: nil, 999: ErrTooLarge, 1100: nil} {
				for _, maxAge := range []time.Duration{0, time.Minute, time.Minute} {
					value, err := node.App.GetStale(ctx, "key", maxAge, WithValueLimit(limit))
					if !errors.Is(err, want) || (err == nil && len(value) != 1000) {
						t.Errorf("limit %d, age %v: got %d bytes and %v, want %v", limit, maxAge, len(value), err, want)
					}
				}
			}
		}
	})
}

func TestWithValueLimit_AppliesToPrimaryOnlyTables(t *testing.T) {
	declare := func(node *clusterkit.ClusterKit) *Table[string] {
		return New[string](node, "texts", Options{PrimaryOnly: true})
	}
	runLab(t, 3, false, declare, func(l *lab[*Table[string]]) {
		t, ctx := l.T, l.T.Context()
		table := l.Running()[1].App
		const large = "more than eight bytes"
		check := func(state string) {
			if got, err := table.Get(ctx, "key", WithValueLimit(8)); !errors.Is(err, ErrTooLarge) {
				t.Errorf("Get of a large %s value = %q, %v; want ErrTooLarge", state, got, err)
			}
			if got, err := table.Get(ctx, "key", WithValueLimit(100)); got != large || err != nil {
				t.Errorf("Get of a %s value within the limit = %q, %v; want %q", state, got, err, large)
			}
		}
		if err := table.Set(ctx, "key", large); err != nil {
			t.Fatal(err)
		}
		check("recent")
		time.Sleep(time.Second) // In virtual time, storage applies the write.
		check("stored")

		if err := table.Set(ctx, "key", "small"); err != nil {
			t.Fatal(err)
		}
		if got, err := table.Get(ctx, "key", WithValueLimit(8)); got != "small" || err != nil {
			t.Errorf("Get after a small value has replaced a large one = %q, %v", got, err)
		}
	})
}
