package main

// This file adds a database behind package store to fixtureApp. internal/lab/fixtures compiles it with the commits that
// have that package.

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/store"
)

const fixtureDatabaseFile = "database.json"

// fixtureDatabase is a store.Backend that rewrites one file after each change.
type fixtureDatabase struct {
	*store.Store
	path  string
	gate  *fixtureGate
	loads atomic.Int32

	mu   sync.Mutex
	file fixtureDatabaseContents
}

type fixtureDatabaseContents struct {
	Bookmark   string
	Partitions map[int]map[string]string
}

// setUpFixtureNode is the fixtureSetup of a commit with package store.
func setUpFixtureNode(c *fixtureCluster, node *clusterkit.ClusterKit, app *fixtureApp) {
	d := &fixtureDatabase{path: filepath.Join(clustertest.DataDir(node), fixtureDatabaseFile), gate: c.gate}
	d.file.Partitions = map[int]map[string]string{}
	c.must(loadFixtureJSON(d.path, &d.file))
	var err error
	d.Store, err = store.New(node, d, store.Options{})
	c.must(err)
	app.store = d
	// By default, clustertest gives each start of each node another build.
	attach.Of(node).Tables().(interface{ SetBuild(uint64) }).SetBuild(c.build)
}

func (d *fixtureDatabase) change(f func()) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	f()
	return saveFixtureJSON(d.path, d.file)
}

// put requires d.mu.
func (d *fixtureDatabase) put(partition int, key, value string) {
	if d.file.Partitions[partition] == nil {
		d.file.Partitions[partition] = map[string]string{}
	}
	d.file.Partitions[partition][key] = value
}

func (d *fixtureDatabase) rows(partition int) map[string]string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return maps.Clone(d.file.Partitions[partition])
}

func (d *fixtureDatabase) Apply(_ context.Context, changes []store.Change) error {
	return d.change(func() {
		for _, change := range changes {
			d.put(change.Partition, change.Key, string(change.Data))
		}
	})
}

func (d *fixtureDatabase) Save(_ context.Context, partition int, to io.Writer) error {
	return json.NewEncoder(to).Encode(d.rows(partition))
}

// Load is not atomic, so a crash at the gate leaves the partition empty.
func (d *fixtureDatabase) Load(ctx context.Context, partition int, from io.Reader) error {
	d.loads.Add(1)
	if err := d.Drop(ctx, partition); err != nil {
		return err
	}
	d.gate.pass(fmt.Sprint("load ", partition))
	var rows map[string]string
	if err := json.NewDecoder(from).Decode(&rows); err != nil {
		return err
	}
	return d.change(func() { d.file.Partitions[partition] = rows })
}

func (d *fixtureDatabase) Drop(_ context.Context, partition int) error {
	return d.change(func() { delete(d.file.Partitions, partition) })
}

func (d *fixtureDatabase) Split(_ context.Context, s clusterkit.Split) error {
	d.gate.pass(fmt.Sprint("split ", s.From))
	return d.change(func() {
		for key, value := range d.file.Partitions[s.From] {
			if s.Moves(key) {
				d.put(s.Into, key, value)
				delete(d.file.Partitions[s.From], key)
			}
		}
	})
}

func (d *fixtureDatabase) Bookmark(context.Context) (string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.file.Bookmark, nil
}

func (d *fixtureDatabase) SwapBookmark(_ context.Context, old, next string) error {
	return d.change(func() {
		if d.file.Bookmark == old {
			d.file.Bookmark = next
		}
	})
}
