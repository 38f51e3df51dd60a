// Package interrupt lets Ctrl-C end a command that waits in a call without a context, such as a write to a full pipe.
//
// An abandoned call continues in its goroutine, and may use its buffer, so the process should exit soon afterwards.
package interrupt

import (
	"context"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// grace is how long a call may still take after its context is done.
const grace = 200 * time.Millisecond

// Await returns the results of call, or abandons it soon after ctx is done.
func Await[T any](ctx context.Context, call func() (T, error)) (zero T, _ error) {
	var result T
	var err error
	done := make(chan struct{})
	new(sync.WaitGroup).Go(func() {
		defer close(done)
		result, err = call()
	})
	select {
	case <-done:
		return result, err
	case <-ctx.Done():
	}
	select {
	case <-done:
		return result, err
	case <-time.After(grace):
		return zero, ctx.Err()
	}
}

// File reads and writes with Await. It suits the standard streams, on which a process can set no deadline.
type File struct {
	ctx  context.Context
	file *os.File
	// isAbandoned makes all writes after an abandoned one fail immediately.
	isAbandoned atomic.Bool
}

// NewFile returns a File that gives up when ctx is done.
func NewFile(ctx context.Context, file *os.File) *File { return &File{ctx: ctx, file: file} }

// Unwrap returns the underlying file.
func (f *File) Unwrap() *os.File { return f.file }

// Read implements io.Reader.
func (f *File) Read(b []byte) (int, error) {
	if err := f.ctx.Err(); err != nil {
		return 0, err
	}
	return Await(f.ctx, func() (int, error) { return f.file.Read(b) })
}

// Write implements io.Writer. It still works after Ctrl-C, so that a command can report what it has done.
func (f *File) Write(b []byte) (int, error) {
	if f.isAbandoned.Load() {
		return 0, f.ctx.Err()
	}
	n, err := Await(f.ctx, func() (int, error) { return f.file.Write(b) })
	if err != nil && f.ctx.Err() != nil {
		f.isAbandoned.Store(true)
	}
	return n, err
}
