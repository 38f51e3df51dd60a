package replicatest

import (
	"bytes"
	"encoding/json"
	"errors"
	"log/slog"
	"reflect"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/simnet"
	"github.com/skshohagmiah/clusterkit/replica"
)

// Update runs the function of an Update, or of a Method with some arguments, twice on the same value
// and with the same Tx, as a table does when another change was first. It returns what other nodes
// read afterwards, and the function's error.
//
// It fails the test if S cannot be stored, if f panics, or if the runs differ: then f changes
// something beside the value. Tables do not mind chance and the calendar; keep them out of this test.
// It starts a node in memory, which takes a second.
func Update[S any](t testing.TB, before S, f func(*S, *replica.Tx) error) (S, error) {
	t.Helper()
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:8080", Network: simnet.New(1).Host("127.0.0.1"),
		Volatile: true, DataDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler),
	})
	must := func(err error) {
		if t.Helper(); err != nil {
			t.Fatalf("replicatest: %v", err)
		}
	}
	must(err)
	table := replica.New[S](ck, "test", replica.Options{})
	must(ck.Start())
	defer func() { _ = ck.Stop() }() // nothing is kept
	var after [2]S
	var failed [2]error
	for i := range after {
		must(table.Set(t.Context(), "key", before))
		_, err = table.Update(t.Context(), "key", func(s *S, tx *replica.Tx) error {
			tx.Seq, tx.Clock = 1, 0
			failed[i] = f(s, tx)
			tx.Expire(0)
			return failed[i]
		})
		if !errors.Is(err, failed[i]) {
			must(err)
		}
		after[i], err = table.Get(t.Context(), "key")
		must(err)
	}
	if !equal(after[0], after[1]) || (failed[0] == nil) != (failed[1] == nil) {
		t.Errorf("the function makes %+v, %v, and when it runs again %+v, %v: it must change nothing but the value",
			after[0], failed[0], after[1], failed[1])
	}
	return after[1], failed[1]
}

// equal compares two values. The elements of a replica.Map show in its JSON alone.
func equal(a, b any) bool {
	x, errA := json.Marshal(a)
	y, errB := json.Marshal(b)
	return reflect.DeepEqual(a, b) || errA == nil && errB == nil && bytes.Equal(x, y)
}
