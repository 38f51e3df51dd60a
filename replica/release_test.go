package replica

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

// releaseArchive holds the DataDirs of a running cluster of three nodes, as a power failure would leave them. Its log
// is so small that it has been overwritten. cmd/clusterkit/fixture_test.go opens the other fixtures of all releases.
const (
	releaseArchive = "testdata/releases/0.1.0.tar.gz"
	releaseNodes   = 3
	// releaseKeys is the number of keys in each group. It is high enough for each partition to have some.
	releaseKeys = 30
	// releaseTTL exceeds the virtual time that the generator and a restart take together.
	releaseTTL = 2 * time.Minute
)

type releaseOrder struct {
	Customer string
	Items    []string
	Cents    int64
}

// releaseTables is the application that has written the archive.
type releaseTables struct {
	notes  *Table[string]
	orders *Table[releaseOrder]
}

type releaseLab = lab[releaseTables]

// runReleaseLab runs a test without started nodes. Its nodes use the default timers, as in production.
func runReleaseLab(t *testing.T, test func(*releaseLab)) {
	adjust := func(o *clusterkit.Options) { o.Failover.Profile = clusterkit.ProfileLAN }
	declare := func(node *clusterkit.ClusterKit) releaseTables {
		return releaseTables{notes: declareSmallNotes(node), orders: New[releaseOrder](node, "orders", Options{})}
	}
	runLabWith(t, 0, false, adjust, declare, test)
}

// The groups of keys are named after the only place that holds them in the archive.
const (
	inPebble = "only-in-pebble"
	inLog    = "only-in-the-log"
)

func releaseKey(group string, i int) string { return fmt.Sprintf("%s/%02d", group, i) }

func releaseOrderOf(key string) releaseOrder {
	return releaseOrder{Customer: key, Items: []string{"tea", "milk"}, Cents: 1999}
}

func TestReleases_OpenTheirDataDirs(t *testing.T) {
	t.Parallel()
	archive, err := os.ReadFile(releaseArchive)
	must(t, err)
	runReleaseLab(t, func(l *releaseLab) {
		t, ctx := l.T, l.T.Context()
		extractDataDirs(t, archive, filepath.Dir(l.Dir(1)))
		for i := 1; i <= releaseNodes; i++ {
			l.Start(i)
		}
		for _, node := range l.Running() {
			must(t, node.Kit.WaitReady(ctx))
			for _, key := range []string{"in-the-snapshot", "after-the-snapshot"} {
				if got, _ := node.Kit.CustomData().Get(key); string(got) != "value "+key {
					t.Errorf("the custom data %q is %q", key, got)
				}
			}
		}
		l.Healthy()
		tables := l.Running()[1].App
		for _, group := range []string{inPebble, inLog} {
			checkGroup(t, tables, group)
		}
		if report, err := Verify(ctx, l.Running()[1].Kit, nil); err != nil || len(report.Findings) > 0 {
			t.Errorf("got %+v, %v; want intact and equal replicas", report, err)
		}
		time.Sleep(releaseTTL)
		for _, group := range []string{inPebble, inLog} {
			if _, err := tables.notes.Get(ctx, group+"/expiring"); !errors.Is(err, ErrNotFound) {
				t.Errorf("%s/expiring: got %v after its TTL, want ErrNotFound", group, err)
			}
		}
	})
}

func checkGroup(t *testing.T, tables releaseTables, group string) {
	ctx := t.Context()
	count := 0
	for entry, err := range tables.orders.Scan(ctx, group) {
		key := releaseKey(group, count)
		if err != nil || entry.Key != key || !reflect.DeepEqual(entry.Value, releaseOrderOf(key)) || entry.TTL != 0 {
			t.Fatalf("got %+v, %v; want the order %s", entry, err, key)
		}
		var revision uint64
		must(t, tables.orders.Set(ctx, key, entry.Value, IfRevision(entry.Revision), ReturnRevision(&revision)))
		if revision <= entry.Revision {
			t.Errorf("%s: the revision went from %d to %d", key, entry.Revision, revision)
		}
		count++
	}
	if count != releaseKeys {
		t.Errorf("%s has %d orders, want %d", group, count, releaseKeys)
	}
	entry, err := tables.notes.GetEntry(ctx, group+"/expiring")
	if err != nil || entry.Value != group || entry.TTL <= 0 || entry.TTL > releaseTTL {
		t.Errorf("got %+v, %v; want a TTL of at most %v", entry, err, releaseTTL)
	}
	if _, err := tables.notes.Get(ctx, group+"/deleted"); !errors.Is(err, ErrNotFound) {
		t.Errorf("%s/deleted: got %v, want ErrNotFound", group, err)
	}
	must(t, tables.notes.Set(ctx, group+"/once", "first", WithIdempotencyKey(group)))
	if got, err := tables.notes.Get(ctx, group+"/once"); got != "second" || err != nil {
		t.Errorf("%s/once: got %q, %v; the idempotency key was forgotten", group, got, err)
	}
}

func extractDataDirs(t *testing.T, archive []byte, root string) {
	decompressor, err := gzip.NewReader(bytes.NewReader(archive))
	must(t, err)
	reader := tar.NewReader(decompressor)
	for {
		header, err := reader.Next()
		if err == io.EOF {
			return
		}
		must(t, err)
		content, err := io.ReadAll(reader)
		name := filepath.Join(root, header.Name)
		must(t, err, os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, content, 0o600))
	}
}
