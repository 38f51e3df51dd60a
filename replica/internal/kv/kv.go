// Package kv defines the interface between the table engine and an ordered key-value store.
// Package storage implements it with pebble, and the simulator implements it in memory.
package kv

import "bytes"

// Span is the range of keys from Start, inclusive, to End, exclusive.
type Span struct {
	Start, End []byte
}

// Contains reports whether key is in the span.
func (s Span) Contains(key []byte) bool {
	return bytes.Compare(s.Start, key) <= 0 && bytes.Compare(key, s.End) < 0
}

// KeySpan returns the span that has only key. The span shares no memory with key.
func KeySpan(key []byte) Span { return Span{Start: bytes.Clone(key), End: append(bytes.Clone(key), 0)} }

// IsEmpty reports whether the span has no keys.
func (s Span) IsEmpty() bool { return bytes.Compare(s.Start, s.End) >= 0 }

// Intersect returns the keys that are in both spans. The result may be empty, and shares its bounds with the spans.
func (s Span) Intersect(other Span) Span {
	if bytes.Compare(s.Start, other.Start) < 0 {
		s.Start = other.Start
	}
	if bytes.Compare(other.End, s.End) < 0 {
		s.End = other.End
	}
	return s
}

// Subtract returns the parts of the span that are outside removed, which must not be empty.
// The parts are in ascending order, are not empty, and share their bounds with the spans.
func (s Span) Subtract(removed Span) []Span {
	var parts []Span
	before := s.Intersect(Span{Start: s.Start, End: removed.Start})
	after := s.Intersect(Span{Start: removed.End, End: s.End})
	for _, part := range []Span{before, after} {
		if !part.IsEmpty() {
			parts = append(parts, part)
		}
	}
	return parts
}

// Reader reads a store. Its methods may block, and may be called concurrently.
type Reader interface {
	// Get returns the value of key, and whether the key exists. The caller owns the value.
	Get(key []byte) (value []byte, found bool, err error)
	// NewIterator returns an iterator over the span as it is now. Later changes do not affect the
	// iterator. The caller must close it. For a scan in reverse, it must be a ReversibleIterator.
	NewIterator(span Span) (Iterator, error)
}

// Iterator visits keys in ascending order. It is not safe for concurrent use.
type Iterator interface {
	// SeekGE moves to the first key that is at least key, and reports whether there is one.
	// It may move backward.
	SeekGE(key []byte) bool
	// Next moves to the next key, and reports whether there is one.
	Next() bool
	// Key returns the current key. The result is valid until the iterator moves.
	Key() []byte
	// Value returns the current value. The result is valid until the iterator moves.
	Value() []byte
	// Close releases the iterator. It returns the first error that any call encountered. After an
	// error, the caller must discard everything that it has read.
	Close() error
}

// ReversibleIterator is an Iterator that can also visit keys in descending order.
type ReversibleIterator interface {
	Iterator
	// SeekLT moves to the last key that is less than key, and reports whether there is one.
	SeekLT(key []byte) bool
	// Prev moves to the previous key, and reports whether there is one.
	Prev() bool
}

// SkippingIterator is an Iterator of a store in which deleted keys cost time until a compaction removes them.
type SkippingIterator interface {
	Iterator
	// SetLimit says that the following moves need no key from limit on, or below limit if they go backward. The
	// iterator may then report that there is none, instead of stepping over deleted or damaged keys to find one. It
	// keeps limit until the next call. Nil means no limit.
	SetLimit(limit []byte)
	// WastedSteps returns about how many deleted or overwritten entries the iterator has passed.
	WastedSteps() int64
}

// Writer collects changes that the store applies atomically. It copies its arguments.
type Writer interface {
	// Set stores value under key.
	Set(key, value []byte)
	// Delete removes key, if it exists.
	Delete(key []byte)
	// DeleteRange removes all keys of a span, which must not be empty.
	DeleteRange(span Span)
}

// ReadWriter is a Writer that can tell what the store will contain.
type ReadWriter interface {
	Writer
	// NewIterator is like that of a Reader, but includes the changes so far. The caller must close the iterator before
	// the next change.
	NewIterator(span Span) (Iterator, error)
}

// MeasuringWriter is a Writer of a store that can tell the size of a span without reading it.
type MeasuringWriter interface {
	Writer
	// SpanBytes estimates the space that a span takes in files. It omits the latest writes.
	SpanBytes(span Span) (int64, error)
}

// LazyWriter is a Writer of a store in which it costs time to free the space of a range immediately.
type LazyWriter interface {
	Writer
	// DeleteRangeLazily is DeleteRange for ranges that are deleted all the time, such as the start of a log.
	DeleteRangeLazily(span Span)
}
