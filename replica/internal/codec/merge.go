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
var errConverted = errors.New(" was stored as another type: use the type that wrote it, or replace the value with Set")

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
			structured := f.splitMap(stored) != nil || f.splitList(stored) != nil
			return structured && !isPermutation(stored, known), nil
		}
	}
	return false, errConverted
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
			inEntry = true
		case present:
			inEntry, err = f.compare(entry.shape, value, knownValue)
		case s.kind == kindStruct && slices.Contains(f.empty, string(value)):
			// This program omits the empty value.
		case s.kind == kindStruct && entry.shape.kind == kindStruct:
			inEntry, err = f.compare(entry.shape, value, f.emptyStruct)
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
func (f *format) merge(s *shape, stored, known, updated []byte) ([]byte, error) {
	switch {
	case !f.hasUnknown(s, stored, known):
		return updated, nil
	case bytes.Equal(known, updated):
		return bytes.Clone(stored), nil
	case s.kind == kindStruct, s.kind == kindMap:
		return f.mergeEntries(s, f.splitMap(stored), f.splitMap(known), f.splitMap(updated))
	case s.kind == kindList:
		return f.mergeList(s.elem, f.splitList(stored), f.splitList(known), f.splitList(updated))
	}
	return nil, errUnknownFields
}

func (f *format) mergeEntries(s *shape, stored, known, updated map[rawKey]rawValue) ([]byte, error) {
	if updated == nil {
		return nil, errUnknownFields
	}
	for key, value := range stored {
		entry, declared := s.entry(key)
		if !declared {
			updated[key] = value
			continue
		}
		if known[key] == nil { // This program omits the value, because the part that it knows is empty.
			if slices.Contains(f.empty, string(value)) || !f.hasUnknown(entry.shape, value, f.emptyStruct) {
				continue
			}
			known[key] = f.emptyStruct
			if updated[key] == nil {
				updated[key] = f.emptyStruct
			}
		}
		merged, err := f.merge(entry.shape, value, known[key], updated[key])
		if err != nil {
			return nil, err
		}
		if merged != nil {
			updated[key] = merged
		}
	}
	return f.codec.Marshal(updated)
}

// mergeList identifies elements by their content, because an index does not survive an insertion.
// An element with unknown fields may therefore move, but it may not change.
func (f *format) mergeList(elem *shape, stored, known, updated []rawValue) ([]byte, error) {
	positions := make(map[string][]int)
	for i, element := range updated {
		positions[string(element)] = append(positions[string(element)], i)
	}
	for i, element := range known {
		free := positions[string(element)]
		if len(free) > 0 {
			updated[free[0]] = stored[i]
			positions[string(element)] = free[1:]
		} else if f.hasUnknown(elem, stored[i], element) {
			return nil, errUnknownFields
		}
	}
	return f.codec.Marshal(updated)
}
