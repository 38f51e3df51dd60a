package kv

import "bytes"

// Overlaps reports whether the spans have a key in common.
func (s Span) Overlaps(other Span) bool { return !s.Intersect(other).IsEmpty() }

// Touches reports whether the spans overlap or are adjacent, as [a, c) and [c, f) are. An empty span touches nothing.
func (s Span) Touches(other Span) bool {
	common := s.Intersect(other)
	return !s.IsEmpty() && !other.IsEmpty() && bytes.Compare(common.Start, common.End) <= 0
}

// Covers reports whether both bounds of inner lie within the bounds of the span.
func (s Span) Covers(inner Span) bool {
	return bytes.Compare(s.Start, inner.Start) <= 0 && bytes.Compare(inner.End, s.End) <= 0
}

// Enclose returns the smallest span that covers both spans. It shares its bounds with them.
func (s Span) Enclose(other Span) Span {
	if bytes.Compare(other.Start, s.Start) < 0 {
		s.Start = other.Start
	}
	s.End = MaxKey(s.End, other.End)
	return s
}

// SubtractAll returns the parts of the span that are outside all removed spans, in ascending order.
func (s Span) SubtractAll(removed []Span) []Span {
	parts := []Span{s}
	for _, other := range removed {
		if other.IsEmpty() {
			continue
		}
		var rest []Span
		for _, part := range parts {
			rest = append(rest, part.Subtract(other)...)
		}
		parts = rest
	}
	return parts
}

// MaxKey returns the greater of two keys, without copying it.
func MaxKey(a, b []byte) []byte {
	if bytes.Compare(a, b) >= 0 {
		return a
	}
	return b
}

// Successor returns the smallest key that is greater than key. It shares no memory with key.
func Successor(key []byte) []byte { return append(bytes.Clone(key), 0) }
