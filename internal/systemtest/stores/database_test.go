package stores

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/memdb"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/store"
)

var (
	errBroken = errors.New("the database is broken")
	errDead   = errors.New("the process has ended")
)

// condition says how a database fails.
type condition string

const (
	sound    condition = ""
	down     condition = "down"               // Every method fails.
	flaky    condition = "flaky"              // Some calls fail, after any part of their work.
	hanging  condition = "hanging"            // Every method waits.
	slow     condition = "slow"               // Every method takes 300 ms more.
	readOnly condition = "read-only"          // Apply and Load fail, as on a full disk.
	noReply  condition = "losing its replies" // Apply stores its changes and then fails, as after a broken commit.
)

// database outlives the processes of its node.
type database struct {
	memdb.DB
	// isReplaced says that a fault has replaced the contents, and that the node may not have noticed yet.
	isReplaced atomic.Bool

	mu        sync.Mutex
	condition condition
	loaded    []int // the partition of each call of Load
}

func (d *database) is(c condition) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.condition == c
}

func (d *database) setCondition(c condition) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.condition = c
}

func (d *database) replace(c memdb.Contents) {
	d.isReplaced.Store(true)
	d.Replace(c)
}

// takeLoaded returns the partitions that the database has loaded since the last call.
func (d *database) takeLoaded() (partitions []int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	partitions, d.loaded = d.loaded, nil
	return partitions
}

// process is one run of a node, and the backend of its store. It is as careless as the contract allows: Save scans in
// pages, Load deletes long before it inserts, and an Apply that fails may have stored any of its first changes.
type process struct {
	*database
	world *world
	node  *clusterkit.ClusterKit
	store *store.Store
	// isDead keeps the goroutines of a killed node away from the database. A real process would have none left.
	isDead   atomic.Bool
	changing sync.Map // the running call of Apply, Load or Drop, by partition
}

// roundTrip lets time pass, and returns the error that the database's condition causes.
func (p *process) roundTrip(d time.Duration) error {
	time.Sleep(d)
	for p.is(hanging) && !p.isDead.Load() {
		time.Sleep(100 * time.Millisecond)
	}
	if p.is(slow) {
		time.Sleep(300 * time.Millisecond)
	}
	switch {
	case p.isDead.Load():
		return errDead
	case p.is(down), p.hasGlitch():
		return errBroken
	}
	return nil
}

func (p *process) hasGlitch() bool { return p.is(flaky) && rand.N(6) == 0 }

// claim fails the test if another call changes one of the partitions before release.
func (p *process) claim(method string, partitions ...int) (release func()) {
	for _, partition := range partitions {
		if other, overlaps := p.changing.LoadOrStore(partition, method); overlaps {
			p.world.failf("%s overlaps %s in partition-%d on %s", method, other, partition, p.node.GetMyNodeID())
		}
	}
	return func() {
		for _, partition := range partitions {
			p.changing.Delete(partition)
		}
	}
}

func (p *process) logf(format string, args ...any) {
	p.world.logf("the database of "+p.node.GetMyNodeID()+" "+format, args...)
}

func (p *process) Apply(_ context.Context, changes []store.Change) error {
	partitions := make(map[int]bool)
	for _, c := range changes {
		partitions[c.Partition] = true
	}
	defer p.claim("Apply", slices.Collect(maps.Keys(partitions))...)()
	if err := p.roundTrip(rand.N(p.world.applyTime)); err != nil {
		return err
	}
	if p.is(readOnly) {
		return errBroken
	}
	for _, c := range changes {
		p.Set(c.Partition, c.Key, string(c.Data))
		p.logf("sets %s in partition-%d to %q", c.Key, c.Partition, unpadded(string(c.Data)))
		if p.hasGlitch() {
			return errBroken
		}
	}
	if time.Sleep(rand.N(p.world.applyTime)); p.is(noReply) {
		return errBroken
	}
	return nil
}

// Save takes one half of the time of a copy, and Load the other.
func (p *process) Save(ctx context.Context, partition int, to io.Writer) error {
	const pages = 4
	keys := slices.Sorted(maps.Keys(p.Partition(partition)))
	for page := range pages {
		rows := make(map[string]string)
		for _, key := range keys[page*len(keys)/pages : (page+1)*len(keys)/pages] {
			rows[key] = p.Get(partition, key)
		}
		if err := json.NewEncoder(to).Encode(rows); err != nil {
			return err
		}
		if err := p.work(ctx, p.world.copyTime()/2/pages); err != nil {
			return err
		}
	}
	return nil
}

func (p *process) Load(ctx context.Context, partition int, from io.Reader) error {
	defer p.claim("Load", partition)()
	if err := p.roundTrip(time.Millisecond); err != nil {
		return err
	}
	if p.is(readOnly) {
		return errBroken
	}
	p.mu.Lock()
	p.loaded = append(p.loaded, partition)
	p.mu.Unlock()
	p.Clear(partition)
	p.logf("begins to load partition-%d", partition)
	if err := p.work(ctx, p.world.copyTime()/2); err != nil {
		return err
	}
	for pages := json.NewDecoder(from); pages.More(); {
		var rows map[string]string
		if err := pages.Decode(&rows); err != nil {
			return err
		}
		for key, value := range rows {
			p.Set(partition, key, value)
		}
	}
	p.logf("has loaded partition-%d", partition)
	return nil
}

// work is a long query, which ends with its context.
func (p *process) work(ctx context.Context, d time.Duration) error {
	if !wakeup.Sleep(ctx, d) {
		return ctx.Err()
	}
	return p.roundTrip(0)
}

func (p *process) Drop(_ context.Context, partition int) error {
	defer p.claim("Drop", partition)()
	if err := p.roundTrip(p.world.applyTime); err != nil {
		return err
	}
	p.Clear(partition)
	p.logf("drops partition-%d", partition)
	return nil
}

// Split ignores the condition of the database, because an error would stop the node.
func (p *process) Split(_ context.Context, s clusterkit.Split) error {
	for key := range p.Partition(s.From) {
		if time.Sleep(5 * time.Millisecond); p.isDead.Load() {
			return errDead
		}
		if value := p.Get(s.From, key); s.Moves(key) {
			p.Set(s.Into, key, value)
			p.Set(s.From, key, "")
		}
	}
	p.logf("has split partition-%d", s.From)
	return nil
}

func (p *process) Bookmark(ctx context.Context) (string, error) {
	if err := p.roundTrip(time.Millisecond); err != nil {
		return "", err
	}
	return p.DB.Bookmark(ctx)
}

func (p *process) SwapBookmark(ctx context.Context, old, next string) error {
	if err := p.roundTrip(time.Millisecond); err != nil {
		return err
	}
	return p.DB.SwapBookmark(ctx, old, next)
}

// query is the program's own read. isTrusted is false if the database has lost its bookmark.
func (p *process) query(partition int, key string) (value string, isTrusted bool, err error) {
	if err := p.roundTrip(rand.N(time.Millisecond)); err != nil {
		return "", false, err
	}
	value, hasBookmark := p.Query(partition, key)
	return value, hasBookmark || p.world.inDataDir, nil
}
