package kvapi

import (
	"context"
	"errors"
)

// ErrLargeValue is the error of a size-limited read that found a large value.
var ErrLargeValue = errors.New("the value is too large for a size-limited read")

type sizeLimitKey struct{}

// withSizeLimit returns a context for a size-limited read. A Store then returns ErrLargeValue instead of
// a value larger than LargeValue, so that nodes transfer the value only after the request has a slot.
func withSizeLimit(ctx context.Context) context.Context {
	return context.WithValue(ctx, sizeLimitKey{}, true)
}

// SizeLimit returns the size of the largest value that a read with ctx should fetch, or 0 if there is no limit.
func SizeLimit(ctx context.Context) int {
	if ctx.Value(sizeLimitKey{}) != nil {
		return LargeValue
	}
	return 0
}
