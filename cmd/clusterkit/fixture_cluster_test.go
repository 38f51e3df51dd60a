package main

// This file fills a cluster, and stores its files with a record of what a reader must find in them. The nodes and the
// CLI run in virtual time on an in-memory network, so a fixture depends on no date and no port.
// internal/lab/fixtures compiles it with other commits, so it uses only fixture_app_test.go.

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net"
	"os"
	"path"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/auth/localauth"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

const (
	fixtureSuffix = ".tar.zst"
	// A fixture has these files, and the DataDirs under the addresses of their nodes.
	fixtureRecordFile = "want.json"
	fixtureBackupFile = "backup"
	fixtureArchiveDir = "archive"

	// fixtureKeys is the number of keys in a group. It is high enough for each partition to have some.
	fixtureKeys = 24
	// fixtureTTL is much longer than the virtual time that a writer and a reader take together.
	fixtureTTL = time.Hour
	// fixtureHeadStart puts the writer's fencing tokens ahead of those that a reader's new cluster starts with.
	fixtureHeadStart = 10 * time.Second
)

var fixturesDir = flag.String("fixtures", "", "write the fixtures of this commit to a `directory`")

// fixtureRecord says what a reader must find in a fixture. Released fixtures have its JSON form, so only add fields.
type fixtureRecord struct {
	Written        time.Time
	ClusterVersion int
	// Partitions is their number once a split has finished.
	Partitions int
	// IsSplitAbortable reports whether the split has begun and is not committed.
	IsSplitAbortable bool `json:",omitempty"`
	// Stored is in the DataDirs, and Restored in the backup or in the archive at the moment At.
	Stored, Restored *fixtureContents `json:",omitempty"`
	At               time.Time        `json:",omitzero"`
	// HasStoreBackup reports whether a restore replaces the store.
	HasStoreBackup bool `json:",omitempty"`
	// HasStopped reports whether the nodes have stopped cleanly, so that the store needs no copy.
	HasStopped bool `json:",omitempty"`
	// Move is the move in progress.
	Move *fixtureMove `json:",omitempty"`
	// Groups are the arguments of writeTables, which are also its idempotency keys.
	Groups []string
	// Tokens has the last fencing token of each lock, and Revisions the revision of each order.
	Tokens, Revisions map[string]uint64
}

type fixtureMove struct {
	Partition int
	From, To  string
}

// fixtureContents is all data of a cluster.
type fixtureContents struct {
	HealAfter  time.Duration
	CustomData map[string]string
	Orders     map[string]fixtureOrder
	// Notes and Sessions expire after fixtureTTL if their key ends in "/expiring".
	Notes    map[string]string
	Sessions map[string][]byte
	// Balances is the state of each of the two ledgers.
	Balances map[string]int
	Store    map[string]string
}

func (c fixtureContents) clone() *fixtureContents {
	return &fixtureContents{
		c.HealAfter, maps.Clone(c.CustomData), maps.Clone(c.Orders), maps.Clone(c.Notes), maps.Clone(c.Sessions),
		maps.Clone(c.Balances), maps.Clone(c.Store),
	}
}

// fixtureCluster runs fixtureApp.
type fixtureCluster struct {
	*clustertest.Cluster[fixtureApp]
	t    *testing.T
	gate *fixtureGate
	// build identifies the program's binary, which state machines notice.
	build uint64
	// dir has the backup or the archive.
	dir string
	// written follows from the calls that the writer has made, and never from reading the cluster.
	written fixtureContents
	record  fixtureRecord
}

// fixtureSetup adds to the program of a node before it starts.
type fixtureSetup func(c *fixtureCluster, node *clusterkit.ClusterKit, app *fixtureApp)

// newFixtureCluster starts a cluster. It must run in a bubble.
func newFixtureCluster(t *testing.T, nodes int, setup fixtureSetup, options ...clustertest.Option) *fixtureCluster {
	c := &fixtureCluster{t: t, gate: &fixtureGate{opened: make(chan struct{})}, build: 1, dir: t.TempDir()}
	c.record.Tokens, c.record.Revisions = map[string]uint64{}, map[string]uint64{}
	c.written = fixtureContents{
		CustomData: map[string]string{}, Orders: map[string]fixtureOrder{}, Notes: map[string]string{},
		Sessions: map[string][]byte{}, Balances: map[string]int{}, Store: map[string]string{},
	}
	c.Cluster = clustertest.NewCluster(t, nodes, func(node *clusterkit.ClusterKit) fixtureApp {
		c.must(replica.Configure(node, replica.NodeOptions{LogBytes: 32 << 20})) // This is the minimum.
		app := declareFixtureApp(node, c.gate)
		setup(c, node, &app)
		return app
	}, options...)
	t.Cleanup(func() { close(c.gate.opened) })
	return c
}

func (c *fixtureCluster) must(errs ...error) {
	c.t.Helper()
	if err := errors.Join(errs...); err != nil {
		c.t.Fatal(err)
	}
}

// await checks a condition after each step of virtual time. Nothing runs between the last check and the return.
func (c *fixtureCluster) await(what string, step time.Duration, condition func() bool) {
	c.t.Helper()
	const maxSteps = 2000
	for range maxSteps {
		synctest.Wait()
		if condition() {
			return
		}
		time.Sleep(step)
	}
	c.t.Fatalf("timed out waiting until %s", what)
}

type fixtureDialer func(ctx context.Context, network, addr string) (net.Conn, error)

// useDialer gives a parsed command another network.
func (a *apiClient) useDialer(dial fixtureDialer) { a.dial = dial }

// dial is like Cluster.Dial, which the oldest commits lack.
func (c *fixtureCluster) dial(ctx context.Context, _, addr string) (net.Conn, error) {
	return simnet.Of(c.Cluster).Host("10.0.2.1").DialContext(ctx, addr)
}

// runCLI runs a command line against the first node, and returns its standard output.
func (c *fixtureCluster) runCLI(ctx context.Context, dial fixtureDialer, args ...string) ([]byte, error) {
	var stdout bytes.Buffer
	parser, err := newParser(&stdout, io.Discard)
	if err != nil {
		return nil, err
	}
	command, err := parser.Parse(append(args, "--addr", "10.0.0.1:8080"))
	if err != nil {
		return nil, err
	}
	command.Selected().Target.Addr().Interface().(interface{ useDialer(fixtureDialer) }).useDialer(dial)
	err = command.Run(&env{ctx: ctx, stdout: &stdout, stderr: io.Discard, now: time.Now})
	return stdout.Bytes(), err
}

// write adds a group of keys to every feature.
func (c *fixtureCluster) write(group string) {
	ctx, node, app := c.t.Context(), c.Node(0), c.App(0)
	c.writeTables(group)
	c.written.HealAfter += 7 * time.Minute
	c.written.CustomData[group] = "value of " + group
	c.must(node.Admin().Configure(ctx, clusterkit.Settings{HealAfter: c.written.HealAfter}),
		node.CustomData().Set(ctx, group, []byte(c.written.CustomData[group])))

	released, err := app.locks.Lock(ctx, group+"/released")
	c.must(err)
	held, err := app.locks.Lock(ctx, group+"/held")
	c.must(err, released.Unlock(ctx))
	c.record.Tokens[group+"/released"], c.record.Tokens[group+"/held"] = released.Token(), held.Token()

	for i := 0; app.store != nil && i < fixtureKeys; i++ {
		key := fmt.Sprintf("%s/%02d", group, i)
		c.written.Store[key] = "row " + key
		c.must(c.App(c.primaryOf(key)).store.Write(ctx, key, []byte(c.written.Store[key])))
	}
}

// writeTables adds a group of keys to the tables and the state machines.
func (c *fixtureCluster) writeTables(group string) {
	ctx, app := c.t.Context(), c.App(0)
	for i := range fixtureKeys {
		key, account := fmt.Sprintf("%s/%02d", group, i), fmt.Sprintf("account/%02d", i)
		c.written.Orders[key] = fixtureOrder{key, []string{"tea", "milk"}, 1<<60 + int64(i), "urgent"}
		var revision uint64
		c.must(app.orders.Set(ctx, key, c.written.Orders[key], replica.ReturnRevision(&revision)))
		c.record.Revisions[key] = revision
		c.written.Balances[account] += i + 1
		c.must(app.deposit(ctx, account, i+1))
	}
	c.must(app.writeOnce(ctx, group),
		app.notes.Set(ctx, group+"/once", "second"),
		app.notes.Set(ctx, group+"/expiring", group, replica.WithTTL(fixtureTTL)),
		app.notes.Set(ctx, group+"/deleted", group),
		app.notes.Delete(ctx, group+"/deleted"),
		app.sessions.Set(ctx, group+"/expiring", []byte{0, 255}))
	c.written.Notes[group+"/once"], c.written.Notes[group+"/expiring"] = "second", group
	c.written.Sessions[group+"/expiring"] = []byte{0, 255}
	c.written.Balances[group+"/once"] = 1
	c.record.Groups = append(c.record.Groups, group)
}

// writeOnce makes the writes of a group that have an idempotency key.
func (a fixtureApp) writeOnce(ctx context.Context, group string) error {
	return errors.Join(a.notes.Set(ctx, group+"/once", "first", replica.WithIdempotencyKey(group)),
		a.deposit(ctx, group+"/once", 1, statemachine.WithIdempotencyKey(group)))
}

func (a fixtureApp) deposit(ctx context.Context, key string, cents int, options ...statemachine.ProposeOption) error {
	for _, ledger := range a.ledgers {
		if _, err := ledger.Propose(ctx, key, fixtureDeposit{cents}, options...); err != nil {
			return err
		}
	}
	return nil
}

// primaryOf returns the number of the key's primary.
func (c *fixtureCluster) primaryOf(key string) int {
	p, err := c.Node(0).GetPartition(key)
	c.must(err)
	return slices.IndexFunc(c.Running(), func(i int) bool { return c.Node(i).GetMyNodeID() == p.Primary })
}

// backUp runs "clusterkit backup", and returns the path of its output.
func (c *fixtureCluster) backUp() string {
	backup, err := c.runCLI(c.t.Context(), c.dial, "backup")
	name := filepath.Join(c.dir, fixtureBackupFile)
	c.must(err, os.WriteFile(name, backup, 0o600))
	c.record.Restored = c.written.clone()
	return name
}

// dataDirs returns the directory that has the DataDirs.
func (c *fixtureCluster) dataDirs() string { return filepath.Dir(c.DataDir(0)) }

// pack returns the fixture. The DataDirs of running nodes are as a crash of all would leave them.
func (c *fixtureCluster) pack() []byte {
	synctest.Wait()
	t := c.Node(0).Snapshot()
	c.record.Written, c.record.ClusterVersion = time.Now().UTC(), t.ClusterVersion
	c.record.Partitions = max(c.record.Partitions, len(t.Partitions))
	record, err := json.MarshalIndent(c.record, "", " ")
	c.must(err, os.WriteFile(filepath.Join(c.dir, fixtureRecordFile), record, 0o600))

	var packed bytes.Buffer
	options := []zstd.EOption{zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedFastest)}
	if *fixturesDir != "" { // This window reaches the same file of the previous node.
		options = append(options, zstd.WithEncoderLevel(zstd.SpeedBestCompression), zstd.WithWindowSize(64<<20))
	}
	compressor, err := zstd.NewWriter(&packed, options...)
	c.must(err)
	files := tar.NewWriter(compressor)
	c.must(addFixtureFiles(files, c.dir))
	if c.record.Stored != nil {
		c.must(addFixtureFiles(files, c.dataDirs()))
	}
	c.must(files.Close(), compressor.Close())
	return packed.Bytes()
}

// addFixtureFiles adds all that is below root, without times and owners.
func addFixtureFiles(files *tar.Writer, root string) error {
	tree := os.DirFS(root)
	return fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		// A node creates its token when it starts, and the repository should hold nothing that looks like a secret.
		if err != nil || name == "." || path.Base(name) == localauth.TokenFile {
			return err
		}
		if entry.IsDir() {
			return files.WriteHeader(&tar.Header{Name: name + "/", Mode: 0o700})
		}
		content, err := fs.ReadFile(tree, name)
		if err != nil {
			return err
		}
		if bytes.Contains(content, []byte(root)) {
			return fmt.Errorf("%s contains the path of the test's directory", name)
		}
		if err := files.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(len(content))}); err != nil {
			return err
		}
		_, err = files.Write(content)
		return err
	})
}

// A fixtureWriter brings a new cluster into one state, and returns the fixture.
type fixtureWriter struct {
	name  string
	nodes int
	write func(*fixtureCluster) []byte
}

// run returns nil if the commit cannot write this fixture.
func (w fixtureWriter) run(t *testing.T, setup fixtureSetup) (fixture []byte) {
	bubble.Test(t, func(t *testing.T) {
		time.Sleep(fixtureHeadStart)
		fixture = w.write(newFixtureCluster(t, w.nodes, setup))
	})
	return fixture
}

// saveFixtures runs the writers for the flag -fixtures.
func saveFixtures(t *testing.T, setup fixtureSetup, writers ...fixtureWriter) {
	if *fixturesDir == "" {
		t.Skip(`"make fixtures" runs this test`)
	}
	for _, w := range writers {
		t.Run(w.name, func(t *testing.T) {
			fixture := w.run(t, setup)
			if fixture == nil {
				t.Skip("this commit lacks the feature")
			}
			if err := os.WriteFile(filepath.Join(*fixturesDir, w.name+fixtureSuffix), fixture, 0o600); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// TestFixtures_SaveWithoutStore is for the commits before package store, of which only the backups must still open.
func TestFixtures_SaveWithoutStore(t *testing.T) {
	saveFixtures(t, func(*fixtureCluster, *clusterkit.ClusterKit, *fixtureApp) {},
		fixtureWriter{"backup", 3, writeBackupFixture},
		fixtureWriter{"refused", 1, func(c *fixtureCluster) []byte {
			c.write("first")
			c.must(c.Stop(0))
			c.record.Stored = &c.written
			return c.pack()
		}})
}

func writeBackupFixture(c *fixtureCluster) []byte {
	c.write("first")
	c.write("second")
	c.backUp()
	return c.pack()
}
