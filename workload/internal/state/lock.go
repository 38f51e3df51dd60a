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

func (l lock) Lock()    { l.acquire(exclusive) }
func (l lock) Unlock()  { l.weights.Release(exclusive) }
func (l lock) RLock()   { l.acquire(1) }
func (l lock) RUnlock() { l.weights.Release(1) }

// awaitIdle returns nil once all who have held the lock before the call have released it.
func (l lock) awaitIdle(ctx context.Context) error {
	if err := l.weights.Acquire(ctx, exclusive); err != nil {
		return err
	}
	l.Unlock()
	return nil
}

func (l lock) acquire(weight int64) {
	for range spins {
		if l.weights.TryAcquire(weight) {
			return
		}
		runtime.Gosched()
	}
	_ = l.weights.Acquire(context.Background(), weight) // It fails only with its context.
}
