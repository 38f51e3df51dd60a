package replica

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/auth/localauth"
	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

// Each archive in releasesDir holds the DataDirs of a running cluster of three nodes, as a power failure would leave
// them. The nodes run in virtual time on an in-memory network, so the archives depend on no port and no date.
const (
	releasesDir  = "testdata/releases"
	releaseNodes = 3
	// releaseKeys is the number of keys in each group. It is high enough for each partition to have some.
	releaseKeys = 30
	// releaseTTL exceeds the virtual time that the generator and a restart take together.
	releaseTTL = 2 * time.Minute
)

var writeFixture = flag.Bool("write-fixture", false, "store the DataDirs of this release in "+releasesDir)

type releaseOrder struct {
	Customer string
	Items    []string
	Cents    int64
}

// releaseTables is the application that has written the archives. Later releases may only add to it.
type releaseTables struct {
	notes  *Table[string]
	orders *Table[releaseOrder]
}

type releaseLab = lab[releaseTables]

// runReleaseLab runs a test with the given number of started nodes. They use the default timers, as in production.
func runReleaseLab(t *testing.T, nodes int, test func(*releaseLab)) {
	adjust := func(o *clusterkit.Options) { o.Failover.Profile = clusterkit.ProfileLAN }
	declare := func(node *clusterkit.ClusterKit) releaseTables {
		return releaseTables{notes: declareSmallNotes(node), orders: New[releaseOrder](node, "orders", Options{})}
	}
	runLabWith(t, nodes, false, adjust, declare, test)
}

// The groups of keys are named after the only place that holds them in an archive.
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
	archives, err := filepath.Glob(filepath.Join(releasesDir, "*.tar.gz"))
	if err != nil || !slices.Contains(archives, filepath.Join(releasesDir, "0.1.0.tar.gz")) {
		t.Fatalf("found %q, %v; want at least release 0.1.0", archives, err)
	}
	for _, name := range archives {
		t.Run(filepath.Base(name), func(t *testing.T) {
			archive, err := os.ReadFile(name)
			must(t, err)
			checkDataDirs(t, archive)
		})
	}
}

// The archive has the DataDirs of the last build with cluster version 1, which was never released.
func TestStart_RefusesAnUnreleasedDataDirAndChangesNothing(t *testing.T) {
	t.Parallel()
	archive, err := os.ReadFile("testdata/unreleased.tar.gz")
	must(t, err)
	runReleaseLab(t, 0, func(l *releaseLab) {
		wantRefusal := func(node int, subject string) {
			before := readTree(l.T, l.Dir(node))
			err := l.Try(node)
			wantError(l.T, err, clusterkit.ErrIncompatibleVersion)
			wantErrorText(l.T, err, subject)
			wantErrorText(l.T, err, "unreleased build")
			if !maps.Equal(before, readTree(l.T, l.Dir(node))) {
				l.T.Errorf("%s: Start has changed the DataDir", subject)
			}
		}
		l.Start(1)
		l.Healthy()
		l.Stop(1)
		replaceInFile(l.T, filepath.Join(l.Dir(1), "replica", "format"), "5", "4")
		wantRefusal(1, "have format version 4")
		replaceInFile(l.T, filepath.Join(l.Dir(1), "identity.json"), `"cluster_version": 13`, `"cluster_version": 12`)
		wantRefusal(1, "identity.json has cluster version 12")

		extractDataDirs(l.T, archive, filepath.Dir(l.Dir(1)))
		wantRefusal(2, "identity.json has format 2")
	})
}

// The test runs the generator on every commit, so that it works on the day of a release.
func TestReleases_WriteDataDirs(t *testing.T) {
	t.Parallel()
	var archive []byte
	runReleaseLab(t, releaseNodes, func(l *releaseLab) { archive = writeDataDirs(l) })
	checkDataDirs(t, archive)
	if *writeFixture && !t.Failed() {
		golden.CreateFixture(t, filepath.Join(releasesDir, version.Release+".tar.gz"), archive)
	}
}

// checkDataDirs starts a cluster from an archive, and checks its data.
func checkDataDirs(t *testing.T, archive []byte) {
	runReleaseLab(t, 0, func(l *releaseLab) {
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

func writeGroup(t *testing.T, tables releaseTables, group string) {
	ctx := t.Context()
	for i := range releaseKeys {
		key := releaseKey(group, i)
		must(t, tables.orders.Set(ctx, key, releaseOrderOf(key)))
	}
	must(t,
		tables.notes.Set(ctx, group+"/expiring", group, WithTTL(releaseTTL)),
		tables.notes.Set(ctx, group+"/once", "first", WithIdempotencyKey(group)),
		tables.notes.Set(ctx, group+"/once", "second"),
		tables.notes.Set(ctx, group+"/deleted", group),
		tables.notes.Delete(ctx, group+"/deleted"))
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

// writeDataDirs fills a cluster, and returns the archive of its DataDirs.
func writeDataDirs(l *releaseLab) []byte {
	t, ctx := l.T, l.T.Context()
	node := l.Running()[1]
	l.Await(3*time.Minute, "the cluster is balanced", func() bool {
		l.Healthy()
		plan, err := node.Kit.Admin().Plan(clusterkit.Scenario{})
		return err == nil && len(plan.Moves) == 0
	})
	root := filepath.Dir(l.Dir(1))
	// filesOf returns the files whose path matches the pattern in any DataDir.
	filesOf := func(pattern string) map[string]string {
		synctest.Wait()
		files := readTree(t, root)
		maps.DeleteFunc(files, func(name, _ string) bool {
			matches, _ := path.Match("*/"+pattern, name)
			return !matches
		})
		return files
	}
	countContaining := func(files map[string]string, text string) (count int) {
		for _, content := range files {
			if strings.Contains(content, text) {
				count++
			}
		}
		return count
	}

	// The size of the Raft log triggers a snapshot.
	must(t, node.Kit.CustomData().Set(ctx, "in-the-snapshot", []byte("value in-the-snapshot")),
		node.Kit.CustomData().Set(ctx, "filler", make([]byte, 800<<10)), node.Kit.CustomData().Delete(ctx, "filler"))
	l.Await(time.Minute, "each node has a Raft snapshot", func() bool {
		return countContaining(filesOf("snapshots/*/state.bin"), "in-the-snapshot") >= releaseNodes
	})
	must(t, node.Kit.CustomData().Set(ctx, "after-the-snapshot", []byte("value after-the-snapshot")))

	// The log reuses a segment only after pebble has flushed its entries.
	writeGroup(t, node.App, inPebble)
	l.Await(time.Minute, "the log has been overwritten", func() bool {
		must(t, node.App.notes.Set(ctx, "filler", strings.Repeat("x", 16<<10)))
		return countContaining(filesOf("replica/wal/*"), inPebble) == 0
	})

	// The nodes rotate their logs at different times. If one flushes during the writes, repeat them.
	l.Await(time.Minute, "no node has flushed the last writes", func() bool {
		flushed := filesOf("replica/data/*.sst")
		writeGroup(t, node.App, inLog)
		return maps.Equal(flushed, filesOf("replica/data/*.sst"))
	})
	if countContaining(filesOf("snapshots/*/state.bin"), "after-the-snapshot") > 0 {
		t.Fatal("a Raft snapshot includes the entry that should be only in the log")
	}
	return archiveDataDirs(t, root)
}

// archiveDataDirs returns the files below root as a compressed tar archive, without times and owners.
func archiveDataDirs(t *testing.T, root string) []byte {
	var archive bytes.Buffer
	compressor := gzip.NewWriter(&archive)
	writer := tar.NewWriter(compressor)
	files := readTree(t, root)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		info, err := os.Stat(filepath.Join(root, name))
		must(t, err)
		// A node creates its token when it starts, and the repository should hold nothing that looks like a secret.
		if info.IsDir() || path.Base(name) == localauth.TokenFile {
			continue
		}
		if strings.Contains(files[name], root) {
			t.Fatalf("%s contains the path of the test's directory", name)
		}
		must(t, writer.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(len(files[name]))}))
		_, err = io.WriteString(writer, files[name])
		must(t, err)
	}
	must(t, writer.Close(), compressor.Close())
	return archive.Bytes()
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
