package storage

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/batchrepr"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/salvage"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/sstables"
)

// Get implements kv.Reader. In a damaged span, it returns either the current value or a *kv.DamageError.
func (db *DB) Get(key []byte) (value []byte, found bool, err error) {
	if err := db.beginCall(); err != nil {
		return nil, false, err
	}
	defer db.calls.Done()
	for {
		damage := db.damage.Current()
		value, found, buffered := db.buffer.get(key)
		if !buffered {
			value, found, err = db.lookup(key)
		}
		if err != nil {
			return nil, false, db.damage.Diagnose(err, kv.KeySpan(key))
		}
		if found {
			return value, true, nil
		}
		if db.ctx.Err() != nil {
			return nil, false, db.stopError() // An aborted excise may have hidden the key.
		}
		// The lookup is repeated if a hole may have been added or repaired during it.
		if damage == db.damage.Current() {
			return nil, false, damage.CheckKey(key)
		}
	}
}

// readValue returns a copy of a value, or the error of pebble.
func readValue(source pebble.Reader, key []byte) (value []byte, found bool, err error) {
	value, closer, err := source.Get(key)
	if err == nil {
		value = bytes.Clone(value)
		return value, true, closer.Close()
	}
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, false, nil
	}
	return nil, false, err
}

// lookup reads a key from pebble, and returns the errors of pebble.
func (db *DB) lookup(key []byte) (value []byte, found bool, err error) {
	value, found, err = readValue(db.pebble, key)
	if err == nil {
		return value, found, nil
	}
	path := sstables.DamagedPath(err)
	if path == "" || db.damage.Current().CheckKey(key) != nil {
		return nil, false, err
	}
	db.healer.Suspect(path)
	return db.lookupWithoutFilters(key)
}

// lookupWithoutFilters succeeds if only a Bloom filter is bad.
func (db *DB) lookupWithoutFilters(key []byte) (value []byte, found bool, err error) {
	iter, err := db.pebble.NewIter(&pebble.IterOptions{LowerBound: key, UpperBound: kv.Successor(key)})
	if err != nil {
		return nil, false, err
	}
	found = iter.First()
	if found {
		value = bytes.Clone(iter.Value())
	}
	if err := iter.Close(); err != nil {
		return nil, false, err
	}
	return value, found, nil
}

// NewIterator implements kv.Reader. A later Drop or Install does not affect the iterator. An open
// iterator keeps the disk space and the memtables that it reads. If the span has damage, the iterator
// fails with a *kv.DamageError before it would enter or skip the damage.
func (db *DB) NewIterator(span kv.Span) (kv.Iterator, error) {
	it, err := db.newIterator(span, nil)
	if err != nil {
		return nil, err
	}
	return it, nil
}

// newIterator returns an iterator that also sees the uncommitted changes of a batch, which may be nil.
func (db *DB) newIterator(span kv.Span, uncommitted batchrepr.Reader) (*iterator, error) {
	if bytes.Compare(span.Start, span.End) > 0 {
		return nil, invalidSpan(span)
	}
	if err := db.beginCall(); err != nil {
		return nil, err
	}
	defer db.calls.Done()
	if len(span.End) == 0 {
		// The span is empty, but pebble may treat an empty upper bound as none.
		span = kv.Span{Start: []byte{0}, End: []byte{0}}
	}
	for {
		damage := db.damage.Current()
		iter, err := db.newMergedIter(span, uncommitted)
		if err != nil {
			return nil, db.fail(err)
		}
		if damage == db.damage.Current() {
			db.trackResource(iter)
			// One allocation holds both bounds.
			bounds := slices.Concat(span.Start, span.End)
			span = kv.Span{Start: bounds[:len(span.Start)], End: bounds[len(span.Start):]}
			return &iterator{db: db, iter: iter, span: span, damage: damage}, nil
		}
		_ = iter.Close() // it has read nothing
	}
}

func invalidSpan(span kv.Span) error {
	return fmt.Errorf("span [%x, %x) is invalid; its start must be less than its end", span.Start, span.End)
}

// iterator copies each entry, because DB.Close may free the memory of pebble at any time.
type iterator struct {
	db         *DB
	iter       *pebble.Iterator // nil after Close
	span       kv.Span
	limit      []byte          // nil without a limit
	damage     *salvage.Damage // as of the creation of iter
	moves      int64
	key, value []byte
	err        error
	// mustSeekBack means that searchFromBelow has found the current key. Pebble's Prev would fail again from there.
	mustSeekBack bool
}

var _ kv.SkippingIterator = (*iterator)(nil)

func (it *iterator) SeekGE(key []byte) bool {
	return it.move(key, func() bool { return it.iter.SeekGEWithLimit(key, it.limit) == pebble.IterValid })
}

func (it *iterator) Next() bool {
	return it.move(it.key, func() bool { return it.iter.NextWithLimit(it.limit) == pebble.IterValid })
}

// SetLimit implements kv.SkippingIterator.
func (it *iterator) SetLimit(limit []byte) { it.limit = limit }

func (it *iterator) Key() []byte   { return it.key }
func (it *iterator) Value() []byte { return it.value }

// Scan implements salvage.Iterator.
func (it *iterator) Scan(span kv.Span, visit salvage.Visitor) error {
	if span.IsEmpty() {
		return nil
	}
	it.span = span
	seek := func() bool {
		it.iter.SetBounds(span.Start, span.End)
		return it.iter.First()
	}
	for valid := it.move(span.Start, seek); valid; valid = it.Next() {
		if err := visit(it.key, it.value); err != nil {
			return err
		}
	}
	return it.err
}

// move runs a forward step that starts at the key from.
func (it *iterator) move(from []byte, step func() bool) bool {
	if !it.beginMove() {
		return false
	}
	defer it.db.calls.Done()
	valid := step()
	if it.iter.Error() != nil || !it.damage.IsEmpty() {
		it.err = it.checkStep(from, valid)
	}
	return valid && it.copyEntry()
}

// beginMove reports whether the iterator can move. If so, the caller must call db.calls.Done.
func (it *iterator) beginMove() bool {
	if it.err != nil || it.iter == nil {
		return false
	}
	it.moves++
	it.err = it.db.beginCall()
	return it.err == nil
}

// copyEntry copies the entry at which a step has arrived, and reports whether the iterator has had no error.
func (it *iterator) copyEntry() bool {
	if it.err != nil {
		return false
	}
	it.key = append(it.key[:0], it.iter.Key()...)
	it.value = append(it.value[:0], it.iter.Value()...)
	if err := it.iter.Error(); err != nil {
		it.err = it.db.damage.Diagnose(err, kv.KeySpan(it.key))
	}
	return it.err == nil
}

// checkStep returns an error if the latest step has failed or has passed over damage.
func (it *iterator) checkStep(from []byte, valid bool) error {
	passed := kv.Span{Start: bytes.Clone(kv.MaxKey(from, it.span.Start)), End: it.span.End}
	if valid {
		passed.End = kv.Successor(it.iter.Key())
	} else if it.limit != nil && it.iter.Error() == nil {
		passed.End = it.limit
	}
	if err := it.iter.Error(); err != nil {
		return it.db.damage.Diagnose(err, passed)
	}
	return it.damage.Check(passed)
}

func (it *iterator) Close() error {
	if it.iter != nil {
		it.countWaste()
		err := it.db.closeResource(it.iter)
		it.iter, it.err = nil, cmp.Or(it.err, err)
	}
	return it.err
}
