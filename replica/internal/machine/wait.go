package machine

import (
	"context"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// The pause between two checks of a condition grows from minPollPause to maxPollPause.
const (
	minPollPause = 500 * time.Microsecond
	maxPollPause = 50 * time.Millisecond
)

// poll calls isDone until that reports true, and at least once. It reports false if ctx is done first.
func poll(ctx context.Context, isDone func() bool) bool {
	for attempt := 1; !isDone(); attempt++ {
		if !wakeup.Sleep(ctx, wakeup.Backoff(attempt, minPollPause, maxPollPause)) {
			return false
		}
	}
	return true
}

// withEndOf is context.WithCancel for a context that also ends when another one does.
func withEndOf(ctx, other context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(other, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}

// detach starts a goroutine that runs application code. The node cannot wait for it, because it may never return.
func detach(task func()) {
	var running sync.WaitGroup
	running.Go(task)
}

// maxSlotTime is how long one piece of work may keep others waiting for its slot.
const maxSlotTime = 30 * time.Second

// slots is a semaphore for work that runs application code. A slot frees itself after maxSlotTime, so that a machine
// which hangs does not stop the other partitions.
type slots chan struct{}

// acquire waits for a slot, and returns its releaser. The error is that of ctx.
func (s slots) acquire(ctx context.Context) (release func(), err error) {
	select {
	case s <- struct{}{}:
		return s.releaser(), nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// releaser returns the function that frees a slot which the caller has just taken. It may be called more than once.
func (s slots) releaser() (release func()) {
	free := sync.OnceFunc(func() { <-s })
	timer := time.AfterFunc(maxSlotTime, free)
	return func() {
		timer.Stop()
		free()
	}
}
