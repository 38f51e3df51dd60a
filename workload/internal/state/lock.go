package state

import (
	"context"
	"runtime"

	"golang.org/x/sync/semaphore"
)

const (
	// exclusive is the weight of a writer. A reader has the weight 1.
	exclusive = 1 << 40
	// spins is how often a caller yields before it queues. A queue passes the lock on with a switch of goroutines,
	// which costs more than most calls hold it for.
	spins = 3
)

// lock is a fair sync.RWMutex for code of the application, which may block. A wait for it can be canceled, and does not
// stop the virtual time of a test with package clustertest.
type lock struct{ weights *semaphore.Weighted }

func newLock() lock { return lock{semaphore.NewWeighted(exclusive)} }

func (l lock) Lock()    { _ = l.acquire(context.Background(), exclusive) }
func (l lock) Unlock()  { l.release(exclusive) }
func (l lock) RLock()   { _ = l.acquire(context.Background(), 1) }
func (l lock) RUnlock() { l.release(1) }

// awaitIdle returns nil once all who have held the lock before the call have released it.
func (l lock) awaitIdle(ctx context.Context) error {
	if err := l.weights.Acquire(ctx, exclusive); err != nil {
		return err
	}
	l.Unlock()
	return nil
}

// acquire takes a free lock even if ctx is done. It fails only with that context.
func (l lock) acquire(ctx context.Context, weight int64) error {
	for range spins {
		if l.weights.TryAcquire(weight) {
			return nil
		}
		runtime.Gosched()
	}
	return l.weights.Acquire(ctx, weight)
}

func (l lock) release(weight int64) { l.weights.Release(weight) }
