package replica

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/simnet"
)

// alone returns a cluster of one node, and its tables.
func alone(t *testing.T, partitions int, names ...string) (*clusterkit.ClusterKit, []*Table[string]) {
	t.Helper()
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:8080", Volatile: true, Network: simnet.New(1).Host("127.0.0.1"),
		Config: &clusterkit.Config{PartitionCount: partitions}, DataDir: t.TempDir(),
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	tables := make([]*Table[string], len(names))
	for i, name := range names {
		tables[i] = New[string](ck, name, Options{})
	}
	if err := ck.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ck.Stop() })
	return ck, tables
}

// TestArchive: a backup has every key of every table, and puts them into a cluster of
// another number of partitions, where tokens go on above the old ones.
func TestArchive(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	old, tables := alone(t, 16, "names", "locks")
	large := strings.Repeat("v", 400<<10) // a partition with some of them has more than a piece
	for i := range 40 {
		if err := tables[0].Set(ctx, fmt.Sprint(i), fmt.Sprint(i, large)); err != nil {
			t.Fatal(err)
		}
	}
	var last uint64
	token := func(table *Table[string], value string) (seq uint64) {
		if _, err := table.Update(ctx, "report", func(s *string, tx *Tx) error {
			*s, seq = value, tx.Seq
			return nil
		}); err != nil {
			t.Error(err)
		}
		return seq
	}
	for i := range 300 {
		last = token(tables[1], fmt.Sprint(i))
	}
	token(tables[1], "") // removed: only the partition knows of the tokens
	if _, err := tables[1].Update(ctx, "soon", func(s *string, tx *Tx) error {
		*s = "gone"
		tx.Expire(time.Hour)
		return nil
	}); err != nil {
		t.Fatal(err)
	}

	fresh, into := alone(t, 5, "names", "locks")
	pieces, next := 0, ""
	for first := true; first || next != ""; first = false {
		piece, after, err := old.Attach(new(core)).(*core).Export(ctx, next)
		if err != nil {
			t.Fatal(err)
		}
		pieces, next = pieces+1, after
		if err := fresh.Attach(new(core)).(*core).Import(ctx, piece); err != nil {
			t.Fatal(err)
		}
	}
	if n := len(old.Snapshot().Partitions); pieces <= 2*n {
		t.Errorf("%d pieces of %d partitions: none had more than one", pieces, n)
	}
	for i := range 40 {
		if got, err := into[0].Get(ctx, fmt.Sprint(i)); got != fmt.Sprint(i, large) || err != nil {
			t.Errorf("key %d is %.20q, %v", i, got, err)
		}
	}
	if got, err := into[1].Get(ctx, "report"); got != "" || err != nil {
		t.Errorf("a removed key is %q, %v", got, err)
	}
	if got := token(into[1], "again"); got <= last {
		t.Errorf("the token is %d, and %d was given out before", got, last)
	}
	p, _ := fresh.GetPartition("soon")
	page := fresh.Attach(new(core)).(*core).page(p, "", "")
	if !strings.Contains(string(page), "soon") {
		t.Error("the key that expires is missing")
	}
	piece := json.RawMessage(`{"seq":1,"keys":[{"table":"others","key":"a","value":"YQ=="}]}`)
	if err := fresh.Attach(new(core)).(*core).Import(ctx, piece); !errors.Is(err, clusterkit.ErrInvalid) ||
		!strings.Contains(err.Error(), "others") {
		t.Errorf("a table that nobody declares: %v", err)
	}
}
