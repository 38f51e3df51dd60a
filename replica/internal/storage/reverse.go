package storage

import (
	"bytes"

	"github.com/cockroachdb/pebble/v2"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/sstables"
)

// Steps backward
//
// Going backward, pebble loads the previous block of an sstable before it checks its lower bound. Suppose that a repair
// has replaced the keys g to m, whose block is bad. The file stays in use for n to z, and each step back from n fails,
// although no key is damaged. Package salvage knows only which blocks a forward read needs.
//
// The error of a backward step therefore decides nothing. The iterator searches for the same key from below, and fails
// only if that search does. This costs a read of the keys from the limit on, but only next to a bad block.

var _ kv.ReversibleIterator = (*iterator)(nil)

func (it *iterator) SeekLT(key []byte) bool {
	return it.moveBack(key, func() bool { return it.iter.SeekLTWithLimit(key, it.limit) == pebble.IterValid })
}

func (it *iterator) Prev() bool {
	if it.mustSeekBack {
		return it.SeekLT(it.key)
	}
	return it.moveBack(it.key, func() bool { return it.iter.PrevWithLimit(it.limit) == pebble.IterValid })
}

// moveBack runs a step to the last key that is less than from.
func (it *iterator) moveBack(from []byte, step func() bool) bool {
	if !it.beginMove() {
		return false
	}
	defer it.db.calls.Done()
	valid := step()
	it.mustSeekBack = sstables.DamagedPath(it.iter.Error()) != ""
	if it.mustSeekBack {
		return it.searchFromBelow(bytes.Clone(from))
	}
	if err := it.iter.Error(); err != nil {
		it.err = it.db.fail(err)
	} else if !it.damage.IsEmpty() {
		passed := kv.Span{Start: it.limit, End: from}
		if valid {
			passed.Start = it.iter.Key()
		}
		it.err = it.damage.Check(passed.Intersect(it.span))
	}
	return valid && it.copyEntry()
}

// searchFromBelow is SeekLT with only forward steps.
func (it *iterator) searchFromBelow(key []byte) bool {
	// A clone has the same view of the store, but not the error.
	clone, err := it.iter.Clone(pebble.CloneOptions{})
	if err != nil {
		it.err = it.db.fail(err)
		return false
	}
	it.db.trackResource(clone)
	_ = it.db.closeResource(it.iter) // It returns the error of the step.
	it.iter = clone

	limit := it.limit
	defer it.SetLimit(limit)
	var last []byte
	found := false
	it.SetLimit(key)
	for valid := it.SeekGE(limit); valid && bytes.Compare(it.key, key) < 0; valid = it.Next() {
		last, found = append(last[:0], it.key...), true
	}
	return found && it.SeekGE(last)
}
