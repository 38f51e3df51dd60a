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

const (
	// quarantineAttempts limits how often a quarantine starts over because it has found more damage.
	quarantineAttempts = 8
	// maxOlderKeys limits the lookups that a quarantine spends on older tables, because writes wait for them.
	maxOlderKeys = 50_000
)

// tryExcise fences the span and calls excise, unless an excise of the span would read a bad block. In that case, it
// returns the extent of the defect. The check follows the flush, which may take long. It requires replaceLock.
func (db *DB) tryExcise(
	ctx context.Context, span kv.Span, excise func(*exciseCheck) error,
) (obstacle kv.Span, err error) {
	err = db.withFence(ctx, span, func() (err error) {
		check := &exciseCheck{span: span, blocks: make(map[tableNumber][]int64)}
		obstacle, err = db.findObstacle(check)
		if err != nil || !obstacle.IsEmpty() {
			return err
		}
		return excise(check)
	})
	return obstacle, err
}

// findObstacle returns the extent of a defect that an excise would read, or an empty span. It fills in the check.
func (db *DB) findObstacle(check *exciseCheck) (kv.Span, error) {
	span := check.span
	tables, err := db.tablesIn(span)
	if err != nil {
		return kv.Span{}, err
	}
	for _, t := range tables {
		if span.Covers(t.span) {
			continue
		}
		err := db.readTable(t, func(reader *tableReader) error {
			err := reader.checkExcise(span)
			if err == nil {
				check.blocks[t.number()] = reader.file.offsets
			}
			return err
		})
		if err == nil && !db.hasDefect(t.path) {
			continue
		}
		if err := db.inspect(t.path); err != nil {
			return kv.Span{}, err
		}
		for _, d := range db.damage.current.Load().defects {
			if d.isIn(t) && span.Touches(d.extent) && !span.Covers(d.extent) {
				return d.extent, nil
			}
		}
	}
	return kv.Span{}, nil
}

// quarantine turns the defects in a span into holes. It requires replaceLock.
//
// Pebble can neither compact a table with a bad block nor split it inside that block. It can only excise the whole
// span, from all levels. Quarantine therefore puts back the values that are known to be current. The other versions
// must not be served, because the bad block may have replaced them. Hard links keep them until the hole is repaired.
//
// The holes are durable and published before the excise, so neither a crash nor a concurrent read sees a missing
// key as absent.
func (db *DB) quarantine(ctx context.Context, span kv.Span) error {
	defer db.scheduler.unpause()
	if err := db.scheduler.pause(ctx); err != nil {
		return err
	}
	for attempt := 1; ; {
		obstacle, err := db.tryExcise(ctx, span, db.quarantineFenced)
		switch {
		case !obstacle.IsEmpty():
			span = span.Enclose(obstacle)
		case errors.Is(err, kv.ErrDamaged) && attempt < quarantineAttempts:
			attempt++
		default:
			return err
		}
	}
}

func (db *DB) quarantineFenced(check *exciseCheck) error {
	span := check.span
	tables, err := db.tablesIn(span)
	if err != nil {
		return err
	}
	if err := db.pruneDefects(); err != nil {
		return err
	}
	defects := db.damage.current.Load().defectsIn(span)
	salvaged := &SnapshotFile{db: db, span: span}
	defer salvaged.Discard()
	// Writes wait for the salvage, so all defects share one search limit.
	searchable := db.searchableTables(span, tables, defects)
	source := salvager{
		db: db, defects: defects, scan: db.scanSpan, lookup: db.lookup,
		tablesToSearch: func(kv.Span) []table { return searchable },
	}
	if err := source.each(span, salvaged.write); err != nil {
		return err
	}
	if err := salvaged.Finish(); err != nil {
		return err
	}
	if err := db.addHoles(defects, tables); err != nil {
		return err
	}
	if err := db.ingest(check, salvaged.paths); err != nil {
		return err
	}
	if len(defects) > 0 {
		db.config.Logger.Warn("storage set damaged data aside", "dir", db.config.Dir, "spans", len(defects))
	}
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
		// An earlier attempt or an earlier snapshot may have recorded the hole. Its tables stay.
		isReplaced := func(old hole) bool { return old.File == h.File && d.Span.Covers(old.span()) }
		for _, old := range holes {
			if isReplaced(old) {
				h.Kept = slices.Concat(h.Kept, old.Kept)
				slices.Sort(h.Kept)
				h.Kept = slices.Compact(h.Kept)
			}
		}
		holes = append(slices.DeleteFunc(holes, isReplaced), h)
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

// visitor receives entries in ascending order. It must not keep its arguments. An error ends the visit.
type visitor func(key, value []byte) error

// salvager reads the values that are known to be current, also inside defects. All its fields must describe one state
// of the store, in which the memtables have no key of the defects.
type salvager struct {
	db      *DB
	defects []defect // sorted
	// tablesToSearch returns the tables whose keys the salvager looks up in a damaged span.
	tablesToSearch func(span kv.Span) []table
	// scan reads a span without defects. lookup reads one key, and returns the errors of pebble.
	scan   func(span kv.Span, visit visitor) error
	lookup func(key []byte) (value []byte, found bool, err error)
}

// each visits the current values in a span.
func (s *salvager) each(span kv.Span, visit visitor) error {
	rest := span
	for _, d := range s.defects {
		if err := s.scan(kv.Span{Start: rest.Start, End: d.Span.Start}, visit); err != nil {
			return err
		}
		if err := s.lookUpEach(rest.Intersect(d.Span), visit); err != nil {
			return err
		}
		rest.Start = kv.MaxKey(rest.Start, d.Span.End)
	}
	return s.scan(rest, visit)
}

// searchableTables returns all tables, or only those that may be newer than a defect if the others are too large.
func (db *DB) searchableTables(span kv.Span, tables []table, defects []defect) []table {
	newer, older := splitByAge(tables, defects)
	if db.canSearchOlder(span, older) {
		return tables
	}
	return newer
}

// splitByAge separates the tables that a read consults only after all damaged tables from the others.
func splitByAge(tables []table, defects []defect) (newer, older []table) {
	damaged := slices.DeleteFunc(slices.Clone(tables), func(t table) bool {
		return !slices.ContainsFunc(defects, func(d defect) bool { return d.isIn(t) })
	})
	for _, t := range tables {
		mayPrecede := func(other table) bool {
			return t.level < other.level || t.level == other.level && t.LargestSeqNum >= other.SmallestSeqNum
		}
		if slices.ContainsFunc(damaged, mayPrecede) {
			newer = append(newer, t)
		} else {
			older = append(older, t)
		}
	}
	return newer, older
}

// canSearchOlder reports whether the older tables have little enough data in the span to look up all their keys.
// Such a lookup succeeds if a Bloom filter proves that the damaged table lacks the key. The limit is necessary because
// one block of a sparse table can span the whole store.
func (db *DB) canSearchOlder(span kv.Span, older []table) bool {
	keysLeft, bytesLeft := maxOlderKeys, db.memtableSize
	for _, t := range older {
		_ = db.readTable(t, func(reader *tableReader) error { // the search reports errors
			reader.scanReadable(span, func([]byte) bool {
				keysLeft--
				return keysLeft >= 0
			})
			bytesLeft -= int64(reader.file.bytesRead)
			return nil
		})
		if keysLeft < 0 || bytesLeft < 0 {
			return false
		}
	}
	return true
}

// scanSpan visits the entries of a readable span.
func (db *DB) scanSpan(span kv.Span, visit visitor) error {
	if span.IsEmpty() {
		return nil
	}
	source, err := db.pebble.NewIter(&pebble.IterOptions{LowerBound: span.Start, UpperBound: span.End})
	if err != nil {
		return db.fail(err)
	}
	for valid := source.First(); valid && err == nil; valid = source.Next() {
		err = visit(source.Key(), source.Value())
	}
	if readErr := source.Close(); readErr != nil {
		return db.diagnose(readErr, span)
	}
	return err
}

// lookUpEach looks up each key that the tables have in a damaged span, and visits the values that it gets.
func (s *salvager) lookUpEach(span kv.Span, visit visitor) error {
	db := s.db
	// Only known damage may cost a value. Any other error may be temporary, so it ends this attempt.
	var unexpected error
	report := func(path string, err error) {
		switch {
		case unexpected != nil:
		case isResourceShortage(err):
			unexpected = err
		case !db.hasDefect(path):
			unexpected = errors.Join(&kv.DamageError{Span: span, File: path, Err: err}, db.inspect(path))
		}
	}
	for key := range db.readableKeys(span, s.tablesToSearch(span), report) {
		value, found, err := s.lookup(key)
		if stopErr := db.stopError(); stopErr != nil {
			return stopErr
		}
		if err != nil {
			path := damagedTable(err)
			if path == "" {
				return db.fail(err)
			}
			report(path, err)
		}
		if found {
			if err := visit(key, value); err != nil {
				return err
			}
		}
		if unexpected != nil {
			return unexpected
		}
	}
	return unexpected
}

// readableKeys yields the distinct keys that the tables have in the span, in ascending order. It reports and skips
// the files and blocks that it cannot read.
func (db *DB) readableKeys(span kv.Span, tables []table, report func(path string, err error)) iter.Seq[[]byte] {
	if len(tables) > 1 {
		half := len(tables) / 2
		return mergeKeys(db.readableKeys(span, tables[:half], report), db.readableKeys(span, tables[half:], report))
	}
	return func(yield func([]byte) bool) {
		for _, t := range tables {
			err := db.readTable(t, func(reader *tableReader) error {
				for _, d := range reader.scanReadable(span, skipRepeats(yield)) {
					report(t.path, d.Err)
				}
				return nil
			})
			if err != nil {
				report(t.path, err)
			}
		}
	}
}

// skipRepeats returns a function that passes each run of equal keys to visit once. A table has several versions of a
// key if pebble wrote it while a snapshot was open.
func skipRepeats(visit func(key []byte) bool) func(key []byte) bool {
	var previous []byte
	return func(key []byte) bool {
		if previous != nil && bytes.Equal(key, previous) {
			return true
		}
		previous = append(previous[:0], key...)
		return visit(key)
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
