// Package memdb is a database in memory for the tests of package store. A test adds faults with [DB.Intercept], or
// embeds the database and replaces some of its methods.
package memdb

import (
	"context"
	"encoding/json"
	"io"
	"maps"
	"sync"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/store"
)

var (
	_ store.Backend    = (*DB)(nil)
	_ store.Bookmarker = (*DB)(nil)
	_ store.Splitter   = (*DB)(nil)
)

// DB stands for a database server, so it outlives the processes of its node. The zero value is empty. Its methods may
// be called concurrently.
type DB struct {
	// Loads counts the calls of Load that the interceptor has let pass.
	Loads       atomic.Int64
	interceptor atomic.Pointer[Interceptor]

	mu       sync.Mutex
	contents Contents
}

// Contents is what a database holds.
type Contents struct {
	// Rows has the values by partition and key.
	Rows     map[int]map[string]string
	Bookmark string
}

func (c Contents) clone() Contents {
	clone := Contents{Rows: make(map[int]map[string]string), Bookmark: c.Bookmark}
	for partition, rows := range c.Rows {
		clone.Rows[partition] = maps.Clone(rows)
	}
	return clone
}

// setRows replaces a partition.
func (c *Contents) setRows(partition int, rows map[string]string) {
	if c.Rows == nil {
		c.Rows = make(map[int]map[string]string)
	}
	c.Rows[partition] = rows
}

func (c *Contents) set(partition int, key, value string) {
	if c.Rows[partition] == nil {
		c.setRows(partition, make(map[string]string))
	}
	if c.Rows[partition][key] = value; value == "" {
		delete(c.Rows[partition], key)
	}
}

// Interceptor runs before each method that package store calls, and can make it fail, panic or wait. Only Apply has
// changes. The partition is -1 for Apply and for the bookmark.
type Interceptor func(ctx context.Context, method string, partition int, changes []store.Change) error

// Intercept replaces the interceptor.
func (d *DB) Intercept(f Interceptor) { d.interceptor.Store(&f) }

// Repair removes the interceptor.
func (d *DB) Repair() { d.interceptor.Store(nil) }

func (d *DB) intercept(ctx context.Context, method string, partition int, changes []store.Change) error {
	if f := d.interceptor.Load(); f != nil {
		return (*f)(ctx, method, partition, changes)
	}
	return nil
}

func (d *DB) locked(f func(c *Contents)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f(&d.contents)
}

// Dump returns a copy of the contents.
func (d *DB) Dump() (dump Contents) {
	d.locked(func(c *Contents) { dump = c.clone() })
	return dump
}

// Replace gives the database a copy of other contents, like an operator who restores a dump.
func (d *DB) Replace(dump Contents) { d.locked(func(c *Contents) { *c = dump.clone() }) }

// Partition returns a copy of the rows of a partition.
func (d *DB) Partition(partition int) (rows map[string]string) {
	d.locked(func(c *Contents) { rows = maps.Clone(c.Rows[partition]) })
	return rows
}

// Get returns "" for a key that is absent.
func (d *DB) Get(partition int, key string) string {
	value, _ := d.Query(partition, key)
	return value
}

// Query is Get, and also reports whether the database had a bookmark at that moment.
func (d *DB) Query(partition int, key string) (value string, hasBookmark bool) {
	d.locked(func(c *Contents) { value, hasBookmark = c.Rows[partition][key], c.Bookmark != "" })
	return value, hasBookmark
}

// Set deletes the key if the value is "".
func (d *DB) Set(partition int, key, value string) {
	d.locked(func(c *Contents) { c.set(partition, key, value) })
}

// Store is Apply without the interceptor.
func (d *DB) Store(changes []store.Change) {
	d.locked(func(c *Contents) {
		for _, change := range changes {
			c.set(change.Partition, change.Key, string(change.Data))
		}
	})
}

// Clear is Drop without the interceptor.
func (d *DB) Clear(partition int) { d.locked(func(c *Contents) { delete(c.Rows, partition) }) }

// Apply implements store.Backend. A change without data deletes its key.
func (d *DB) Apply(ctx context.Context, changes []store.Change) error {
	if err := d.intercept(ctx, "Apply", -1, changes); err != nil {
		return err
	}
	d.Store(changes)
	return nil
}

// Save implements store.Backend. It calls the interceptor last, so the changes during a pause are not in the copy.
func (d *DB) Save(ctx context.Context, partition int, to io.Writer) error {
	if err := json.NewEncoder(to).Encode(d.Partition(partition)); err != nil {
		return err
	}
	return d.intercept(ctx, "Save", partition, nil)
}

// Load implements store.Backend. It is as careless as the contract allows, and ignores the errors of its input.
func (d *DB) Load(ctx context.Context, partition int, from io.Reader) error {
	if err := d.intercept(ctx, "Load", partition, nil); err != nil {
		return err
	}
	d.Loads.Add(1)
	var rows map[string]string
	_ = json.NewDecoder(from).Decode(&rows)
	d.locked(func(c *Contents) { c.setRows(partition, rows) })
	return nil
}

// Drop implements store.Backend.
func (d *DB) Drop(ctx context.Context, partition int) error {
	if err := d.intercept(ctx, "Drop", partition, nil); err != nil {
		return err
	}
	d.Clear(partition)
	return nil
}

// Split implements store.Splitter.
func (d *DB) Split(ctx context.Context, s clusterkit.Split) error {
	if err := d.intercept(ctx, "Split", s.From, nil); err != nil {
		return err
	}
	d.locked(func(c *Contents) {
		for key, value := range c.Rows[s.From] {
			if s.Moves(key) {
				c.set(s.Into, key, value)
				delete(c.Rows[s.From], key)
			}
		}
	})
	return nil
}

// Bookmark implements store.Bookmarker.
func (d *DB) Bookmark(ctx context.Context) (bookmark string, _ error) {
	if err := d.intercept(ctx, "Bookmark", -1, nil); err != nil {
		return "", err
	}
	d.locked(func(c *Contents) { bookmark = c.Bookmark })
	return bookmark, nil
}

// SwapBookmark implements store.Bookmarker.
func (d *DB) SwapBookmark(ctx context.Context, old, next string) error {
	if err := d.intercept(ctx, "SwapBookmark", -1, nil); err != nil {
		return err
	}
	d.locked(func(c *Contents) {
		if c.Bookmark == old {
			c.Bookmark = next
		}
	})
	return nil
}
