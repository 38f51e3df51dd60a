package codec

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
)

// This file works on three encodings of one position in a value:
//
//   - stored is what the table holds. A program with another type may have written it.
//   - known is the result of decoding stored into this program's type and encoding it again.
//   - updated is the encoding of the value after this program changed it.

// errConverted follows the path of a position in a message.
var errConverted = errors.New(" was stored as another type: use the type that wrote it, or delete the key")

// compare reports whether stored has struct fields that known lacks. It returns an error if
// decoding changed anything else.
func (f *format) compare(s *shape, stored, known []byte) (unknown bool, err error) {
	if bytes.Equal(stored, known) {
		return false, nil
	}
	switch s.kind {
	case kindStruct, kindMap:
		return f.compareEntries(s, f.splitMap(stored), f.splitMap(known))
	case kindList:
		storedList, knownList := f.splitList(stored), f.splitList(known)
		if storedList == nil || len(storedList) != len(knownList) {
			return false, errConverted
		}
		for i := range storedList {
			inElement, err := f.compare(s.elem, storedList[i], knownList[i])
			if err != nil {
				return false, fmt.Errorf("[]%w", err)
			}
			unknown = unknown || inElement
		}
		return unknown, nil
	case kindOpaque:
		// A type may read several forms of itself. If the form has fields, some may be unknown.
		if f.category(stored) == f.category(known) {
			return f.isStructured(stored) && !f.covers(known, stored), nil
		}
	}
	return false, errConverted
}

// covers reports whether known has everything that stored has. It needs no shape.
func (f *format) covers(known, stored []byte) bool {
	if isPermutation(known, stored) {
		return true
	}
	if storedMap := f.splitMap(stored); storedMap != nil {
		knownMap := f.splitMap(known)
		for key, value := range storedMap {
			if !f.covers(knownMap[key], value) {
				return false
			}
		}
		return knownMap != nil
	}
	storedList := f.splitList(stored)
	return len(storedList) > 0 &&
		slices.EqualFunc(f.splitList(known), storedList, func(k, s rawValue) bool { return f.covers(k, s) })
}

func (f *format) compareEntries(s *shape, stored, known map[rawKey]rawValue) (unknown bool, err error) {
	if stored == nil || known == nil {
		return false, errConverted
	}
	for key, value := range stored {
		entry, declared := s.entry(key)
		knownValue, present := known[key]
		inEntry := false
		switch {
		case !declared:
			inEntry = !f.acceptsUnset || f.isSet(stored, key)
		case present:
			inEntry, err = f.compare(entry.shape, value, knownValue)
		case s.kind == kindStruct && slices.Contains(f.empty, string(value)):
			// This program omits the empty value.
		case s.kind == kindStruct && entry.shape.kind != kindOpaque:
			inEntry, err = f.compare(entry.shape, value, f.zero(entry))
		default:
			err = errConverted
		}
		if err != nil && s.kind == kindMap {
			return false, fmt.Errorf("[]%w", err)
		}
		if err != nil {
			return false, fmt.Errorf(".%s%w", entry.name, err)
		}
		unknown = unknown || inEntry
	}
	return unknown, nil
}

// isUnset reports whether a value is null, false, zero or an empty string. An empty list or map is not, because it may
// be what a pointer has selected.
func (f *format) isUnset(value []byte) bool {
	if f.zeroIsSet {
		return isNull(value)
	}
	return slices.Contains(f.empty, string(value)) && f.splitMap(value) == nil && f.splitList(value) == nil
}

func isNull(value []byte) bool {
	return string(value) == "null" || string(value) == "\xf6" // Neither is well-formed in the other format.
}

// entry describes the value under a key of a struct or a map.
func (s *shape) entry(key rawKey) (entry field, declared bool) {
	if s.kind == kindMap {
		return field{shape: s.elem}, true
	}
	entry, declared = s.fields[key]
	return entry, declared
}

func (f *format) hasUnknown(s *shape, stored, known []byte) bool {
	unknown, err := f.compare(s, stored, known)
	return unknown || err != nil
}

// merge returns updated with the unknown fields of stored. updated is nil if the program removed
// the position. merge refuses to remove unknown fields, because the program may have moved their
// struct to another position.
//
// compare must have accepted stored and known.
func (f *format) merge(s *shape, stored, known, updated []byte) ([]byte, error) {
	switch {
	case bytes.Equal(stored, known):
		return updated, nil
	case bytes.Equal(known, updated):
		return bytes.Clone(stored), nil
	case s.kind == kindStruct, s.kind == kindMap:
		if entries := f.splitMap(updated); entries != nil {
			return f.mergeEntries(s, f.splitMap(stored), f.splitMap(known), entries)
		}
	case s.kind == kindList:
		if elements := f.splitList(updated); elements != nil {
			return f.mergeList(s.elem, f.splitList(stored), f.splitList(known), elements)
		}
	}
	if !f.dropsUnplaced && f.hasUnknown(s, stored, known) {
		return nil, errUnknownFields
	}
	return updated, nil
}

func (f *format) mergeEntries(s *shape, stored, known, updated map[rawKey]rawValue) ([]byte, error) {
	for key, value := range stored {
		entry, declared := s.entry(key)
		if !declared {
			updated[key] = value
			continue
		}
		before, after := known[key], updated[key]
		if before == nil { // This program omits the field, because the part that it knows is zero.
			if slices.Contains(f.empty, string(value)) {
				continue
			}
			before = f.zero(entry)
		}
		if after == nil && s.kind == kindStruct && f.hasUnknown(entry.shape, value, before) {
			after = f.zero(entry)
		}
		merged, err := f.merge(entry.shape, value, before, after)
		if err != nil {
			return nil, err
		}
		if merged != nil {
			updated[key] = merged
		}
	}
	return f.codec.Marshal(updated)
}

func (f *format) mergeList(elem *shape, stored, known, updated []rawValue) ([]byte, error) {
	moves, ok := matchElements(known, updated, func(i int) bool { return f.hasUnknown(elem, stored[i], known[i]) })
	if !ok && !f.dropsUnplaced {
		return nil, errUnknownFields
	}
	for from, to := range moves {
		updated[to] = stored[from]
	}
	return f.codec.Marshal(updated)
}

// matchElements maps the index of each unchanged element of known to its index in updated. It identifies elements
// by their content, because an index does not survive an insertion. An element with unknown fields may therefore
// move, but it may not change. ok is false if such an element may have been changed or removed:
//
//   - Fewer elements have its content than before.
//   - It seems to have moved, while other elements have both disappeared and appeared. From [1 2] to [2 3], the
//     program may have shifted a queue, or incremented both elements.
func matchElements(known, updated []rawValue, hasUnknown func(index int) bool) (moves map[int]int, ok bool) {
	moves = make(map[int]int)
	unknownMoved := false
	updatedIndexes := indexesByContent(updated)
	for content, from := range indexesByContent(known) {
		to := updatedIndexes[content]
		hasLeft := func(i int) bool { return i >= len(updated) || string(updated[i]) != content }
		if !slices.ContainsFunc(from, hasLeft) {
			to = from
		} else if slices.ContainsFunc(from, hasUnknown) {
			if len(to) < len(from) {
				return nil, false
			}
			unknownMoved = true
		}
		for i := range min(len(from), len(to)) {
			moves[from[i]] = to[i]
		}
	}
	if unknownMoved && len(moves) < len(known) && len(moves) < len(updated) {
		return nil, false
	}
	return moves, true
}

func indexesByContent(elements []rawValue) map[string][]int {
	indexes := make(map[string][]int)
	for i, element := range elements {
		indexes[string(element)] = append(indexes[string(element)], i)
	}
	return indexes
}
