// Package wakeup lets background goroutines wait, and wakes them: for a change, after a delay, or when they must end.
//
// A notification of a change carries no data: the woken goroutine reads the latest state itself. Pending
// notifications therefore merge into one, the sender never blocks, and a slow reader still sees the
// last change.
//
// Every wait also ends with its context. A [TaskGroup] gives its goroutines one context, so closing the group wakes
// them all. That ties the goroutines of a table, for example, to the lifetime of its node or client.
package wakeup

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"
)

// Set is a set of subscribers that are woken together. The zero value is
// an empty set. It is safe for concurrent use and must not be copied.
type Set struct {
	mu       sync.Mutex
	channels map[chan struct{}]struct{}
}

// Subscribe returns a channel of capacity 1 that every later Wake signals. The channel is never closed.
// It also returns a function that unsubscribes. That function may be called more than once.
func (s *Set) Subscribe() (<-chan struct{}, func()) {
	c := make(chan struct{}, 1)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.channels == nil {
		s.channels = make(map[chan struct{}]struct{})
	}
	s.channels[c] = struct{}{}
	return c, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.channels, c)
	}
}

// Wake signals every subscriber. It does not block.
func (s *Set) Wake() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.channels {
		Signal(c)
	}
}

// Signal sends a notification on c, which must have capacity 1. It does not block: if a notification
// is already pending, it does nothing.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Wait receives one value from c and returns true. It returns false if ctx is done first.
func Wait[T any](ctx context.Context, c <-chan T) bool {
	select {
	case <-c:
		return true
	case <-ctx.Done():
		return false
	}
}

// Sleep waits for d and returns true. It returns false if ctx is done first.
func Sleep(ctx context.Context, d time.Duration) bool { return Wait(ctx, time.After(d)) }

// maxDoublings caps the exponent in Backoff, so that many failures do not overflow the delay.
const maxDoublings = 20

// Backoff returns an exponential backoff delay with jitter. failures counts consecutive failures,
// starting at 1. The upper limit starts at initial and doubles up to maximum. The delay is random between
// half the limit and the limit, so that callers that failed together do not retry together.
func Backoff(failures int, initial, maximum time.Duration) time.Duration {
	doublings := min(max(failures-1, 0), maxDoublings)
	limit := min(initial<<doublings, maximum)
	return limit/2 + rand.N(limit/2+1) //#nosec G404 -- jitter needs no cryptographic randomness
}
