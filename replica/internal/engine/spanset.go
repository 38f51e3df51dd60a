package engine

import (
	"bytes"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// spanSet is a set of storage keys. Its spans are sorted, are not empty, and do not touch each other.
// The methods do not modify the receiver.
type spanSet []kv.Span

func precedes(a, b []byte) bool { return bytes.Compare(a, b) < 0 }

// newSpanSet returns the union of spans, which may be in any order.
func newSpanSet(spans ...kv.Span) spanSet {
	sorted := slices.DeleteFunc(slices.Clone(spans), kv.Span.IsEmpty)
	slices.SortFunc(sorted, func(a, b kv.Span) int { return bytes.Compare(a.Start, b.Start) })
	var set spanSet
	for _, span := range sorted {
		switch last := len(set) - 1; {
		case last < 0 || precedes(set[last].End, span.Start):
			set = append(set, span)
		case precedes(set[last].End, span.End):
			set[last].End = span.End
		}
	}
	return set
}

func (s spanSet) with(spans ...kv.Span) spanSet { return newSpanSet(slices.Concat(s, spans)...) }

// without returns the keys that are in none of the spans, which must not be empty.
func (s spanSet) without(spans ...kv.Span) spanSet {
	for _, removed := range spans {
		var rest spanSet
		for _, span := range s {
			rest = append(rest, span.Subtract(removed)...)
		}
		s = rest
	}
	return s
}

func (s spanSet) within(bounds kv.Span) spanSet {
	var inside spanSet
	for _, span := range s {
		if part := span.Intersect(bounds); !part.IsEmpty() {
			inside = append(inside, part)
		}
	}
	return inside
}

func (s spanSet) covers(span kv.Span) bool { return len(spanSet{span}.without(s...)) == 0 }
