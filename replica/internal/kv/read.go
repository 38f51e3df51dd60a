package kv

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
)

// WithIterator calls run with an iterator over a span, and closes the iterator. It returns the errors of both.
func WithIterator(store Reader, span Span, run func(Iterator) error) error {
	iterator, err := store.NewIterator(span)
	if err != nil {
		return err
	}
	err = run(iterator)
	return errors.Join(iterator.Close(), err)
}

// SetLimit calls SkippingIterator.SetLimit, if the iterator has it.
func SetLimit(iterator Iterator, limit []byte) {
	if skipping, ok := iterator.(SkippingIterator); ok {
		skipping.SetLimit(limit)
	}
}

// Walk moves the iterator to each key of a span, in ascending order or in reverse, and calls visit until that returns
// false. It leaves a bound of the span as the iterator's limit. Errors of the store are left to Iterator.Close.
func Walk(iterator Iterator, span Span, reverse bool, visit func() bool) error {
	if !reverse {
		SetLimit(iterator, span.End)
		valid := iterator.SeekGE(span.Start)
		for valid && bytes.Compare(iterator.Key(), span.End) < 0 && visit() {
			valid = iterator.Next()
		}
		return nil
	}
	reversible, ok := iterator.(ReversibleIterator)
	if !ok {
		return fmt.Errorf("%w: %T cannot move backward", errors.ErrUnsupported, iterator)
	}
	SetLimit(iterator, span.Start)
	valid := reversible.SeekLT(span.End)
	for valid && bytes.Compare(iterator.Key(), span.Start) >= 0 && visit() {
		valid = reversible.Prev()
	}
	return nil
}

// DeleteRangeLazily calls LazyWriter.DeleteRangeLazily if the writer has it, and otherwise DeleteRange.
func DeleteRangeLazily(w Writer, span Span) {
	if lazy, ok := w.(LazyWriter); ok {
		lazy.DeleteRangeLazily(span)
	} else {
		w.DeleteRange(span)
	}
}

// SpanBytes calls MeasuringWriter.SpanBytes. It returns 0 if the writer lacks that method, or if it fails.
func SpanBytes(w Writer, span Span) int64 {
	if measuring, ok := w.(MeasuringWriter); ok {
		if size, err := measuring.SpanBytes(span); err == nil {
			return size
		}
	}
	return 0
}

// SeekExact returns the value of a key. The value is valid until the iterator moves.
func SeekExact(iterator Iterator, key []byte) (value []byte, found bool) {
	SetLimit(iterator, append(slices.Clip(key), 0))
	defer SetLimit(iterator, nil)
	if !iterator.SeekGE(key) || !bytes.Equal(iterator.Key(), key) {
		return nil, false
	}
	return iterator.Value(), true
}
