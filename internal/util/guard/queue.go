package guard

import (
	"sync"
	"time"
)

const (
	// callTimeout is how long Queue.Call waits. A write to a file or a pipe needs microseconds, and the shortest lease
	// survives this delay.
	callTimeout = 10 * time.Millisecond
	// flushTimeout is how long Queue.Flush waits. With the last calls before it, one queue delays a stop by 1 s.
	flushTimeout = time.Second - 2*callTimeout
)

// Queue runs functions of the application one at a time and in order, so that they cannot block their callers.
//
// Suppose that the program logs to a pipe whose reader has stalled. The Raft leader logs that a node is down, and would
// then never fail it over. With a Queue, it waits 10 ms and continues. The queue is now behind, so later callers do not
// wait at all. Their records are written when the reader resumes, except for those beyond Limit.
//
// A fault of a function loses only that call. A Queue has a goroutine only while it has work. Set the exported fields
// before the first call. The methods may be called concurrently.
type Queue struct {
	// Limit is the number of functions that may wait. The queue drops further ones. It must be positive.
	Limit int
	// OnDropped, if set, runs in the place of consecutive functions that were dropped, with their number.
	OnDropped func(count int)

	mu        sync.Mutex
	waiting   []queuedCall
	idle      chan struct{} // nil unless the goroutine runs; closed when it ends
	isBehind  bool          // a Call has timed out, and the queue has not been idle since
	dropped   uint64
	flushedBy time.Time // when every Flush ends; zero before the first one
}

type queuedCall struct {
	run          func()
	done         chan struct{} // closed when run has ended
	droppedAfter int
}

// Call adds f to the queue, and waits up to 10 ms until it has run, unless the queue is behind. A program that exits
// right after a log call thus usually keeps the record.
func (q *Queue) Call(f func()) { q.call(nil, f) }

func (q *Queue) call(stopWaiting <-chan struct{}, f func()) {
	done := q.add(f)
	if done == nil {
		return
	}
	select {
	case <-done:
	case <-stopWaiting:
	case <-time.After(callTimeout):
		q.mu.Lock()
		defer q.mu.Unlock()
		q.isBehind = q.idle != nil
	}
}

// add queues or drops f. It returns the channel for which a caller may wait, or nil.
func (q *Queue) add(f func()) <-chan struct{} {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) == q.Limit {
		q.waiting[q.Limit-1].droppedAfter++
		q.dropped++
		return nil
	}
	call := queuedCall{run: f, done: make(chan struct{})}
	q.waiting = append(q.waiting, call)
	if q.idle == nil {
		q.idle = make(chan struct{})
		var draining sync.WaitGroup // Flush waits for idle instead, which it can do with a timeout.
		draining.Go(q.drain)
	}
	if q.isBehind {
		return nil
	}
	return call.done
}

func (q *Queue) drain() {
	for call, ok := q.next(); ok; call, ok = q.next() {
		_ = Run(call.run)
		close(call.done)
		if call.droppedAfter > 0 && q.OnDropped != nil {
			_ = Run(func() { q.OnDropped(call.droppedAfter) })
		}
	}
}

// next removes the oldest call. If there is none, it marks the queue as idle.
func (q *Queue) next() (call queuedCall, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) == 0 {
		close(q.idle)
		q.waiting, q.idle, q.isBehind = nil, nil, false
		return call, false
	}
	call, q.waiting = q.waiting[0], q.waiting[1:]
	return call, true
}

// Flush waits until all functions have run, and is meant for a stop. It gives up within a second of the first Flush,
// and then drops those that have not begun.
func (q *Queue) Flush() {
	q.mu.Lock()
	if q.flushedBy.IsZero() {
		q.flushedBy = time.Now().Add(flushTimeout)
	}
	idle, timeout := q.idle, time.Until(q.flushedBy)
	q.mu.Unlock()
	if idle == nil {
		return
	}
	select {
	case <-idle:
	case <-time.After(timeout):
		q.mu.Lock()
		defer q.mu.Unlock()
		q.dropped += uint64(len(q.waiting))
		q.waiting = nil
	}
}

// Dropped returns how many functions the queue has dropped.
func (q *Queue) Dropped() uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.dropped
}
