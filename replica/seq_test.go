package replica

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
)

// txOf sets a key, and returns what its change was told.
func txOf(t *testing.T, table *Table[string], key, value string) (told Tx) {
	t.Helper()
	set := func(s *string, tx *Tx) error { *s, told = value, *tx; return nil }
	if _, err := table.Update(t.Context(), key, set); err != nil {
		t.Error(err)
	}
	return told
}

// TestSeqOfAKeyThatCameAndWent: who finds a lock free, and is overtaken by somebody who takes and
// frees it, has the higher token of the two.
func TestSeqOfAKeyThatCameAndWent(t *testing.T) {
	virtual(t, 2, Options{}, func(l *lab.Lab[*Table[string]]) {
		var mine, other uint64
		_, err := l.Running()[1].App.Update(l.T.Context(), "lock", func(s *string, tx *Tx) error {
			if *s, mine = "ann", tx.Seq; other == 0 {
				other = txOf(l.T, l.Running()[2].App, "lock", "bob").Seq
				txOf(l.T, l.Running()[2].App, "lock", "")
			}
			return nil
		})
		if err != nil || mine <= other {
			l.T.Errorf("the token %d follows %d, %v", mine, other, err)
		}
	})
}

// TestCopiesKnowWhatWasRemoved: it decides whether a change is carried out, so that all must agree.
func TestCopiesKnowWhatWasRemoved(t *testing.T) {
	r, copied, half := newRows(nil), newRows(nil), newRows(nil)
	for r.last = 1; r.last < 2*removals; r.last++ {
		r.gone.add(fmt.Sprint(r.last%700), r.last)
	}
	var b bytes.Buffer
	if err := errors.Join(r.Snapshot()(&b), copied.Restore(&b), r.Divide(half)); err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(copied.gone, r.gone) || !reflect.DeepEqual(half.gone, r.gone) {
		t.Error("a copy, or a half, remembers other removals")
	}
}

// TestAbsentBesideBusyKey: a key that comes and goes all the time does not keep others from being made.
func TestAbsentBesideBusyKey(t *testing.T) {
	virtual(t, 1, Options{}, func(l *lab.Lab[*Table[string]]) {
		n, ctx := l.Running()[1], l.T.Context()
		locks := New[string](n.Kit, "locks", Options{})
		for range removals {
			is(l.T, "removing", locks.Set(ctx, "k", ""), nil)
		}
		runs := 0
		_, err := n.App.Update(ctx, "k", func(s *string, _ *Tx) error {
			if *s, runs = "new", runs+1; runs == 100 {
				return errors.New("given up")
			}
			return locks.Set(ctx, "k", "")
		})
		if err != nil || runs != 1 {
			l.T.Errorf("the function has run %d times, %v", runs, err)
		}
	})
}
