package worklist

import "math/bits"

// Set is a set of partition indexes. The zero value is empty.
type Set struct{ words []uint64 }

// Has reports whether the set has an index.
func (s *Set) Has(index int) bool {
	return index/64 < len(s.words) && s.words[index/64]&bitOf(index) != 0
}

// Add adds an index.
func (s *Set) Add(index int) {
	if missing := index/64 + 1 - len(s.words); missing > 0 {
		s.words = append(s.words, make([]uint64, missing)...)
	}
	s.words[index/64] |= bitOf(index)
}

// Remove removes an index, if the set has it.
func (s *Set) Remove(index int) {
	if s.Has(index) {
		s.words[index/64] &^= bitOf(index)
	}
}

// All yields the indexes in ascending order. The loop may change the set, and then sees the changes to higher indexes.
func (s *Set) All(yield func(index int) bool) {
	for next := 0; next/64 < len(s.words); next++ {
		rest := s.words[next/64] >> (next % 64)
		if rest == 0 {
			next |= 63
			continue
		}
		if next += bits.TrailingZeros64(rest); !yield(next) {
			return
		}
	}
}

// First returns the lowest index, or false if the set is empty.
func (s *Set) First() (int, bool) {
	for index := range s.All {
		return index, true
	}
	return 0, false
}

func bitOf(index int) uint64 { return 1 << (index % 64) }
