package salvage

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/sstables"
)

// Exciser replaces spans of a store, whatever damage is in or next to them.
type Exciser struct {
	dir     *sstables.Dir
	tracker *Tracker
	store   Store
	// searchBytes limits how much a quarantine reads of the sstables that are older than the damage.
	searchBytes int64
	// running is the check of the excise that pebble is working on, or nil.
	running atomic.Pointer[exciseCheck]
}

// NewExciser returns the Exciser of a store. Writes wait during a quarantine, so it searches at most searchBytes of
// older sstables for values that are still current.
func NewExciser(tracker *Tracker, store Store, searchBytes int64) *Exciser {
	return &Exciser{dir: tracker.dir, tracker: tracker, store: store, searchBytes: searchBytes}
}

// Replace replaces a span with the sstables at paths, atomically and durably, and clears its damage. The missing parts
// of the span become holes instead. It first quarantines each defect that pebble would have to cut.
func (x *Exciser) Replace(ctx context.Context, span kv.Span, paths []string, missing []kv.Span) error {
	unlock, err := x.store.Lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	replace := func(check *exciseCheck) error {
		if err := x.addMissing(ctx, missing); err != nil {
			return err
		}
		if err := x.ingest(check, paths); err != nil {
			return err
		}
		for _, complete := range span.SubtractAll(missing) {
			if err := x.tracker.clearDamage(complete); err != nil {
				return err
			}
		}
		return nil
	}
	for {
		obstacle, err := x.tryExcise(ctx, span, replace)
		if err != nil || obstacle.IsEmpty() {
			return err
		}
		if err := x.quarantine(ctx, obstacle); err != nil {
			return err
		}
	}
}

// tryExcise fences the span and calls excise, unless an excise of the span would read a bad block. In that case, it
// returns the extent of the defect. The check follows the flush, which may take long. It requires Store.Lock.
func (x *Exciser) tryExcise(
	ctx context.Context, span kv.Span, excise func(*exciseCheck) error,
) (obstacle kv.Span, err error) {
	err = x.store.Fence(ctx, span, func() (err error) {
		check := &exciseCheck{span: span, blocks: make(map[uint64][]int64)}
		obstacle, err = x.findObstacle(check)
		if err != nil || !obstacle.IsEmpty() {
			return err
		}
		return excise(check)
	})
	return obstacle, err
}

// findObstacle returns the extent of a defect that an excise would read, or an empty span. It fills in the check.
func (x *Exciser) findObstacle(check *exciseCheck) (kv.Span, error) {
	span := check.span
	infos, err := x.dir.Overlapping(span)
	if err != nil {
		return kv.Span{}, err
	}
	for _, t := range infos {
		if span.Covers(t.Span) {
			continue
		}
		err := x.dir.Read(t, func(reader *sstables.Reader) error {
			err := reader.CheckExcise(span)
			if err == nil {
				check.blocks[t.Number] = reader.Offsets()
			}
			return err
		})
		if err == nil && !x.tracker.hasDefect(t.Path) {
			continue
		}
		if err := x.tracker.inspect(t.Path); err != nil {
			return kv.Span{}, err
		}
		for _, d := range x.tracker.Current().defects {
			if d.IsIn(t) && span.Touches(d.Extent) && !span.Covers(d.Extent) {
				return d.Extent, nil
			}
		}
	}
	return kv.Span{}, nil
}

// ingest excises the span of a check, and adds the files.
func (x *Exciser) ingest(check *exciseCheck, paths []string) error {
	x.running.Store(check)
	defer x.running.Store(nil)
	return x.store.Ingest(check.span, paths)
}

// exciseCheck records what findObstacle has read in preparation for an excise. It does not change once ingest has
// published it.
//
// To remove [c, f) from an sstable with the keys a to z, pebble seeks to c and to f. It takes a failed seek for the end
// of the sstable, and would then drop a and b, or f to z (scripts/dependencies/pebble-excise-read-error.sh). The store
// has just made the same seeks, so that can only happen if a block goes bad in between. The store then fails, before
// pebble can write the result to its manifest.
//
// Pebble does not tell its file system on whose behalf it reads. A scan that meets a bad block at m during the excise
// must not stop the store, so the store judges a failed read by its block.
type exciseCheck struct {
	span kv.Span
	// blocks has the offsets that the seeks have read in each sstable whose check has succeeded.
	blocks map[uint64][]int64
}

// mayRead reports whether the excise may depend on the block of an sstable at an offset. An sstable that a flush or a
// compaction has added since the check may be read anywhere.
func (c *exciseCheck) mayRead(t sstables.Info, offset int64) bool {
	if !c.span.Overlaps(t.Span) || c.span.Covers(t.Span) {
		return false
	}
	offsets, checked := c.blocks[t.Number]
	return !checked || slices.Contains(offsets, offset)
}

// ReadFailed fails the store if a running excise may depend on the block at an offset of an sstable. The file system
// must call it before it returns the error of a read to pebble.
func (x *Exciser) ReadFailed(path string, offset int64, cause error) {
	check := x.running.Load()
	if check == nil {
		return
	}
	needed, err := x.dir.List(func(t sstables.Info) bool { return t.Path == path && check.mayRead(t, offset) })
	if err != nil || len(needed) > 0 {
		_ = x.store.Fail(cause)
	}
}
