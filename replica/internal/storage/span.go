package storage

import (
	"bytes"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

func overlaps(a, b kv.Span) bool { return !a.Intersect(b).IsEmpty() }

// touches reports whether two spans overlap or are adjacent. An empty span touches nothing.
func touches(a, b kv.Span) bool {
	common := a.Intersect(b)
	return !a.IsEmpty() && !b.IsEmpty() && bytes.Compare(common.Start, common.End) <= 0
}

func covers(outer, inner kv.Span) bool {
	return bytes.Compare(outer.Start, inner.Start) <= 0 && bytes.Compare(inner.End, outer.End) <= 0
}

// enclose returns the smallest span that covers a and b.
func enclose(a, b kv.Span) kv.Span {
	return kv.Span{Start: minKey(a.Start, b.Start), End: maxKey(a.End, b.End)}
}

// subtractAll returns the parts of span that are outside all removed spans, in ascending order.
func subtractAll(span kv.Span, removed []kv.Span) []kv.Span {
	parts := []kv.Span{span}
	for _, other := range removed {
		if other.IsEmpty() {
			continue
		}
		var rest []kv.Span
		for _, part := range parts {
			rest = append(rest, part.Subtract(other)...)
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
