package storage

import (
	"bytes"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

func keySpan(key []byte) kv.Span { return kv.Span{Start: bytes.Clone(key), End: successor(key)} }

func isEmpty(span kv.Span) bool { return bytes.Compare(span.Start, span.End) >= 0 }

func overlaps(a, b kv.Span) bool { return !isEmpty(intersect(a, b)) }

// touches reports whether two spans overlap or are adjacent. An empty span touches nothing.
func touches(a, b kv.Span) bool {
	common := intersect(a, b)
	return !isEmpty(a) && !isEmpty(b) && bytes.Compare(common.Start, common.End) <= 0
}

func covers(outer, inner kv.Span) bool {
	return bytes.Compare(outer.Start, inner.Start) <= 0 && bytes.Compare(inner.End, outer.End) <= 0
}

func intersect(a, b kv.Span) kv.Span {
	return kv.Span{Start: maxKey(a.Start, b.Start), End: minKey(a.End, b.End)}
}

// enclose returns the smallest span that covers a and b.
func enclose(a, b kv.Span) kv.Span {
	return kv.Span{Start: minKey(a.Start, b.Start), End: maxKey(a.End, b.End)}
}

// subtract returns the parts of span that are outside removed, in ascending order.
func subtract(span, removed kv.Span) []kv.Span {
	var parts []kv.Span
	before := kv.Span{Start: span.Start, End: minKey(span.End, removed.Start)}
	after := kv.Span{Start: maxKey(span.Start, removed.End), End: span.End}
	for _, part := range []kv.Span{before, after} {
		if !isEmpty(part) {
			parts = append(parts, part)
		}
	}
	return parts
}

// subtractAll returns the parts of span that are outside all removed spans, in ascending order.
func subtractAll(span kv.Span, removed []kv.Span) []kv.Span {
	parts := []kv.Span{span}
	for _, other := range removed {
		if isEmpty(other) {
			continue
		}
		var rest []kv.Span
		for _, part := range parts {
			rest = append(rest, subtract(part, other)...)
		}
		parts = rest
	}
	return parts
}

func minKey(a, b []byte) []byte {
	if bytes.Compare(a, b) <= 0 {
		return a
	}
	return b
}

func maxKey(a, b []byte) []byte {
	if bytes.Compare(a, b) >= 0 {
		return a
	}
	return b
}
