package replica

import (
	"context"
	"errors"
	"iter"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/host"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
)

func is(t *testing.T, what string, err error, all ...error) {
	t.Helper()
	for _, want := range all {
		if !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", what, err, want)
		}
	}
}

func errorOf[T any](_ T, err error) error { return err }

type chain struct {
	Next *chain
	Bulk []byte
}

func chainOf(links int) (c chain) {
	for range links {
		c = chain{Next: new(c)}
	}
	return c
}

// mistaken is a program whose method and Keys panic, and whose machines have much to say.
type mistaken struct {
	table  *Table[chain]
	panics Call[int, int]
	log    *Log
}

func mistakenOf(table *Table[chain], log *Log) mistaken {
	return mistaken{table, Method(table, "panics", func(*chain, *Tx, int) (int, error) { panic("no") }), log}
}

// touchy cannot be read without a panic.
type touchy struct{}

func (touchy) MarshalBinary() ([]byte, error) { return nil, nil }
func (*touchy) UnmarshalBinary([]byte) error  { panic("no") }

// loud answers each command with too much.
type loud struct{ tape }

func (*loud) Apply(b *Batch) error {
	for i := range b.Commands {
		b.Commands[i].Answer = make([]byte, maxMessage+1)
	}
	return nil
}

// TestOthersGoOn: after arguments that panic while they are read, too long an answer, and a table that is
// declared wrongly and late.
func TestOthersGoOn(t *testing.T) {
	lab.Run(t, 1, true, func(ck *clusterkit.ClusterKit) Call[touchy, int] {
		NewLog(ck, "log", func(int) (Machine, error) { return new(loud), nil }, LogOptions{})
		return Method(New[int](ck, "table", Options{}), "m", func(*int, *Tx, touchy) (int, error) { return 0, nil })
	}, func(l *lab.Lab[Call[touchy, int]]) {
		t, n, c := l.T, l.Running()[1], outsider(l)
		defer c.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		is(t, "a late table", errorOf(New[chan int](n.Kit, "late", Options{}).Get(ctx, "k")), ErrType)
		is(t, "arguments", errorOf(n.App(ctx, "k", touchy{})), ErrPanicked)
		is(t, "an answer", errorOf(DialLog(c, "log").Do(ctx, "k", []byte("k"))), ErrTooLarge)
	})
}

// TestBadInput: each kind has an error of its own, on the primary, on other nodes and outside, and
// changes nothing.
func TestBadInput(t *testing.T) {
	much := make([]byte, maxMessage+1)
	lab.Run(t, 2, true, func(ck *clusterkit.ClusterKit) mistaken {
		open := func(int) (Machine, error) { return &tape{has: much}, nil }
		o := LogOptions{Keys: func([]byte) iter.Seq[string] { panic("no") }}
		return mistakenOf(New[chain](ck, "table", Options{}), NewLog(ck, "log", open, o))
	}, func(l *lab.Lab[mistaken]) {
		t, c := l.T, outsider(l)
		defer c.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		table, _ := Dial[chain](c, "table", Options{})
		for _, m := range []mistaken{l.Running()[1].App, l.Running()[2].App, mistakenOf(table, DialLog(c, "log"))} {
			is(t, "a deep value", m.table.Set(ctx, "k", chainOf(100)), nil)
			is(t, "one too deep", m.table.Set(ctx, "k", chainOf(readBy.MaxNestedLevels)), ErrType)
			is(t, "a large one", m.table.Set(ctx, "k", chain{Bulk: much[:host.MaxChange]}), ErrTooLarge)
			is(t, "a large key", errorOf(m.table.Get(ctx, string(much))), ErrTooLarge)
			is(t, "a large answer", errorOf(m.log.Read(ctx, "k", nil)), ErrTooLarge)
			is(t, "an update", errorOf(m.table.Update(ctx, "k", func(*chain, *Tx) error { panic("no") })), ErrPanicked)
			is(t, "a method", errorOf(m.panics(ctx, "k", 0)), ErrPanicked)
			is(t, "Keys", errorOf(m.log.Do(ctx, "k", []byte("k"))), ErrPanicked)
			type hidden struct{ n int }
			loses := Method(m.table, "loses", func(_ *chain, _ *Tx, h hidden) (int, error) { return h.n, nil })
			is(t, "arguments", errorOf(loses(ctx, "k", hidden{1})), ErrType)
			if got, err := m.table.Get(ctx, "k"); got.Next == nil || err != nil {
				t.Errorf("the value is %+v, %v", got, err)
			}
		}
		is(t, "a table of functions", errorOf(Dial[func()](c, "table", Options{})), ErrType)
		is(t, "an unknown log", errorOf(DialLog(c, "other").Read(ctx, "k", nil)), ErrNoTable)
	})
}
