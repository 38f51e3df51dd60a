package format

import (
	"bytes"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// SpanSet is a set of storage keys. Its spans are sorted, are not empty, and do not touch each other.
// The methods do not modify the receiver.
type SpanSet []kv.Span

func precedes(a, b []byte) bool { return bytes.Compare(a, b) < 0 }

// NewSpanSet returns the union of spans, which may be in any order.
func NewSpanSet(spans ...kv.Span) SpanSet {
	sorted := slices.DeleteFunc(slices.Clone(spans), kv.Span.IsEmpty)
	slices.SortFunc(sorted, func(a, b kv.Span) int { return bytes.Compare(a.Start, b.Start) })
	var set SpanSet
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

// With returns the union of the set and the spans.
func (s SpanSet) With(spans ...kv.Span) SpanSet { return NewSpanSet(slices.Concat(s, spans)...) }

// Without returns the keys that are in none of the spans, which must not be empty.
func (s SpanSet) Without(spans ...kv.Span) SpanSet {
	for _, removed := range spans {
		var rest SpanSet
		for _, span := range s {
			rest = append(rest, span.Subtract(removed)...)
		}
		s = rest
	}
	return s
}

// Within returns the keys of the set that are inside bounds.
func (s SpanSet) Within(bounds kv.Span) SpanSet {
	var inside SpanSet
	for _, span := range s {
		if part := span.Intersect(bounds); !part.IsEmpty() {
			inside = append(inside, part)
		}
	}
	return inside
}

// Covers reports whether the set has all keys of a span.
func (s SpanSet) Covers(span kv.Span) bool { return len(SpanSet{span}.Without(s...)) == 0 }

// AppendSpan appends the encoding of a span to b.
func AppendSpan(b []byte, span kv.Span) []byte {
	return wire.AppendBytes(wire.AppendBytes(b, span.Start), span.End)
}

// DecodeSpan reverses AppendSpan. The result shares no memory with the input.
func DecodeSpan(d *wire.Decoder) kv.Span {
	return kv.Span{Start: bytes.Clone(d.Bytes()), End: bytes.Clone(d.Bytes())}
}

// AppendTo appends the encoding of the set to b.
func (s SpanSet) AppendTo(b []byte) []byte {
	b = wire.AppendInt(b, len(s))
	for _, span := range s {
		b = AppendSpan(b, span)
	}
	return b
}

// DecodeSpanSet reverses SpanSet.AppendTo. It accepts spans in any order.
func DecodeSpanSet(d *wire.Decoder) SpanSet {
	var spans []kv.Span
	for range d.Count(2) {
		spans = append(spans, DecodeSpan(d))
	}
	return NewSpanSet(spans...)
}
