package replica

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
)

// The same value in two versions of a program: the new one has fields more, and one less.
type (
	oldAccount struct {
		N, Left int
		Owner   oldPerson
		Cards   []oldPerson
	}
	oldPerson  struct{ Name string }
	newAccount struct {
		N, Added int
		Owner    newPerson
		Cards    []newPerson
		Notes    Map[string, int]
	}
	newPerson struct {
		Name string
		Seen int
	}
	oldAmount struct{ N int }
	newAmount struct{ N, Twice int }
)

// program is a node's. Count adds one, and returns the sum and what the version's own fields say,
// each of which grows with each call.
type program struct {
	isNew bool
	count func(ctx context.Context, key string, o Option) (sum, own int, err error)
	call  func(ctx context.Context, key string, twice int, o Option) (int, error)
	only  Call[int, int] // which new programs have
}

func oldProgram(ck *clusterkit.ClusterKit) program {
	t := New[oldAccount](ck, "accounts", Options{})
	add := Method(t, "add", func(a *oldAccount, _ *Tx, by oldAmount) (int, error) { a.N += by.N; return a.N, nil })
	return program{count: func(ctx context.Context, key string, o Option) (int, int, error) {
		a, err := t.Update(ctx, key, func(a *oldAccount, _ *Tx) error {
			a.N++
			a.Left++
			a.Owner.Name += "o"
			if len(a.Cards) == 0 {
				a.Cards = make([]oldPerson, 2)
			}
			a.Cards[0].Name += "o"
			return nil
		}, o)
		return a.N, a.Left, err
	}, call: func(ctx context.Context, key string, _ int, o Option) (int, error) {
		return add(ctx, key, oldAmount{1}, o)
	}}
}

func newProgram(ck *clusterkit.ClusterKit) program {
	t := New[newAccount](ck, "accounts", Options{})
	// The function has another name by now; its calls have not.
	add := Method(t, "add", func(a *newAccount, _ *Tx, by newAmount) (int, error) {
		a.N += by.N + 2*by.Twice
		return a.N, nil
	})
	only := Method(t, "only", func(a *newAccount, _ *Tx, by int) (int, error) { a.N += by; return a.N, nil })
	return program{isNew: true, only: only, count: func(ctx context.Context, key string, o Option) (int, int, error) {
		a, err := t.Update(ctx, key, func(a *newAccount, _ *Tx) error {
			a.N++
			a.Added++
			a.Owner.Seen++
			if len(a.Cards) == 0 {
				a.Cards = make([]newPerson, 2)
			}
			a.Cards[0].Seen++
			n, _ := a.Notes.Get("n")
			a.Notes.Set("n", n+1)
			if a.Owner.Seen != a.Added || a.Cards[0].Seen != a.Added || n+1 != a.Added {
				return fmt.Errorf("an old program has lost something: %+v, and %d", *a, n+1)
			}
			return nil
		}, o)
		return a.N, a.Added, err
	}, call: func(ctx context.Context, key string, twice int, o Option) (int, error) {
		return add(ctx, key, newAmount{1 - 2*twice, twice}, o)
	}}
}

// TestUpgrade: while the nodes' programs are replaced, one after the other, and back, each change
// counts once, and none loses what the other version has written.
func TestUpgrade(t *testing.T) {
	version := oldProgram
	lab.Run(t, 4, false, func(ck *clusterkit.ClusterKit) program { return version(ck) }, func(l *lab.Lab[program]) {
		var mu sync.Mutex
		seen := map[string]map[bool]int{"a": {}, "b": {}, "c": {}} // by key, and whether the program was new
		before := make(map[string]map[bool]int)                    // a change, when it was tried first
		replace := func(by func(*clusterkit.ClusterKit) program, nodes ...int) {
			version = by
			for _, i := range nodes {
				l.Stop(i)
				l.Start(i)
				l.Healthy()
			}
		}
		countsOnce(l, 4, func() {
			replace(newProgram, 1, 2)
			replace(oldProgram, 1)
			replace(newProgram, 1, 3, 4)
		}, func(ctx context.Context, p program, key string, once Option) (int, error) {
			var o options
			if once(&o); strings.HasSuffix(o.id, "0") { // also when it is tried again at another version
				return p.call(ctx, key, 0, once)
			}
			mu.Lock()
			if before[o.id] == nil {
				before[o.id] = maps.Clone(seen[key])
			}
			mu.Unlock()
			sum, own, err := p.count(ctx, key, once)
			mu.Lock()
			defer mu.Unlock()
			if was := before[o.id][p.isNew]; err == nil && own < was {
				l.T.Errorf("%s: a field went from %d to %d", key, was, own)
			}
			seen[key][p.isNew] = max(seen[key][p.isNew], own)
			return sum, err
		})
		if seen["a"][true] < 5 || seen["a"][false] < 5 {
			l.T.Errorf("both versions have hardly written: %v", seen)
		}
	})
}

// TestOldPrimary: what only new programs know waits for a primary that does.
func TestOldPrimary(t *testing.T) {
	version := oldProgram
	lab.Run(t, 2, false, func(ck *clusterkit.ClusterKit) program { return version(ck) }, func(l *lab.Lab[program]) {
		l.Stop(2)
		version = newProgram
		l.Start(2)
		l.Healthy()
		key := ""
		for i := 0; key == ""; i++ {
			if p, err := l.Running()[2].Kit.GetPartition(fmt.Sprint(i)); err == nil && p.Primary == "node-1" {
				key = fmt.Sprint(i)
			}
		}
		app := l.Running()[2].App
		soon, cancel := context.WithTimeout(l.T.Context(), time.Second)
		defer cancel()
		if n, err := app.call(soon, key, 0, ID("a", time.Now())); n != 1 || err != nil {
			l.T.Errorf("a call that an old primary understands: %d, %v", n, err)
		}
		if _, err := app.only(soon, key, 1); err == nil || !strings.Contains(err.Error(), `no method "only"`) {
			l.T.Errorf("a new method: %v", err)
		}
		soon, cancel = context.WithTimeout(l.T.Context(), time.Second)
		defer cancel()
		if _, err := app.call(soon, key, 1, ID("b", time.Now())); err == nil ||
			!strings.Contains(err.Error(), "arguments") {
			l.T.Errorf("a new argument: %v", err)
		}
		var waiting sync.WaitGroup
		waiting.Go(func() {
			if n, err := app.only(l.T.Context(), key, 10); n != 11 || err != nil {
				l.T.Errorf("a new method, in the end: %d, %v", n, err)
			}
		})
		l.Stop(1)
		waiting.Wait()
		l.Start(1)
	})
}

// TestOtherType: a field that has changed its type is an error that says what to do, also where a
// method runs elsewhere.
func TestOtherType(t *testing.T) {
	type counted struct{ N int }
	type named struct{ N string }
	type tables struct {
		numbers *Table[counted]
		names   *Table[named]
		method  Call[int, int]
	}
	version := 0
	lab.Run(t, 2, true, func(ck *clusterkit.ClusterKit) (all tables) {
		if version++; version%2 == 1 {
			all.numbers = New[counted](ck, "t", Options{})
			all.method = Method(all.numbers, "m", func(c *counted, _ *Tx, _ int) (int, error) { return c.N, nil })
		} else {
			all.names = New[named](ck, "t", Options{})
			all.method = Method(all.names, "m", func(*named, *Tx, int) (int, error) { return 0, nil })
		}
		return all
	}, func(l *lab.Lab[tables]) {
		ctx := l.T.Context()
		one, two := l.Running()[1].App, l.Running()[2].App
		failures := 0
		for i := range 20 {
			key := fmt.Sprint(i)
			if err := one.numbers.Set(ctx, key, counted{7}); err != nil {
				l.T.Fatal(err)
			}
			_, get := two.names.Get(ctx, key)
			_, update := two.names.Update(ctx, key, func(n *named, _ *Tx) error { n.N = "x"; return nil })
			for _, err := range []error{get, update} {
				if !errors.Is(err, ErrOtherType) || !strings.Contains(err.Error(), "new name") ||
					!strings.Contains(err.Error(), "named") {
					l.T.Errorf("a number as text: %v", err)
				}
			}
			if _, err := one.method(ctx, key, 0); errors.Is(err, ErrOtherType) {
				failures++
			} else if err != nil {
				l.T.Error(err)
			}
			if got, err := one.numbers.Get(ctx, key); got.N != 7 || err != nil {
				l.T.Errorf("afterwards: %+v, %v", got, err)
			}
		}
		if failures == 0 || failures == 20 {
			l.T.Errorf("%d of 20 methods have run at a node with another type", failures)
		}
	})
}

// TestMerge: what becomes of the fields of a list's elements that a program does not know.
func TestMerge(t *testing.T) {
	t.Parallel()
	was := []newPerson{{"a", 1}, {"b", 2}, {"c", 3}, {"a", 4}}
	for _, c := range []struct {
		after []oldPerson
		want  []newPerson
	}{
		{[]oldPerson{{"a"}, {"b"}, {"c"}, {"a"}}, was},
		// the first is gone
		{[]oldPerson{{"b"}, {"c"}, {"a"}}, was[1:]},
		// one has changed
		{[]oldPerson{{"a"}, {"x"}, {"c"}, {"a"}}, []newPerson{{"a", 1}, {"x", 2}, {"c", 3}, {"a", 4}}},
		// one is gone, and one new
		{[]oldPerson{{"b"}, {"c"}, {"a"}, {"new"}}, []newPerson{{"b", 2}, {"c", 3}, {"a", 4}, {"new", 0}}},
		{nil, nil},
	} {
		before, err := writing.Marshal(was)
		after, err2 := writing.Marshal(c.after)
		b, err3 := keep[[]oldPerson](before, after)
		var got []newPerson
		if err := errors.Join(err, err2, err3, reading.Unmarshal(b, &got)); err != nil ||
			fmt.Sprint(got) != fmt.Sprint(c.want) {
			t.Errorf("%v became %v, %v, want %v", c.after, got, err, c.want)
		}
	}
}

// TestKeysSaySomething: keys of a map whose values are zero, and pointers to zero, are kept by a program
// that does not know them, and tell calls with the same ID apart. Fields that nobody has set do not.
func TestKeysSaySomething(t *testing.T) {
	t.Parallel()
	type older struct{ Name string }
	type newer struct {
		Name    string
		Members map[string]struct{}
		Limit   *int
		Place   struct{ X, Y int }
	}
	sum := func(v any) uint64 {
		call, err := nameOf("table", "k", []Option{ID("a", time.Time{}, v)})
		is(t, "nameOf", err, nil)
		return call.Sum
	}
	sums := map[uint64]bool{sum(older{"a"}): true}
	if !sums[sum(newer{Name: "a"})] {
		t.Error("fields that nobody has set make another call")
	}
	for _, v := range []newer{
		{Name: "a", Members: map[string]struct{}{"ann": {}}}, {Name: "a", Members: map[string]struct{}{"bob": {}}},
		{Name: "a", Limit: new(0)},
	} {
		if sums[sum(v)] {
			t.Errorf("%+v is taken for a repeat", v)
		}
		sums[sum(v)] = true
		before, _ := marshal(v)
		after, _ := marshal(older{"a"})
		if kept, err := keep[older](before, after); string(kept) != string(before) || err != nil {
			t.Errorf("of %+v an older program keeps %x, %v, want %x", v, kept, err, before)
		}
	}
}

// TestTableIsAdded: a node with a new table uses it at once, whatever program leads its keys.
func TestTableIsAdded(t *testing.T) {
	lab.Run(t, 3, true, func(ck *clusterkit.ClusterKit) *Table[int] {
		if New[int](ck, "old", Options{MinCopies: 3}); ck.GetMyNodeID() != "node-3" {
			return nil
		}
		return New[int](ck, "new", Options{})
	}, func(l *lab.Lab[*Table[int]]) {
		time.Sleep(10 * time.Second) // roles are shared
		for i := range 24 {
			if n, err := l.Running()[3].App.Update(l.T.Context(), fmt.Sprint(i), increment); n != 1 {
				l.T.Errorf("key %d: %d, %v", i, n, err)
			}
		}
	})
}
