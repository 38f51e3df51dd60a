package main

// These tests open what earlier releases have written. "make fixtures" adds a release.

import (
	"archive/tar"
	"bytes"
	"cmp"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/topology"
)

func TestFixtures_OfEachReleaseOpen(t *testing.T) {
	t.Parallel()
	for _, release := range cluster.Releases() {
		dir := filepath.Join(releasesDir, release.Name())
		names, err := filepath.Glob(filepath.Join(dir, "*"+fixtureSuffix))
		if len(names) == 0 {
			t.Errorf(`%s has no fixtures (%v): run "make fixtures COMMIT=%s"`, dir, err, release.Commit)
		}
		for _, name := range names {
			t.Run(release.Name()+"/"+strings.TrimSuffix(filepath.Base(name), fixtureSuffix), func(t *testing.T) {
				t.Parallel()
				fixture, err := os.ReadFile(name)
				mustSucceed(t, err)
				if got := checkFixture(t, fixture).ClusterVersion; got != release.ClusterVersion && !t.Failed() {
					t.Errorf("the fixture has cluster version %d, and its release %d", got, release.ClusterVersion)
				}
			})
		}
	}
}

// The writers run on every commit, so that they work on the day of a release.
func TestFixtures_OfThisTreeOpen(t *testing.T) {
	t.Parallel()
	for _, w := range fixtureWriters() {
		t.Run(w.name, func(t *testing.T) {
			t.Parallel()
			checkFixture(t, w.run(t, setUpFixtureNode))
		})
	}
}

// The power fails again and again, each time later in the start. A slow network spreads the steps over time.
func TestFixtures_OfVersion11SurviveCrashesDuringTheMigration(t *testing.T) {
	t.Parallel()
	fixture, err := os.ReadFile(filepath.Join(releasesDir, "6fd86393", "crash"+fixtureSuffix))
	mustSucceed(t, err)
	bubble.Test(t, func(t *testing.T) {
		r := newFixtureReader(t, fixture)
		time.Sleep(time.Until(r.record.Written))
		crashesAt := make(map[int]int) // by cluster version
		for uptime := 10 * time.Millisecond; crashesAt[version.FirstCluster] < 2; uptime += uptime / 2 {
			var start sync.WaitGroup
			start.Go(func() { _ = r.Start(0, 1, 2) }) // The crash may interrupt it.
			synctest.Wait()
			for i := range 3 {
				r.Delay(i, 10*time.Millisecond)
			}
			time.Sleep(uptime)
			crashesAt[r.Node(0).Snapshot().ClusterVersion]++
			r.Kill(0, 1, 2)
			if start.Wait(); uptime > time.Minute {
				t.Fatal("the cluster does not migrate")
			}
		}
		if len(crashesAt) < 2 {
			t.Error("no crash has come before the migration")
		}
		r.Heal()
		r.checkDataDirs()
	})
}

// checkFixture opens a fixture in each way that its record calls for, and returns that record.
func checkFixture(t *testing.T, fixture []byte) (record fixtureRecord) {
	run := func(check func(fixtureReader)) {
		bubble.Test(t, func(t *testing.T) {
			r := newFixtureReader(t, fixture)
			record = r.record
			check(r)
		})
	}
	run(func(r fixtureReader) {
		switch {
		case record.Stored == nil:
			r.checkBackup()
		case record.ClusterVersion < version.MigratedCluster:
			r.checkRefusal()
		case record.Restored != nil:
			r.checkRepeatedRestore()
		default:
			r.checkDataDirs()
		}
	})
	if record.Stored != nil && record.Restored != nil {
		run(fixtureReader.checkDiscardedRestore)
	}
	return record
}

// fixtureReader is a cluster that has the files and the record of a fixture.
type fixtureReader struct {
	*fixtureCluster
	// loss is an event that has reported one.
	loss *atomic.Pointer[topology.Event]
}

func newFixtureReader(t *testing.T, fixture []byte) fixtureReader {
	r := fixtureReader{loss: new(atomic.Pointer[topology.Event])}
	r.fixtureCluster = newFixtureCluster(t, 0, func(c *fixtureCluster, node *clusterkit.ClusterKit, app *fixtureApp) {
		setUpFixtureNode(c, node, app)
		node.OnEvent(func(e topology.Event) {
			if e.Kind == topology.EventDataLoss || e.Kind == topology.EventRollback || e.Kind == topology.EventDamage {
				r.loss.Store(&e)
			}
		})
	})
	r.build++
	r.dir = r.dataDirs()
	r.must(extractFixture(fixture, r.dir), loadFixtureJSON(filepath.Join(r.dir, fixtureRecordFile), &r.record))
	if r.record.Stored == nil && r.record.Restored == nil {
		t.Fatal("the fixture has no record")
	}
	return r
}

func extractFixture(fixture []byte, root string) error {
	decompressor, err := zstd.NewReader(bytes.NewReader(fixture), zstd.WithDecoderConcurrency(1))
	if err != nil {
		return err
	}
	defer decompressor.Close()
	for files := tar.NewReader(decompressor); ; {
		header, err := files.Next()
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if name := filepath.Join(root, header.Name); header.FileInfo().IsDir() {
			err = os.Mkdir(name, 0o700)
		} else {
			content := make([]byte, header.Size)
			_, err = io.ReadFull(files, content)
			err = cmp.Or(err, os.WriteFile(name, content, 0o600))
		}
		if err != nil {
			return err
		}
	}
}

// start starts the three nodes after the time at which the writer has stopped.
func (r fixtureReader) start() {
	time.Sleep(time.Until(r.record.Written) + time.Second)
	r.Restart(0, 1, 2)
	r.WaitHealthy()
}

func (r fixtureReader) checkDataDirs() {
	r.start()
	want := max(r.record.ClusterVersion, version.FirstCluster)
	if got := r.Node(0).Snapshot().ClusterVersion; got != want {
		r.t.Errorf("the cluster has version %d, want %d", got, want)
	}
	r.finishOperation()
	for _, i := range r.Running() {
		if loads := r.database(i).loads.Load(); r.record.HasStopped && loads > 0 {
			r.t.Errorf("node %d has copied %d partitions of the store, so it has lost its positions", i, loads)
		}
	}
	r.repeatWrites()
	r.checkContents(*r.record.Stored)

	// What this build has made of the files must open too, in its own formats.
	r.must(r.Node(0).Admin().RaiseClusterVersion(r.t.Context(), version.Cluster().Max))
	r.start()
	r.checkEnd(*r.record.Stored)
}

// finishOperation checks that a move or a split ends. In every release, a restart of its nodes aborts one that has not
// taken effect yet. That must leave the data whole, and the operator then repeats it.
func (r fixtureReader) finishOperation() {
	ctx, admin := r.t.Context(), r.Node(0).Admin()
	if r.record.IsSplitAbortable && len(r.Node(0).Snapshot().Partitions) < r.record.Partitions {
		r.checkContents(*r.record.Stored)
		r.must(admin.SplitPartitions(ctx, r.record.Partitions))
	}
	if got := len(r.Node(0).Snapshot().Partitions); got != r.record.Partitions {
		r.t.Errorf("the cluster has %d partitions, want %d", got, r.record.Partitions)
	}
	move := r.record.Move
	if move == nil {
		return
	}
	if p := r.Node(0).Snapshot().Partitions[move.Partition]; p.Replica(move.To) == nil {
		r.checkContents(*r.record.Stored)
		r.must(admin.MovePartition(ctx, p.ID, move.From, move.To))
		r.WaitHealthy()
	}
	if p := r.Node(0).Snapshot().Partitions[move.Partition]; p.Replica(move.To) == nil || p.Replica(move.From) != nil {
		r.t.Errorf("the move %+v has not finished: the replicas are %+v", *move, p.Replicas)
	}
}

// repeatWrites repeats the writes that have an idempotency key, which must change nothing.
func (r fixtureReader) repeatWrites() {
	for _, group := range r.record.Groups {
		r.must(r.App(1).writeOnce(r.t.Context(), group))
	}
}

func (r fixtureReader) checkBackup() {
	r.Restart(0)
	r.Restart(1, 2)
	r.WaitHealthy()
	time.Sleep(time.Until(r.record.Written))
	r.restore()
	want := *r.record.Restored
	if !r.record.HasStoreBackup {
		want.Store = map[string]string{}
	}
	r.checkEnd(want)
}

func (r fixtureReader) restore(flags ...string) {
	args := []string{"restore", filepath.Join(r.dir, fixtureBackupFile)}
	if !r.record.At.IsZero() {
		at := r.record.At.Format(time.RFC3339)
		args = []string{"restore", filepath.Join(r.dir, fixtureArchiveDir), "--at", at, "--older-store"}
	}
	_, err := r.runCLI(r.t.Context(), r.dial, append(args, flags...)...)
	r.must(err)
	r.WaitHealthy()
}

func (r fixtureReader) startDuringRestore() {
	r.start()
	if !r.Node(0).Health().Has(topology.ProblemUnfinishedRestore) {
		r.t.Fatal("the cluster has forgotten the unfinished restore")
	}
}

func (r fixtureReader) checkRepeatedRestore() {
	r.startDuringRestore()
	r.restore("--overwrite")
	r.checkEnd(*r.record.Restored)
}

func (r fixtureReader) checkDiscardedRestore() {
	r.startDuringRestore()
	_, err := r.runCLI(r.t.Context(), r.dial, "restore", "--discard")
	r.repeatWrites()
	if !r.record.HasStoreBackup {
		r.must(err)
		r.checkEnd(*r.record.Stored)
		return
	}
	// A restore replaces a store in place, so only another one makes that whole again.
	wantError(r.t, err, "the store may be half loaded")
	r.compare(r.readTables(), *r.record.Stored, "Orders", "Notes", "Sessions")
	r.checkLedgers(r.record.Stored.Balances)
	r.restore("--overwrite")
	r.checkEnd(*r.record.Restored)
}

func (r fixtureReader) checkRefusal() {
	before := readFixtureTree(r.t, r.DataDir(0))
	err := r.Start(0)
	if !errors.Is(err, clusterkit.ErrIncompatibleVersion) {
		r.t.Fatalf("got %v, want ErrIncompatibleVersion", err)
	}
	wantError(r.t, err, "clusterkit backup", "clusterkit restore")
	if !maps.EqualFunc(before, readFixtureTree(r.t, r.DataDir(0)), bytes.Equal) {
		r.t.Error("Start has changed the DataDir")
	}
}

// readFixtureTree returns the files and the directories below root.
func readFixtureTree(t *testing.T, root string) map[string][]byte {
	files := make(map[string][]byte)
	mustSucceed(t, filepath.WalkDir(root, func(name string, entry fs.DirEntry, err error) error {
		if files[name] = nil; err == nil && !entry.IsDir() {
			files[name], err = os.ReadFile(name)
		}
		return err
	}))
	return files
}

// checkEnd checks the contents, and then what only a change of them can show.
func (r fixtureReader) checkEnd(want fixtureContents) {
	r.checkContents(want)
	ctx, app := r.t.Context(), r.App(2)
	for key, order := range want.Orders {
		var revision uint64
		entry, err := app.orders.GetEntry(ctx, key)
		r.must(err,
			app.orders.Set(ctx, key, order, replica.IfRevision(entry.Revision), replica.ReturnRevision(&revision)))
		// Only a restore gives a key a new revision.
		written := r.record.Revisions[key]
		isKept := entry.Revision == written || (r.record.Restored != nil && entry.Revision > written)
		if !isKept || revision <= entry.Revision {
			r.t.Errorf("the revision of %s went from %d to %d, and then to %d", key, written, entry.Revision, revision)
		}
	}
	for key, value := range want.Store {
		r.must(r.App(r.primaryOf(key)).store.Write(ctx, key, []byte(value)))
	}
	r.must(app.deposit(ctx, "new", 1))

	r.AdvanceTime(fixtureTTL)
	isExpired := func(key string) bool { return strings.HasSuffix(key, "/expiring") }
	want = *want.clone()
	maps.DeleteFunc(want.Notes, func(key, _ string) bool { return isExpired(key) })
	maps.DeleteFunc(want.Sessions, func(key string, _ []byte) bool { return isExpired(key) })
	want.Balances["new"] = 1
	r.checkContents(want)

	for name, token := range r.record.Tokens {
		held, err := app.locks.Lock(ctx, name)
		r.must(err)
		if held.Token() <= token {
			r.t.Errorf("the token of the lock %s went from %d to %d", name, token, held.Token())
		}
		r.must(held.Unlock(ctx))
	}
}

// checkContents checks that all replicas have exactly this data, and that the cluster reports no loss.
func (r fixtureReader) checkContents(want fixtureContents) {
	r.t.Helper()
	r.WaitHealthy()
	t := r.Node(1).Snapshot()
	got := r.readTables()
	got.HealAfter, got.CustomData = t.Settings.HealAfter, map[string]string{}
	for _, datum := range t.Data {
		got.CustomData[datum.Key] = string(datum.Value)
	}
	r.compare(got, want, "HealAfter", "CustomData", "Orders", "Notes", "Sessions")
	r.checkLedgers(want.Balances)
	for _, p := range t.Partitions {
		r.checkStore(p, want.Store)
		if p.Losses > 0 {
			r.t.Errorf("%s reports a loss", p.ID)
		}
	}
	if event := r.loss.Load(); event != nil {
		r.t.Errorf("got the event %q", event)
	}
	report, err := replica.Verify(r.t.Context(), r.Node(1), nil)
	if err != nil || len(report.Findings) > 0 || len(report.UncomparedMachines) > 0 {
		r.t.Errorf("got %+v, %v; want intact and equal replicas", report, err)
	}
	if health := r.Node(1).Health(); health.Status != clusterkit.Healthy {
		r.t.Errorf("the cluster has problems: %v", health.Problems)
	}
}

// compare compares the named fields.
func (r fixtureReader) compare(got, want fixtureContents, fields ...string) {
	r.t.Helper()
	for _, field := range fields {
		got, want := reflect.ValueOf(got).FieldByName(field), reflect.ValueOf(want).FieldByName(field)
		if !reflect.DeepEqual(got.Interface(), want.Interface()) {
			r.t.Errorf("%s:\n got %v\nwant %v", field, got, want)
		}
	}
}

func (r fixtureReader) readTables() fixtureContents {
	app := r.App(1)
	return fixtureContents{
		Orders: scanFixture(r.t, app.orders), Notes: scanFixture(r.t, app.notes),
		Sessions: scanFixture(r.t, app.sessions),
	}
}

// scanFixture returns the rows of a table, and checks their TTLs.
func scanFixture[V any](t *testing.T, table *replica.Table[V]) map[string]V {
	rows := make(map[string]V)
	for entry, err := range table.Scan(t.Context(), "") {
		mustSucceed(t, err)
		rows[entry.Key] = entry.Value
		var most time.Duration
		if strings.HasSuffix(entry.Key, "/expiring") {
			most = fixtureTTL
		}
		if entry.TTL > most || entry.TTL < most*9/10 {
			t.Errorf("%s in %s has the TTL %v, want about %v", entry.Key, table.Name(), entry.TTL, most)
		}
	}
	return rows
}

func (r fixtureReader) checkLedgers(want map[string]int) {
	r.t.Helper()
	for name, ledger := range r.App(1).ledgers {
		partitions, err := ledger.balances.AskAll(r.t.Context(), struct{}{})
		r.must(err)
		got := make(map[string]int)
		for _, balances := range partitions {
			for key, cents := range balances {
				got[key] += cents // A key that a split has left in both halves counts twice.
			}
		}
		if !maps.Equal(got, want) {
			r.t.Errorf("%s:\n got %v\nwant %v", name, got, want)
		}
	}
}

func (r fixtureReader) database(node int) *fixtureDatabase {
	return r.App(node).store.(*fixtureDatabase)
}

// checkStore checks that each replica of a partition has its share of the rows.
func (r fixtureReader) checkStore(p *topology.Partition, rows map[string]string) {
	r.t.Helper()
	want := maps.Clone(rows)
	maps.DeleteFunc(want, func(key, _ string) bool {
		owner, err := r.Node(1).GetPartition(key)
		r.must(err)
		return owner.Index != p.Index
	})
	for _, i := range r.Running() {
		if got := r.database(i).rows(p.Index); p.Replica(r.Node(i).GetMyNodeID()) != nil && !maps.Equal(got, want) {
			r.t.Errorf("the store of node %d in %s:\n got %v\nwant %v", i, p.ID, got, want)
		}
	}
}
