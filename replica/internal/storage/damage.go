package storage

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// paceBytes is how much Verify reads between two calls of its pace function.
const paceBytes = 64 << 10

// defect is a bad part of a live table. Its Span is empty if all keys remain readable, as with a bad filter.
// Defects are not stored, because pebble reports them again after a restart.
type defect struct {
	kv.DamageError
	// extent covers Span. An excise must either cover the extent or not touch it.
	extent kv.Span
	// tableSpan is the span that the table had when the defect was found.
	tableSpan kv.Span
}

func newDefect(t table, unreadable, extent kv.Span, cause error) defect {
	damage := kv.DamageError{Span: unreadable, File: t.path, Err: cause}
	return defect{DamageError: damage, extent: extent, tableSpan: t.span}
}

func (d defect) isIn(t table) bool {
	return t.path == d.File && (d.extent.IsEmpty() || t.span.Overlaps(d.extent))
}

// damageSet is an immutable description of all known damage.
type damageSet struct {
	defects []defect
	holes   []hole
	// unreadable has the spans of the defects and the holes, ordered by their start.
	unreadable []kv.DamageError
}

// check returns the first damage that overlaps the span, or nil.
func (s *damageSet) check(span kv.Span) error {
	for i := range s.unreadable {
		if s.unreadable[i].Span.Overlaps(span) {
			return &s.unreadable[i]
		}
	}
	return nil
}

// checkKey returns the first damage that contains the key, or nil.
func (s *damageSet) checkKey(key []byte) error {
	if len(s.unreadable) == 0 {
		return nil
	}
	return s.check(kv.KeySpan(key))
}

// defectsIn returns the defects that make keys of the span unreadable, ordered by their start.
func (s *damageSet) defectsIn(span kv.Span) []defect {
	defects := slices.DeleteFunc(slices.Clone(s.defects), func(d defect) bool { return !d.Span.Overlaps(span) })
	slices.SortFunc(defects, func(a, b defect) int { return compareDamage(a.DamageError, b.DamageError) })
	return defects
}

// damageTracker publishes the current damageSet.
type damageTracker struct {
	mu      sync.Mutex // serializes updates
	current atomic.Pointer[damageSet]
	changed chan struct{}
}

// Damage returns the spans that are known to be unreadable, ordered by their start. They may overlap. Drop and
// Install clear the part that they replace. Damage also ends if a file becomes readable again. After Open, some
// damage is unknown until a read, a compaction or Verify finds it. Damage does not block. The caller must not modify
// the keys.
func (db *DB) Damage() []kv.DamageError { return slices.Clone(db.damage.current.Load().unreadable) }

// DamageChanged returns a channel that receives a value after the result of Damage has changed. It combines changes,
// and supports one receiver.
func (db *DB) DamageChanged() <-chan struct{} { return db.damage.changed }

// updateDamage publishes a changed copy of the damageSet. It omits the defects whose tables are gone.
func (db *DB) updateDamage(change func(*damageSet)) error {
	db.damage.mu.Lock()
	defer db.damage.mu.Unlock()
	live, err := db.tables(func(table) bool { return true })
	if err != nil {
		return err
	}
	previous := db.damage.current.Load()
	next := &damageSet{defects: slices.Clone(previous.defects), holes: previous.holes}
	change(next)
	next.defects = slices.DeleteFunc(next.defects, func(d defect) bool { return !slices.ContainsFunc(live, d.isIn) })
	for _, d := range next.defects {
		if !d.Span.IsEmpty() {
			next.unreadable = append(next.unreadable, d.DamageError)
		}
		isKnown := func(known defect) bool { return compareDamage(known.DamageError, d.DamageError) == 0 }
		if !slices.ContainsFunc(previous.defects, isKnown) {
			db.config.Logger.Error("storage found a damaged file", "file", d.File, "error", d.Error())
		}
	}
	for _, h := range next.holes {
		next.unreadable = append(next.unreadable, db.describeHole(h))
	}
	slices.SortFunc(next.unreadable, compareDamage)
	isEqual := func(a, b kv.DamageError) bool { return compareDamage(a, b) == 0 }
	next.unreadable = slices.CompactFunc(next.unreadable, isEqual)
	db.damage.current.Store(next)
	if !slices.EqualFunc(previous.unreadable, next.unreadable, isEqual) {
		wakeup.Signal(db.damage.changed)
	}
	return nil
}

func compareDamage(a, b kv.DamageError) int {
	return cmp.Or(
		bytes.Compare(a.Span.Start, b.Span.Start), bytes.Compare(a.Span.End, b.Span.End), cmp.Compare(a.File, b.File))
}

// inspect reads the live parts of a file, and replaces its known defects with those that it finds.
func (db *DB) inspect(path string) error {
	tables, err := db.tables(func(t table) bool { return t.path == path })
	if err != nil {
		return err
	}
	var found []defect
	for _, t := range tables {
		err := db.readTable(t, func(reader *tableReader) error {
			found = append(found, reader.findDefects()...)
			return nil
		})
		if isResourceShortage(err) {
			return err
		}
		if err != nil {
			found = append(found, newDefect(t, t.span, t.span, err))
		}
	}
	wakeup.Signal(db.healer.wake)
	return db.updateDamage(func(set *damageSet) {
		set.defects = slices.DeleteFunc(set.defects, func(d defect) bool { return d.File == path })
		set.defects = append(set.defects, found...)
	})
}

// diagnose converts the error of a read in the span to a *kv.DamageError, and records the damage. An error that no
// table has caused fails the store.
func (db *DB) diagnose(cause error, span kv.Span) error {
	path := damagedTable(cause)
	if path == "" {
		return db.fail(cause)
	}
	for _, d := range db.damage.current.Load().defects {
		if d.File == path && d.Span.Overlaps(span) {
			return &d.DamageError
		}
	}
	if err := db.inspect(path); err != nil {
		return err
	}
	if err := db.damage.current.Load().check(span); err != nil {
		return err
	}
	// The error was transient, or the file is no longer live.
	return &kv.DamageError{Span: span, File: path, Err: cause}
}

// Verify checks the checksums of all blocks that hold keys of the span, including overwritten versions. It reads
// from the file system and bypasses the block cache, but not the page cache. It adds all damage that it finds to
// Damage, and returns a *kv.DamageError for the first damage in the span.
//
// Unless pace is nil, Verify calls it with the number of bytes read, about every 64 KiB. Pace may block, which
// delays no other call. If it returns an error, Verify stops and returns that error.
func (db *DB) Verify(ctx context.Context, span kv.Span, pace func(bytes int) error) error {
	if bytes.Compare(span.Start, span.End) > 0 {
		return invalidSpan(span)
	}
	tables, err := db.tablesIn(span)
	if err != nil {
		return err
	}
	for _, t := range tables {
		if err := db.verifyTable(ctx, t, span, pace); err != nil {
			return err
		}
	}
	return db.damage.current.Load().check(span)
}

// verifyTable returns only the errors that end Verify.
func (db *DB) verifyTable(ctx context.Context, t table, span kv.Span, pace func(bytes int) error) error {
	var interrupted error
	report := func(file *meteredFile) {
		interrupted = cmp.Or(interrupted, db.stopError(), ctx.Err())
		if interrupted == nil && pace != nil {
			interrupted = pace(file.bytesRead)
		}
		file.bytesRead = 0
	}
	readErr := db.readTable(t, func(reader *tableReader) error {
		defer report(reader.file)
		err := reader.scan(span, func([]byte) bool {
			if reader.file.bytesRead >= paceBytes {
				report(reader.file)
			}
			return interrupted == nil
		})
		return cmp.Or(err, reader.checkFilter(), reader.checkSplittable())
	})
	if interrupted != nil {
		return interrupted
	}
	if readErr != nil || db.hasDefect(t.path) {
		return db.inspect(t.path)
	}
	return nil
}

func (db *DB) hasDefect(path string) bool {
	return slices.ContainsFunc(db.damage.current.Load().defects, func(d defect) bool { return d.File == path })
}
