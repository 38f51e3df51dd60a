package replicatest_test

import (
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/replicatest"
)

// TestUpdate: a function that uses something up is found, one that panics, and a good one passes.
func TestUpdate(t *testing.T) {
	t.Parallel()
	type stock = replica.Map[string, uint64]
	left := uint64(5)
	for says, f := range map[string]func(*stock, *replica.Tx) error{
		"":           func(s *stock, tx *replica.Tx) error { s.Set("cups", tx.Seq); return nil },
		"runs again": func(s *stock, _ *replica.Tx) error { s.Set("cups", left); left = 0; return nil },
		"panicked":   func(*stock, *replica.Tx) error { panic("no") },
	} {
		t.Run(says, func(t *testing.T) {
			t.Parallel()
			r := &report{TB: t}
			defer func() {
				if p := recover(); p != nil && p != errFatal {
					panic(p)
				}
				if all := strings.Join(r.said, "\n"); (says == "") != (all == "") || !strings.Contains(all, says) {
					t.Errorf("it says %q, want %q", all, says)
				}
			}()
			_, _ = replicatest.Update(r, stock{}, f)
		})
	}
}

// A test of a function of your own.
func ExampleUpdate() {
	count := func(n *int, _ *replica.Tx) error { *n++; return nil }
	_ = func(t *testing.T) {
		if n, err := replicatest.Update(t, 41, count); n != 42 || err != nil {
			t.Errorf("%d, %v, want 42", n, err)
		}
	}
}
