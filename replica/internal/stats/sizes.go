package stats

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
)

const (
	// sizeWait is how long a scrape or a report waits for new estimates. It then uses the previous ones.
	sizeWait = 500 * time.Millisecond
	// Estimates are reused for minSizeAge, or for sizeAgeFactor times as long as they took to compute.
	// Frequent scrapes therefore cost at most 2 % of one core.
	minSizeAge    = time.Second
	sizeAgeFactor = 50
	// maxSizeAge is the age from which a report says that the estimate of a partition that has changed is outdated.
	maxSizeAge = 5 * time.Second
)

// refresher lets concurrent callers share one run of a function that updates a cache.
type refresher struct {
	mu sync.Mutex
	// done is closed when the running function has returned. It is nil if none runs.
	done    chan struct{}
	expires time.Time
}

// await returns when the cache is current or ctx is done. If necessary, it calls refresh on a goroutine of the
// group. The result of refresh is how long the cache stays current.
func (f *refresher) await(ctx context.Context, group *wakeup.TaskGroup, refresh func() time.Duration) {
	f.mu.Lock()
	if f.done == nil && !time.Now().Before(f.expires) {
		if group.Go(func() { f.finish(refresh()) }) {
			f.done = make(chan struct{})
		}
	}
	done := f.done
	f.mu.Unlock()
	if done == nil {
		return
	}
	select {
	case <-done:
	case <-ctx.Done():
	}
}

func (f *refresher) finish(validFor time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.expires = time.Now().Add(validFor)
	close(f.done)
	f.done = nil
}

// expire makes the next await refresh the cache.
func (f *refresher) expire() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.expires = time.Time{}
}

// sizeCache holds size estimates for the partitions that this node is the primary of. The node reads storage
// for them only when a scrape or a report needs them.
type sizeCache struct {
	refresher refresher

	mu         sync.Mutex
	partitions map[int]partitionSize
}

// partitionSize is the size of the tables in one state of a partition. It is immutable once it is cached.
type partitionSize struct {
	span    kv.Span
	applied replog.Position
	catalog []*topology.Table
	tables  map[tableID]tablestate.Size
	// checked is the last time at which the partition was known to be in this state.
	checked time.Time
}

// hasStateOf reports whether the partition has not changed between two sizes.
func (s partitionSize) hasStateOf(other partitionSize) bool {
	return s.applied == other.applied && slices.Equal(s.catalog, other.catalog)
}

// isOutdated reports whether s may lack the writes of more than maxSizeAge before current.
func (s partitionSize) isOutdated(current partitionSize) bool {
	return !s.hasStateOf(current) && current.checked.Sub(s.checked) > maxSizeAge
}

// get returns the estimate for a partition, unless a split has changed its span.
func (c *sizeCache) get(index int, span kv.Span) (partitionSize, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	size, ok := c.partitions[index]
	return size, ok && bytes.Equal(size.span.End, span.End)
}

func (c *sizeCache) put(index int, size partitionSize) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.partitions == nil {
		c.partitions = make(map[int]partitionSize)
	}
	c.partitions[index] = size
}

// retain removes the estimates of all other partitions.
func (c *sizeCache) retain(primaries map[int]partitionSize) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.partitions, func(index int, _ partitionSize) bool {
		_, ok := primaries[index]
		return !ok
	})
}

// primaryPartitions returns the partitions that this node is the primary of, by index and without their tables.
func (r *Reporter) primaryPartitions() (primaries map[int]partitionSize) {
	t, now := r.host.Topology(), time.Now()
	r.server.Inspect(func(e *engine.Engine) {
		open := e.Replication.OpenPrimaries()
		primaries = make(map[int]partitionSize, len(open))
		for _, p := range open {
			primaries[p.Index()] = partitionSize{
				span: e.Replication.Layout().Span(p.Index()), applied: p.Applied().Position,
				catalog: measurableTables(e, t, p.Index()), checked: now,
			}
		}
	})
	return primaries
}

// measurableTables returns the tables of t, except those under whose name a partition still stores a dropped table.
func measurableTables(e *engine.Engine, t *topology.Topology, partition int) []*topology.Table {
	uncleared := make(map[*topology.Table]bool)
	for _, dropped := range e.Tables.MissingDrops(t, partition) {
		if successor := t.Table(dropped.Name); successor != nil && successor.Storage == "" {
			uncleared[successor] = true
		}
	}
	if len(uncleared) == 0 {
		return t.Tables
	}
	return slices.DeleteFunc(slices.Clone(t.Tables), func(table *topology.Table) bool { return uncleared[table] })
}

// partitionSizes returns the estimates for the partitions that this node is the primary of, by index and table.
// A partition is missing until its first estimate is complete, and lacks the tables that have no records in it.
// The caller must not modify the inner maps.
// areOutdated means that a partition is missing, or that its estimate is outdated.
func (r *Reporter) partitionSizes() (sizes map[int]map[tableID]tablestate.Size, areOutdated bool) {
	primaries := r.primaryPartitions()
	for index, current := range primaries {
		if cached, ok := r.sizes.get(index, current.span); !ok || !slices.Equal(cached.catalog, current.catalog) {
			r.sizes.refresher.expire() // Otherwise a table would appear too small after a failover or a restore.
			break
		}
	}
	ctx, cancel := context.WithTimeout(r.tasks.Context(), sizeWait)
	defer cancel()
	r.sizes.refresher.await(ctx, r.tasks, func() time.Duration { return r.estimateSizes(primaries) })

	sizes = make(map[int]map[tableID]tablestate.Size, len(primaries))
	for index, current := range primaries {
		size, ok := r.sizes.get(index, current.span)
		if ok {
			sizes[index] = size.tables
		}
		areOutdated = areOutdated || !ok || size.isOutdated(current)
	}
	return sizes, areOutdated
}

// estimateSizes updates the estimates of the partitions that have changed. It returns how long to reuse them.
func (r *Reporter) estimateSizes(primaries map[int]partitionSize) time.Duration {
	started := time.Now()
	r.sizes.retain(primaries)
	for index, current := range primaries {
		cached, ok := r.sizes.get(index, current.span)
		if ok && cached.hasStateOf(current) {
			current.tables = cached.tables
			r.sizes.put(index, current)
			continue
		}
		current.tables = make(map[tableID]tablestate.Size)
		for _, table := range tablestate.OmitEmptyTables(r.server.Storage(), current.span, current.catalog) {
			size, err := tablestate.EstimateSize(r.server.Storage(), current.span, table.StorageName())
			if errors.Is(err, kv.ErrDamaged) {
				continue // The other tables and partitions still get their estimates.
			}
			if err != nil {
				return minSizeAge // The storage is closed or has failed, so the node is stopping.
			}
			current.tables[idOf(table)] = size
		}
		r.sizes.put(index, current)
	}
	return max(minSizeAge, sizeAgeFactor*time.Since(started))
}

// sumByTable adds up a result of partitionSizes.
func sumByTable(partitions map[int]map[tableID]tablestate.Size) map[tableID]tablestate.Size {
	sums := make(map[tableID]tablestate.Size)
	for _, tables := range partitions {
		for id, size := range tables {
			sums[id] = sums[id].Plus(size)
		}
	}
	return sums
}
