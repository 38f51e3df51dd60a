package revert

import (
	"context"
	"io"
)

// bufferBytes is the size of the reads and writes of files and pipes.
const bufferBytes = 256 << 10

// await returns the result of a call that takes no context, or the error of ctx as soon as that is done. The call then
// continues in its goroutine, so the caller must not touch its arguments again.
func await[T any](ctx context.Context, call func() (T, error)) (zero T, _ error) {
	if err := ctx.Err(); err != nil {
		return zero, err
	}
	var result T
	done := make(chan error, 1)
	go func() {
		var err error
		result, err = call()
		done <- err
	}()
	select {
	case err := <-done:
		return result, err
	case <-ctx.Done():
		return zero, ctx.Err()
	}
}

// transferFunc is the method of a reader or a writer.
type transferFunc func([]byte) (int, error)

var _ io.ReadWriter = transferFunc(nil)

func (f transferFunc) Read(p []byte) (int, error)  { return f(p) }
func (f transferFunc) Write(p []byte) (int, error) { return f(p) }

// interruptible returns a transfer that fails once ctx is done, even if it is blocked on a pipe.
func interruptible(ctx context.Context, transfer transferFunc) transferFunc {
	return func(p []byte) (int, error) {
		return await(ctx, func() (int, error) { return transfer(p) })
	}
}
