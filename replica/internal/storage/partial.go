package storage

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

var errMissing = errors.New("the replica that sent the snapshot could not read these keys")

// NewPartialIterator is like NewIterator, but tolerates the known damage inside the missing spans. It omits any
// number of keys there. All values that it returns are current.
func (db *DB) NewPartialIterator(span kv.Span, missing []kv.Span) (kv.Iterator, error) {
	opened, err := db.NewIterator(span)
	if err != nil || len(missing) == 0 {
		return opened, err
	}
	inner := opened.(*iterator)
	for _, damage := range inner.damage.unreadable {
		if overlaps(damage.Span, span) && len(subtractAll(damage.Span.Intersect(span), missing)) > 0 {
			return nil, errors.Join(&damage, inner.Close())
		}
	}
	var defects []kv.Span
	for _, d := range inner.damage.defects {
		defects = append(defects, d.Span)
	}
	inner.damage = &damageSet{} // The keys that pebble has in a hole are current.
	return &partialIterator{iterator: inner, parts: subtractAll(inner.span, defects)}, nil
}

// partialIterator reads the parts of a span that have no defect, all from one view of the store.
type partialIterator struct {
	*iterator
	parts []kv.Span
}

func (it *partialIterator) SeekGE(key []byte) bool {
	for _, part := range it.parts {
		if bytes.Compare(part.End, key) <= 0 {
			continue
		}
		it.span = part
		seek := func() bool {
			it.iter.SetBounds(part.Start, part.End)
			return it.iter.SeekGE(key)
		}
		if it.move(key, seek) {
			return true
		}
	}
	return false
}

func (it *partialIterator) Next() bool { return it.iterator.Next() || it.SeekGE(it.span.End) }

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
		return slices.ContainsFunc(spans, func(span kv.Span) bool { return overlaps(t.span, span) })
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
		index := slices.IndexFunc(defects, func(d defect) bool { return overlaps(d.Span, span) })
		if index < 0 {
			return db.clearDamage(span)
		}
		if err := db.quarantine(ctx, defects[index].extent); err != nil {
			return err
		}
	}
}
