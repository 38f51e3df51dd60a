package engine

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/internal/nodetest"
	"github.com/skshohagmiah/clusterkit/examples/internal/ops"
	"github.com/skshohagmiah/clusterkit/replica"
)

// TestArchive: a backup of one cluster has all of its keys, and another one with more partitions
// takes them.
func TestArchive(t *testing.T) {
	t.Parallel()
	start := func(partitions int) *archive {
		e, err := Open(t.TempDir(), slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = e.Close() })
		var a *archive
		nodetest.Start(t, clusterkit.Options{Config: &clusterkit.Config{PartitionCount: partitions}},
			func(ck *clusterkit.ClusterKit) {
				a = &archive{ck, e.Log(ck, replica.LogOptions{})}
			})
		return a
	}
	from, to := start(2), start(8)
	ctx := t.Context()
	key := func(i int) string { return fmt.Sprint(i) + "/\xff"[:i%3] }
	value := func(i int) string { return strings.Repeat(fmt.Sprint(i%10), i) }
	const keys = 1500
	var run []byte
	for i := range keys {
		run = ops.AppendSet(run, key(i), value(i))
	}
	written, err := json.Marshal(run)
	if err == nil {
		err = from.Import(ctx, written)
	}
	if err != nil {
		t.Fatal(err)
	}
	pieces := 0
	for at, first := "", true; first || at != ""; first = false {
		piece, next, err := from.Export(ctx, at)
		if err != nil {
			t.Fatal(err)
		}
		if err := to.Import(ctx, piece); err != nil {
			t.Fatal(err)
		}
		at = next
		pieces++
	}
	for i := range keys {
		if got, found, err := Value(to.log.Read(ctx, key(i), ops.Query(key(i)))); !found ||
			string(got) != value(i) || err != nil {
			t.Fatalf("%q: got %d bytes, %v, %v in %d pieces, want %d bytes",
				key(i), len(got), found, err, pieces, len(value(i)))
		}
	}
	if pieces < 5 {
		t.Errorf("%d pieces", pieces)
	}
	if _, _, err := from.Export(ctx, "9/"); err == nil {
		t.Error("a partition that is none begins a piece")
	}
	if to.Import(ctx, []byte(`"eA=="`)) == nil {
		t.Error("what is no run of operations is taken")
	}
}
