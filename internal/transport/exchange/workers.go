package exchange

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// maxIdleWorkers limits the goroutines that wait for a task.
const maxIdleWorkers = 32

// Workers runs any number of tasks concurrently. It reuses goroutines, because growing a new stack for each load took
// 7 % of the CPU time in "bench cache". It is safe for concurrent use.
type Workers struct {
	tasks chan func()
	idle  atomic.Int64

	// A task may hang, and a WaitGroup has no timeout. So Wait uses alive and exited.
	goroutines sync.WaitGroup
	alive      atomic.Int64
	exited     chan struct{}
}

// NewWorkers returns Workers without goroutines.
func NewWorkers() *Workers {
	return &Workers{tasks: make(chan func()), exited: make(chan struct{}, 1)}
}

// Run starts a task without blocking. If that needs a new goroutine, it takes further tasks until ctx is done.
func (w *Workers) Run(ctx context.Context, task func()) {
	select {
	case w.tasks <- task:
		return
	default:
	}
	w.alive.Add(1)
	w.goroutines.Go(func() {
		defer wakeup.Signal(w.exited)
		defer w.alive.Add(-1)
		for next := task; next != nil; next = w.awaitTask(ctx) {
			next()
		}
	})
}

// awaitTask returns nil if the goroutine must exit.
func (w *Workers) awaitTask(ctx context.Context) func() {
	defer w.idle.Add(-1)
	if w.idle.Add(1) > maxIdleWorkers {
		return nil
	}
	select {
	case task := <-w.tasks:
		return task
	case <-ctx.Done():
		return nil
	}
}

// Wait reports whether all goroutines exit before ctx is done. Calls must not overlap.
func (w *Workers) Wait(ctx context.Context) bool {
	for w.alive.Load() > 0 {
		if !wakeup.Wait(ctx, w.exited) {
			return false
		}
	}
	return true
}
