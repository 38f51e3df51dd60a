package kvapi

import (
	"context"
	"errors"
	"fmt"
)

// ErrLargeValue is the error of a size-limited read that found a large value.
var ErrLargeValue = errors.New("the value is too large for a size-limited read")

// TooLong is an ErrLargeValue that holds the size in bytes.
type TooLong int

// Error implements error.
func (n TooLong) Error() string { return fmt.Sprintf("the value has %d bytes", int(n)) }

// Unwrap returns ErrLargeValue.
func (TooLong) Unwrap() error { return ErrLargeValue }

type sizeLimitKey struct{}

// WithSizeLimit returns a context for a size-limited read. A Store then returns ErrLargeValue instead of
// a value larger than LargeValue, so that nodes transfer the value only after the request has a slot.
func WithSizeLimit(ctx context.Context) context.Context {
	return context.WithValue(ctx, sizeLimitKey{}, true)
}

// HasSizeLimit reports whether ctx comes from WithSizeLimit.
func HasSizeLimit(ctx context.Context) bool { return ctx.Value(sizeLimitKey{}) != nil }

// SizeLimit returns the size of the largest value that a read with ctx should fetch, or 0 if there is no limit.
func SizeLimit(ctx context.Context) int {
	if HasSizeLimit(ctx) {
		return LargeValue
	}
	return 0
}
