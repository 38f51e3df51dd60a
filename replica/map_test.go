package replica

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/host"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
	"pgregory.net/rapid"
)

type warehouse struct {
	City  string
	Stock Map[string, int]
	Sales Map[int, []string]
}

// TestMapIsLikeGos: whatever is done to a Map, over what is stored already, it has what a Go map
// would have, in the order of its keys; and so has what is stored afterwards.
func TestMapIsLikeGos(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		var stored parts
		want, n := make(map[int]string), 0
		places := mapsOf(reflect.TypeFor[Map[int, string]]())
		for range rapid.IntRange(1, 4).Draw(t, "changes") {
			var m Map[int, string]
			m.of = &elements{n: n}
			bound := bind(&m, places, sourceOf(stored))
			key := rapid.IntRange(-300, 300)
			t.Repeat(map[string]func(*rapid.T){
				"set": func(t *rapid.T) {
					k, v := key.Draw(t, "k"), rapid.String().Draw(t, "v")
					m.Set(k, v)
					want[k] = v
				},
				"set many": func(t *rapid.T) {
					for k := range key.Draw(t, "k") {
						m.Set(k, "x")
						want[k] = "x"
					}
				},
				"delete": func(t *rapid.T) {
					k := key.Draw(t, "k")
					m.Delete(k)
					delete(want, k)
				},
				"delete in a loop": func(t *rapid.T) {
					for k := range m.All() {
						if k%2 == 0 {
							m.Delete(k)
						}
					}
					maps.DeleteFunc(want, func(k int, _ string) bool { return k%2 == 0 })
				},
				"replace": func(*rapid.T) {
					m = Map[int, string]{}
					clear(want)
				},
				"": func(t *rapid.T) {
					k := key.Draw(t, "k")
					v, ok := m.Get(k)
					if old, there := want[k]; v != old || ok != there {
						t.Fatalf("%d is %q, %v, want %q, %v", k, v, ok, old, there)
					}
				},
			})
			before, was := stored, row{parts: stored}.appendTo(nil, alongAll)
			stored, n = amend(stored, changed(&m, places, bound)), m.Len()
			if !bytes.Equal(row{parts: before}.appendTo(nil, alongAll), was) {
				t.Fatal("what others read has changed")
			}
		}
		var m Map[int, string]
		bind(&m, places, sourceOf(stored))
		var keys []int
		for k, v := range m.All() {
			if keys = append(keys, k); v != want[k] {
				t.Fatalf("%d is %q, want %q", k, v, want[k])
			}
		}
		if !slices.Equal(keys, slices.Sorted(maps.Keys(want))) || n != len(want) {
			t.Fatalf("%d elements with the keys %v, want %v", n, keys, slices.Sorted(maps.Keys(want)))
		}
	})
}

// stock is a table with a method that counts one thing more.
type stock struct {
	*Table[warehouse]
	count Call[string, int]
}

// TestLargeMap: a Map of many times what a change may have is read and written by its elements,
// on any node and by methods; it moves with its key, and goes with it.
func TestLargeMap(t *testing.T) {
	lab.Run(t, 3, false, func(ck *clusterkit.ClusterKit) stock {
		table := New[warehouse](ck, "stock", Options{})
		return stock{table, Method(table, "count", func(w *warehouse, _ *Tx, what string) (int, error) {
			n, _ := w.Stock.Get(what)
			w.Stock.Set(what, n+1)
			return n + 1, nil
		})}
	}, func(l *lab.Lab[stock]) {
		ctx := l.T.Context()
		on := func(i int) stock { return l.Running()[i].App }
		long := strings.Repeat("x", 1000)
		const chunks, each = 20, 250
		for i := range chunks {
			if _, err := on(1+i%3).Update(ctx, "berlin", func(w *warehouse, _ *Tx) error {
				w.City = "Berlin"
				for k := range each {
					w.Stock.Set(fmt.Sprintf("%s %04d", long, i*each+k), k)
				}
				return nil
			}); err != nil {
				l.T.Fatal(err)
			}
		}
		check := func(i int) {
			l.T.Helper()
			if err := on(i).View(ctx, "berlin", func(w *warehouse) error {
				last := ""
				n := 0
				for k := range w.Stock.All() {
					if k <= last {
						l.T.Errorf("%q comes after %q", k, last)
					}
					last = k
					n++
				}
				if got, ok := w.Stock.Get(long + " 0007"); got != 7 || !ok || n != chunks*each || w.Stock.Len() != n {
					l.T.Errorf("element 7 is %d, %v; there are %d, and Len is %d", got, ok, n, w.Stock.Len())
				}
				return nil
			}); err != nil {
				l.T.Error(err)
			}
		}
		check(1)
		check(2)
		if w, err := on(3).Get(ctx, "berlin"); !errors.Is(err, ErrLarge) || w.City != "Berlin" {
			l.T.Errorf("5 MB as a whole: %q, %v, want ErrLarge", w.City, err)
		}
		restored(l, "berlin")
		check(2)
		for i := range 3 { // all copies come from disk
			l.Stop(i + 1)
		}
		var starting sync.WaitGroup
		for i := range 3 {
			starting.Go(func() { l.Start(i + 1) })
		}
		starting.Wait()
		l.Healthy()
		check(3)
		var counting sync.WaitGroup
		for range 30 {
			counting.Go(func() {
				if _, err := on(2).count(ctx, "berlin", "new"); err != nil {
					l.T.Error(err)
				}
			})
		}
		counting.Wait()
		if err := on(2).View(ctx, "berlin", func(w *warehouse) error {
			if n, _ := w.Stock.Get("new"); n != 30 || w.Stock.Len() != chunks*each+1 {
				l.T.Errorf("30 calls have counted to %d, and there are %d elements", n, w.Stock.Len())
			}
			return nil
		}); err != nil {
			l.T.Error(err)
		}
		if err := on(1).Set(ctx, "berlin", warehouse{}); err != nil {
			l.T.Error(err)
		}
		p, _ := l.Running()[1].Kit.GetPartition("berlin")
		_ = l.Primary(p.Index).App.asker.way.(*core).host.Read(l.Running()[1].Kit.Snapshot().Partitions[p.Index],
			func(s host.State) {
				if n := s.(*rows).all.Len(); n != 0 {
					l.T.Errorf("%d rows are left", n)
				}
			})
	})
}

// restored has a backup bring a key back, which changes while that is made: it is as it was at one
// moment.
func restored(l *lab.Lab[stock], key string) {
	l.T.Helper()
	ctx, table := l.T.Context(), l.Running()[1].App
	update := func(f func(w *warehouse)) {
		if _, err := table.Update(ctx, key, func(w *warehouse, _ *Tx) error { f(w); return nil }); err != nil {
			l.T.Error(err)
		}
	}
	archive := table.asker.way.(*core)
	ends := [2]string{"a", "z"} // other elements are between them
	var pieces []json.RawMessage
	for next, i := "", 0; i == 0 || next != ""; i++ {
		update(func(w *warehouse) { // there is one of these at any moment
			w.Stock.Delete(ends[1-i%2])
			w.Stock.Set(ends[i%2], 1)
		})
		piece, after, err := archive.Export(ctx, next)
		if err != nil {
			l.T.Fatal(err)
		}
		pieces, next = append(pieces, piece), after
	}
	if err := table.Set(ctx, key, warehouse{}); err != nil {
		l.T.Error(err)
	}
	for _, piece := range pieces {
		if err := archive.Import(ctx, piece); err != nil {
			l.T.Fatal(err)
		}
	}
	update(func(w *warehouse) {
		first, _ := w.Stock.Get(ends[0])
		last, _ := w.Stock.Get(ends[1])
		if first+last != 1 {
			l.T.Errorf("%d first and %d last ones, want one of both", first, last)
		}
		w.Stock.Delete(ends[0])
		w.Stock.Delete(ends[1])
	})
}

// TestSmallMap: a value with small Maps is one like others: Set, Get, GetNear and Watch have all of
// it, and JSON too. What expires takes its elements along.
func TestSmallMap(t *testing.T) {
	virtual(t, 3, Options{Expire: time.Minute}, func(l *lab.Lab[*Table[warehouse]]) {
		ctx := l.T.Context()
		on := func(i int) *Table[warehouse] { return l.Running()[i].App }
		var w warehouse
		w.Stock.Set("apples", 3)
		w.Sales.Set(-1, []string{"ann", "bob"})
		if err := errors.Join(on(1).Set(ctx, "k", w), on(2).Set(ctx, "k", w, ID("id", time.Now()))); err != nil {
			l.T.Fatal(err)
		}
		want := `{"City":"","Stock":{"apples":3},"Sales":{"-1":["ann","bob"]}}`
		same := func(what string, w warehouse, err error) {
			l.T.Helper()
			if b, _ := json.Marshal(w); string(b) != want || err != nil {
				l.T.Errorf("%s: %s, %v, want %s", what, b, err, want)
			}
		}
		got, err := on(3).Get(ctx, "k")
		same("Get", got, err)
		near, err := on(2).GetNear(ctx, "k", time.Second)
		same("GetNear", near, err)
		for seen, err := range on(1).Watch(ctx, "k") {
			same("Watch", seen, err)
			break
		}
		var read warehouse
		err = json.Unmarshal([]byte(want), &read)
		same("JSON", read, err)
		if err := on(1).Set(ctx, "k", got); err != nil {
			l.T.Error(err)
		}
		got, err = on(2).Get(ctx, "k")
		same("what was read, and set", got, err)
		after, err := on(1).Update(ctx, "k", func(w *warehouse, _ *Tx) error { w.City = "Rome"; return nil })
		if err != nil || after.Stock.Len() != 1 {
			l.T.Errorf("Update: %d elements, %v", after.Stock.Len(), err)
		}
		if err := on(1).Set(ctx, "k", after); err == nil || !strings.Contains(err.Error(), "View") {
			l.T.Errorf("a value without its elements is set: %v", err)
		}
		time.Sleep(2 * time.Minute)
		if _, err := on(1).Update(ctx, "k", func(w *warehouse, _ *Tx) error {
			w.City = "Oslo"
			return nil
		}); err != nil {
			l.T.Error(err)
		}
		want = `{"City":"Oslo","Stock":{},"Sales":{}}`
		got, err = on(3).Get(ctx, "k")
		same("after it has expired", got, err)
	})
}

// TestMapConflicts: who reads a Map while others change it sees one moment.
func TestMapConflicts(t *testing.T) {
	virtual(t, 3, Options{}, func(l *lab.Lab[*Table[warehouse]]) {
		const all = 1000
		move := func(i int) func(w *warehouse, _ *Tx) error {
			return func(w *warehouse, _ *Tx) error {
				from, to := fmt.Sprint(i%all), fmt.Sprint((i*7+1)%all)
				a, _ := w.Stock.Get(from)
				w.Stock.Set(from, a-1)
				b, _ := w.Stock.Get(to)
				w.Stock.Set(to, b+1)
				return nil
			}
		}
		ctx, cancel := context.WithTimeout(l.T.Context(), time.Minute)
		defer cancel()
		if _, err := l.Running()[1].App.Update(ctx, "k", func(w *warehouse, _ *Tx) error {
			for i := range all {
				w.Stock.Set(fmt.Sprint(i), 10)
			}
			return nil
		}); err != nil {
			l.T.Fatal(err)
		}
		var moving sync.WaitGroup
		for node := range 3 {
			moving.Go(func() {
				for i := range 100 {
					if _, err := l.Running()[node+1].App.Update(ctx, "k", move(i*3+node)); err != nil {
						l.T.Error(err)
					}
					time.Sleep(20 * time.Millisecond)
				}
			})
		}
		for range 20 {
			sum := 0
			if err := l.Running()[2].App.View(ctx, "k", func(w *warehouse) error {
				sum = 0
				for _, n := range w.Stock.All() {
					sum += n
				}
				return nil
			}); err != nil || sum != 10*all {
				l.T.Errorf("the sum is %d, %v, want %d", sum, err, 10*all)
			}
		}
		moving.Wait()
	})
}

// TestMapsArePlaced: a Map where its elements would be lost is an error.
func TestMapsArePlaced(t *testing.T) {
	t.Parallel()
	type beside struct {
		Map[string, int]
		Name string
	}
	type inner struct{ M Map[string, int] }
	for _, c := range []struct {
		wrong error
		want  string
	}{
		{wrongOf[warehouse](), ""}, {wrongOf[Map[int, warehouseless]](), ""},
		{wrongOf[struct{ Map[string, int] }](), ""},
		{wrongOf[beside](), "give it one"}, {wrongOf[[]Map[string, int]](), "inside another value"},
		{wrongOf[struct{ In inner }](), "inside another value"},
		{wrongOf[Map[string, Map[string, int]]](), "inside another value"},
		{wrongOf[Map[string, func()]](), "means nothing"},
	} {
		if got := fmt.Sprint(c.wrong); c.want == "" && c.wrong != nil || !strings.Contains(got, c.want) {
			t.Errorf("%s, want %q", got, c.want)
		}
	}
}

type warehouseless struct{ Name string }

func wrongOf[S any]() error { _, err := declare[S]("t", Options{}); return err }
