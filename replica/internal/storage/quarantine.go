package storage

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"os"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// prepareExcise makes sure that an excise of the span reads no bad block. It requires replaceLock.
func (db *DB) prepareExcise(ctx context.Context, span kv.Span) error {
	for {
		obstacle, err := db.findObstacle(span)
		if err != nil || isEmpty(obstacle) {
			return err
		}
		if err := db.quarantine(ctx, obstacle); err != nil {
			return err
		}
	}
}

// findObstacle returns the extent of a defect that an excise of the span would read, or an empty span.
func (db *DB) findObstacle(span kv.Span) (kv.Span, error) {
	tables, err := db.tablesIn(span)
	if err != nil {
		return kv.Span{}, err
	}
	for _, t := range tables {
		if covers(span, t.span) {
			continue
		}
		err := db.readTable(t, func(reader *tableReader) error { return reader.checkExcise(span) })
		if err == nil && !db.hasDefect(t.path) {
			continue
		}
		if err := db.inspect(t.path); err != nil {
			return kv.Span{}, err
		}
		for _, d := range db.damage.current.Load().defects {
			if d.isIn(t) && touches(span, d.extent) && !covers(span, d.extent) {
				return d.extent, nil
			}
		}
	}
	return kv.Span{}, nil
}

// quarantine turns the defects in a span into holes. It requires replaceLock.
//
// Pebble can neither compact a table with a bad block nor split it inside that block. It can only excise the whole
// span, from all levels. Quarantine therefore puts back every value that is known to be current. The other versions
// must not be served, because the bad block may have replaced them. Hard links keep them until the hole is repaired.
//
// The holes are durable and published before the excise, so neither a crash nor a concurrent read sees a missing
// key as absent.
func (db *DB) quarantine(ctx context.Context, span kv.Span) error {
	defer db.scheduler.unpause()
	if err := db.scheduler.pause(ctx); err != nil {
		return err
	}
	for {
		obstacle, err := db.findObstacle(span)
		if err != nil {
			return err
		}
		if isEmpty(obstacle) {
			break
		}
		span = enclose(span, obstacle)
	}
	return db.withFence(ctx, span, func() error { return db.quarantineFenced(span) })
}

func (db *DB) quarantineFenced(span kv.Span) error {
	tables, err := db.tablesIn(span)
	if err != nil {
		return err
	}
	if err := db.pruneDefects(); err != nil {
		return err
	}
	defects := slices.Clone(db.damage.current.Load().defects)
	defects = slices.DeleteFunc(defects, func(d defect) bool { return !overlaps(d.Span, span) })
	slices.SortFunc(defects, func(a, b defect) int { return compareDamage(a.DamageError, b.DamageError) })
	salvaged := &SnapshotFile{db: db, span: span}
	defer salvaged.Discard()
	if err := db.salvage(salvaged, defects, tables); err != nil {
		return err
	}
	if err := db.addHoles(defects, tables); err != nil {
		return err
	}
	if err := db.ingest(span, salvaged.paths); err != nil {
		return err
	}
	db.config.Logger.Warn("storage set damaged data aside", "dir", db.config.Dir, "spans", len(defects))
	return db.pruneDefects()
}

// addHoles records a hole for each defect, and keeps the tables.
func (db *DB) addHoles(defects []defect, tables []table) error {
	if len(defects) == 0 {
		return nil
	}
	fs := db.options.FS
	var kept []string
	for _, t := range tables {
		kept = append(kept, keptPrefix+fs.PathBase(t.path))
	}
	holes := slices.Clone(db.damage.current.Load().holes)
	for _, d := range defects {
		h := hole{Start: d.Span.Start, End: d.Span.End, File: fs.PathBase(d.File), Cause: d.Err.Error(), Kept: kept}
		// An earlier attempt may have failed after it recorded the hole.
		holes = slices.DeleteFunc(holes, func(old hole) bool {
			return old.File == h.File && covers(d.Span, old.span())
		})
		holes = append(holes, h)
	}
	if err := db.saveHoles(holes); err != nil {
		return err
	}
	for i, t := range tables {
		err := vfs.LinkOrCopy(fs, t.path, db.path(kept[i]))
		if err != nil && !errors.Is(err, os.ErrExist) && !errors.Is(err, os.ErrNotExist) {
			return db.writeError(err)
		}
	}
	return db.syncDir()
}

// salvage fills the file with the values of its span that are known to be current. The defects are sorted.
func (db *DB) salvage(file *SnapshotFile, defects []defect, tables []table) error {
	sources := newerTables(tables, defects)
	rest := file.span
	for _, d := range defects {
		if err := db.copySpan(file, kv.Span{Start: rest.Start, End: d.Span.Start}); err != nil {
			return err
		}
		if err := db.copyCurrentValues(file, intersect(rest, d.Span), sources); err != nil {
			return err
		}
		rest.Start = maxKey(rest.Start, d.Span.End)
	}
	if err := db.copySpan(file, rest); err != nil {
		return err
	}
	return file.Finish()
}

// newerTables returns the damaged tables, and the tables that a read may consult before one of them.
func newerTables(tables []table, defects []defect) []table {
	damaged := slices.DeleteFunc(slices.Clone(tables), func(t table) bool {
		return !slices.ContainsFunc(defects, func(d defect) bool { return d.isIn(t) })
	})
	return slices.DeleteFunc(slices.Clone(tables), func(t table) bool {
		return !slices.ContainsFunc(damaged, func(other table) bool {
			return t.level < other.level || t.level == other.level && t.LargestSeqNum >= other.SmallestSeqNum
		})
	})
}

// copySpan copies a readable span.
func (db *DB) copySpan(file *SnapshotFile, span kv.Span) error {
	if isEmpty(span) {
		return nil
	}
	source, err := db.pebble.NewIter(&pebble.IterOptions{LowerBound: span.Start, UpperBound: span.End})
	if err != nil {
		return db.fail(err)
	}
	for valid := source.First(); valid && err == nil; valid = source.Next() {
		err = file.write(source.Key(), source.Value())
	}
	if readErr := source.Close(); readErr != nil {
		return db.diagnose(readErr, span)
	}
	return err
}

// copyCurrentValues looks up each key that the tables have in a damaged span, and copies the values that it gets.
func (db *DB) copyCurrentValues(file *SnapshotFile, span kv.Span, tables []table) error {
	for key := range db.readableKeys(span, tables) {
		value, found, err := db.lookup(key)
		if err != nil && damagedTable(err) == "" {
			return db.fail(err)
		}
		if found {
			if err := file.write(key, value); err != nil {
				return err
			}
		}
		if err := db.stopError(); err != nil {
			return err
		}
	}
	return nil
}

// readableKeys yields the distinct keys that the tables have in the span, in ascending order. It reads each table up
// to its first error.
func (db *DB) readableKeys(span kv.Span, tables []table) iter.Seq[[]byte] {
	if len(tables) > 1 {
		half := len(tables) / 2
		return mergeKeys(db.readableKeys(span, tables[:half]), db.readableKeys(span, tables[half:]))
	}
	return func(yield func([]byte) bool) {
		for _, t := range tables {
			_ = db.readTable(t, func(reader *tableReader) error { return reader.scan(span, yield) })
		}
	}
}

// mergeKeys returns the union of two ascending sequences.
func mergeKeys(left, right iter.Seq[[]byte]) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		nextRight, stop := iter.Pull(right)
		defer stop()
		rightKey, valid := nextRight()
		for leftKey := range left {
			for ; valid && bytes.Compare(rightKey, leftKey) <= 0; rightKey, valid = nextRight() {
				if !bytes.Equal(rightKey, leftKey) && !yield(rightKey) {
					return
				}
			}
			if !yield(leftKey) {
				return
			}
		}
		for valid && yield(rightKey) {
			rightKey, valid = nextRight()
		}
	}
}
