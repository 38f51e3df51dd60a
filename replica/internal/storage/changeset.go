package storage

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"hash/maphash"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// changeSetSlots is about the number of small changes that fill the write buffer.
const changeSetSlots = 1 << 13

var changeSetSeed = maphash.MakeSeed()

// changeSet is a hash table with the last change of each key. Unlike a map, it allocates nothing for a change and has
// no pointers for the garbage collector to follow. It holds less than 2 GiB. The zero value is empty.
type changeSet struct {
	// data has the keys and values, including the replaced ones.
	data    []byte
	changes []change
	// slots has the first change of each hash chain. A link is an index of changes plus one, or 0 at the end.
	slots []int32
}

// change sets or deletes a key. Its offsets refer to changeSet.data.
type change struct {
	keyStart, valueStart, end int32
	next                      int32
	deleted                   bool
}

func length32[T any](s []T) int32 { return int32(len(s)) } //#nosec G115 -- a changeSet is small

func (s *changeSet) key(c *change) []byte   { return s.data[c.keyStart:c.valueStart] }
func (s *changeSet) value(c *change) []byte { return s.data[c.valueStart:c.end] }

// size returns the used memory in the unit of batchBytes.
func (s *changeSet) size() int64 { return int64(len(s.data) + entryOverhead*len(s.changes)) }

func (s *changeSet) slot(key []byte) *int32 {
	return &s.slots[maphash.Bytes(changeSetSeed, key)%changeSetSlots]
}

// find returns the change of a key, or nil. The result is valid until the set changes.
func (s *changeSet) find(key []byte) *change {
	if len(s.changes) == 0 {
		return nil
	}
	for link := *s.slot(key); link != 0; link = s.changes[link-1].next {
		if c := &s.changes[link-1]; bytes.Equal(s.key(c), key) {
			return c
		}
	}
	return nil
}

// put adds or replaces the change of a key. It copies its arguments.
func (s *changeSet) put(key, value []byte, deleted bool) {
	if s.slots == nil {
		s.slots = make([]int32, changeSetSlots)
	}
	c := s.find(key)
	if c == nil {
		slot := s.slot(key)
		s.changes = append(s.changes, change{next: *slot})
		*slot = length32(s.changes)
		c = &s.changes[*slot-1]
	}
	c.deleted = deleted
	c.keyStart = length32(s.data)
	s.data = append(s.data, key...)
	c.valueStart = length32(s.data)
	s.data = append(s.data, value...)
	c.end = length32(s.data)
}

// reset empties the set and keeps its memory.
func (s *changeSet) reset() {
	s.data = s.data[:0]
	s.changes = s.changes[:0]
	clear(s.slots)
}

func (s *changeSet) writeChange(batch *pebble.Batch, c *change) error {
	if c.deleted {
		return batch.Delete(s.key(c), nil)
	}
	return batch.Set(s.key(c), s.value(c), nil)
}

// writeSorted adds all changes to a batch in key order. It does not modify the set.
func (s *changeSet) writeSorted(batch *pebble.Batch) error {
	// The first bytes of the keys decide most comparisons, without a cache miss in data.
	type item struct {
		prefix uint64
		index  int
	}
	items := make([]item, len(s.changes))
	for i := range items {
		var prefix [8]byte
		copy(prefix[:], s.key(&s.changes[i]))
		items[i] = item{prefix: binary.BigEndian.Uint64(prefix[:]), index: i}
	}
	slices.SortFunc(items, func(a, b item) int {
		if a.prefix != b.prefix {
			return cmp.Compare(a.prefix, b.prefix)
		}
		return bytes.Compare(s.key(&s.changes[a.index]), s.key(&s.changes[b.index]))
	})
	for _, it := range items {
		if err := s.writeChange(batch, &s.changes[it.index]); err != nil {
			return err
		}
	}
	return nil
}
