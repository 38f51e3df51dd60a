package kv

import (
	"bytes"
	"maps"
	"slices"
)

// Map is a ReadWriter in memory.
type Map map[string][]byte

// Set implements Writer.
func (w Map) Set(key, value []byte) { w[string(key)] = bytes.Clone(value) }

// Delete implements Writer.
func (w Map) Delete(key []byte) { delete(w, string(key)) }

// DeleteRange implements Writer.
func (w Map) DeleteRange(span Span) {
	start, end := string(span.Start), string(span.End)
	maps.DeleteFunc(w, func(key string, _ []byte) bool { return start <= key && key < end })
}

// NewIterator implements ReadWriter. It copies the map.
func (w Map) NewIterator(span Span) (Iterator, error) {
	outside := func(key string) bool { return !span.Contains([]byte(key)) }
	return &mapIterator{store: maps.Clone(w), keys: slices.DeleteFunc(slices.Sorted(maps.Keys(w)), outside)}, nil
}

// mapIterator overwrites its results when it moves, as Iterator allows.
type mapIterator struct {
	store      Map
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
