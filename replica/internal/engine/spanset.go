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

func isEmptySpan(span kv.Span) bool { return !precedes(span.Start, span.End) }

// keySpan returns the span that has only key.
func keySpan(key []byte) kv.Span { return kv.Span{Start: key, End: append(bytes.Clone(key), 0)} }

// intersection returns the keys that are in both spans. The result may be empty.
func intersection(a, b kv.Span) kv.Span {
	if precedes(a.Start, b.Start) {
		a.Start = b.Start
	}
	if precedes(b.End, a.End) {
		a.End = b.End
	}
	return a
}

// newSpanSet returns the union of spans, which may be in any order.
func newSpanSet(spans ...kv.Span) spanSet {
	sorted := slices.DeleteFunc(slices.Clone(spans), isEmptySpan)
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
			before := intersection(span, kv.Span{Start: span.Start, End: removed.Start})
			after := intersection(span, kv.Span{Start: removed.End, End: span.End})
			rest = append(rest, before, after)
		}
		s = slices.DeleteFunc(rest, isEmptySpan)
	}
	return s
}

func (s spanSet) within(bounds kv.Span) spanSet {
	var inside spanSet
	for _, span := range s {
		if part := intersection(span, bounds); !isEmptySpan(part) {
			inside = append(inside, part)
		}
	}
	return inside
}

func (s spanSet) covers(span kv.Span) bool { return len(spanSet{span}.without(s...)) == 0 }
