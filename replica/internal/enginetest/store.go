// Package enginetest builds the inputs for the tests of the engine and its components: a store in memory, and the
// topology and the log of one partition.
package enginetest

import (
	"bytes"
	"maps"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// Store is a kv.Reader and a kv.Writer in memory. It is not safe for concurrent use.
type Store map[string][]byte

// Set implements kv.Writer.
func (s Store) Set(key, value []byte) { s[string(key)] = bytes.Clone(value) }

// Delete implements kv.Writer.
func (s Store) Delete(key []byte) { delete(s, string(key)) }

// DeleteRange implements kv.Writer.
func (s Store) DeleteRange(span kv.Span) { kv.Map(s).DeleteRange(span) }

// Get implements kv.Reader.
func (s Store) Get(key []byte) ([]byte, bool, error) {
	value, found := s[string(key)]
	return bytes.Clone(value), found, nil
}

// NewIterator implements kv.Reader. It copies the store.
func (s Store) NewIterator(span kv.Span) (kv.Iterator, error) {
	outside := func(key string) bool { return !span.Contains([]byte(key)) }
	return &mapIterator{store: maps.Clone(s), keys: slices.DeleteFunc(slices.Sorted(maps.Keys(s)), outside)}, nil
}

// mapIterator overwrites its results when it moves, as kv.Iterator allows.
type mapIterator struct {
	store      Store
	keys       []string
	index      int
	key, value []byte
}

func (it *mapIterator) moveTo(index int) bool {
	clear(it.key)
	clear(it.value)
	it.index = index
	if index < 0 || index >= len(it.keys) {
		return false
	}
	it.key = []byte(it.keys[index])
	it.value = bytes.Clone(it.store[it.keys[index]])
	return true
}

func (it *mapIterator) SeekGE(key []byte) bool {
	index, _ := slices.BinarySearch(it.keys, string(key))
	return it.moveTo(index)
}

func (it *mapIterator) Next() bool { return it.moveTo(it.index + 1) }

func (it *mapIterator) SeekLT(key []byte) bool {
	index, _ := slices.BinarySearch(it.keys, string(key))
	return it.moveTo(index - 1)
}

func (it *mapIterator) Prev() bool { return it.moveTo(it.index - 1) }

func (it *mapIterator) Key() []byte { return it.key }

func (it *mapIterator) Value() []byte { return it.value }

func (it *mapIterator) Close() error { return nil }
