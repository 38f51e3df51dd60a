package storage

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// partialOpenTimeout limits how long NewPartialIterator waits. The wait delays writes, and a flush to a full disk may
// never end.
const partialOpenTimeout = 10 * time.Second

var (
	errMissing       = errors.New("the replica that sent the snapshot could not read these keys")
	errDamageChanged = errors.New("the damage has changed during the read; read the span again")
	errStopVisit     = errors.New("the iterator needs no more entries")
)

// NewPartialIterator is like NewIterator, but tolerates the known damage inside the missing spans. There it returns
// the values that a quarantine would keep, including all that are newer than the damage. It leaves the damaged files
// as they are. If such a file is still in use, it first makes all earlier batches durable. It returns the error of
// ctx, or context.DeadlineExceeded, if that takes too long.
func (db *DB) NewPartialIterator(ctx context.Context, span kv.Span, missing []kv.Span) (kv.Iterator, error) {
	if len(missing) == 0 {
		return db.NewIterator(span)
	}
	plain, defects, err := db.openIgnoringHoles(span, missing)
	if err != nil {
		return nil, err
	}
	if len(defects) == 0 {
		return plain, nil
	}
	if err := plain.Close(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, partialOpenTimeout)
	defer cancel()
	if err := db.beginCall(); err != nil {
		return nil, err
	}
	defer db.calls.Done()
	if _, err := receive(ctx, db, db.replaceLock); err != nil {
		return nil, err
	}
	defer func() { db.replaceLock <- struct{}{} }()
	defer db.scheduler.unpause()
	if err := db.scheduler.pause(ctx); err != nil {
		return nil, err
	}
	var partial kv.Iterator
	err = db.withFence(ctx, span, func() (err error) {
		partial, err = db.openPartial(span, missing)
		return err
	})
	return partial, err
}

// openPartial requires a fence around the span, and paused compactions.
func (db *DB) openPartial(span kv.Span, missing []kv.Span) (kv.Iterator, error) {
	tables, err := db.tablesIn(span)
	if err != nil {
		return nil, err
	}
	inner, defects, err := db.openIgnoringHoles(span, missing)
	if err != nil {
		return nil, err
	}
	it := &partialIterator{db: db, span: inner.span, inner: inner, snapshot: db.pebble.NewSnapshot()}
	db.trackResource(it.snapshot)
	it.source = salvager{
		db: db, defects: defects, scan: it.scan, lookup: it.lookup,
		tablesToSearch: func(damaged kv.Span) []table { return db.searchableTables(damaged, tables, defects) },
	}
	return it, nil
}

// openIgnoringHoles returns an iterator that reads through holes, and the defects that it must not enter. It fails if
// the span has damage outside the missing spans.
func (db *DB) openIgnoringHoles(span kv.Span, missing []kv.Span) (*iterator, []defect, error) {
	opened, err := db.NewIterator(span)
	if err != nil {
		return nil, nil, err
	}
	it := opened.(*iterator)
	for _, damage := range it.damage.unreadable {
		if damage.Span.Overlaps(span) && len(damage.Span.Intersect(span).SubtractAll(missing)) > 0 {
			return nil, nil, errors.Join(&damage, it.Close())
		}
	}
	defects := it.damage.defectsIn(span)
	it.damage = &damageSet{} // The keys that pebble has in a hole are current.
	return it, defects, nil
}

// partialIterator returns the entries of a salvager, all from one state of the store.
//
// An iterator of pebble reads all levels, so it cannot enter a defect. A lookup stops at the newest version of its key.
// The inner iterator therefore reads between the defects, and the snapshot serves lookups inside them. The inner
// iterator also keeps compactions from deleting the files of the salvager's tables.
type partialIterator struct {
	db       *DB
	span     kv.Span
	inner    *iterator
	snapshot *pebble.Snapshot // nil after Close
	source   salvager

	// next and stop control the visit that the latest seek has started. They are nil before the first seek.
	next       func() (key, value []byte, ok bool)
	stop       func()
	key, value []byte
	err        error
}

func (it *partialIterator) SeekGE(key []byte) bool {
	it.stopVisit()
	rest := kv.Span{Start: bytes.Clone(key), End: it.span.End}.Intersect(it.span)
	it.next, it.stop = iter.Pull2(func(yield func(key, value []byte) bool) {
		err := it.source.each(rest, func(key, value []byte) error {
			if !yield(key, value) {
				return errStopVisit
			}
			return nil
		})
		if !errors.Is(err, errStopVisit) {
			it.err = cmp.Or(err, it.checkDefects())
		}
	})
	return it.Next()
}

func (it *partialIterator) Next() (valid bool) {
	if it.err != nil || it.next == nil || it.snapshot == nil {
		return false
	}
	it.key, it.value, valid = it.next()
	return valid
}

func (it *partialIterator) Key() []byte   { return it.key }
func (it *partialIterator) Value() []byte { return it.value }

func (it *partialIterator) Close() error {
	if it.snapshot != nil {
		it.stopVisit()
		it.err = cmp.Or(it.err, it.inner.Close(), it.db.closeResource(it.snapshot))
		it.snapshot = nil
	}
	return it.err
}

func (it *partialIterator) stopVisit() {
	if it.stop != nil {
		it.stop()
	}
}

// checkDefects fails if a defect is gone. An excise may have removed it, and then also its keys in the snapshot.
func (it *partialIterator) checkDefects() error {
	if err := it.db.pruneDefects(); err != nil {
		return err
	}
	current := it.db.damage.current.Load().defectsIn(it.span)
	for _, d := range it.source.defects {
		isSame := func(other defect) bool { return other.File == d.File && other.Span.Overlaps(d.Span) }
		if !slices.ContainsFunc(current, isSame) {
			return errDamageChanged
		}
	}
	return nil
}

func (it *partialIterator) scan(span kv.Span, visit visitor) error {
	if span.IsEmpty() {
		return nil
	}
	inner := it.inner
	inner.span = span
	seek := func() bool {
		inner.iter.SetBounds(span.Start, span.End)
		return inner.iter.First()
	}
	for valid := inner.move(span.Start, seek); valid; valid = inner.Next() {
		if err := visit(inner.Key(), inner.Value()); err != nil {
			return err
		}
	}
	return inner.err
}

func (it *partialIterator) lookup(key []byte) (value []byte, found bool, err error) {
	if err := it.db.beginCall(); err != nil {
		return nil, false, err
	}
	defer it.db.calls.Done()
	return readValue(it.snapshot, key)
}

// SetMissing declares parts of the span in which the snapshot may lack keys. Install leaves them damaged, and keeps
// the files with their previous contents until the damage is cleared. The file keeps the slice.
func (f *SnapshotFile) SetMissing(spans []kv.Span) { f.missing = spans }

// addMissing records a hole for each span that an install is about to empty. It requires a fence around them.
func (db *DB) addMissing(ctx context.Context, spans []kv.Span) error {
	if len(spans) == 0 {
		return nil
	}
	// A compaction could delete a table before it is linked.
	defer db.scheduler.unpause()
	if err := db.scheduler.pause(ctx); err != nil {
		return err
	}
	tables, err := db.tables(func(t table) bool {
		return slices.ContainsFunc(spans, func(span kv.Span) bool { return t.span.Overlaps(span) })
	})
	if err != nil {
		return err
	}
	var defects []defect
	for _, span := range spans {
		defects = append(defects, defect{DamageError: kv.DamageError{Span: span, File: holesName, Err: errMissing}})
	}
	db.config.Logger.Warn("a snapshot lacks damaged keys; storage keeps its older copy of them",
		"files", db.path(keptPrefix+"*"), "count", len(tables))
	return db.addHoles(defects, tables)
}

// DiscardDamage durably clears the known damage in a span. It keeps the values that a quarantine proves to be
// current, and deletes the other damaged keys. It first makes all earlier batches durable.
func (db *DB) DiscardDamage(ctx context.Context, span kv.Span) error {
	if err := db.beginCall(); err != nil {
		return err
	}
	defer db.calls.Done()
	if _, err := receive(ctx, db, db.replaceLock); err != nil {
		return err
	}
	defer func() { db.replaceLock <- struct{}{} }()
	if err := db.Flush(ctx); err != nil {
		return err
	}
	for {
		defects := db.damage.current.Load().defects
		index := slices.IndexFunc(defects, func(d defect) bool { return d.Span.Overlaps(span) })
		if index < 0 {
			return db.clearDamage(span)
		}
		if err := db.quarantine(ctx, defects[index].extent); err != nil {
			return err
		}
	}
}
