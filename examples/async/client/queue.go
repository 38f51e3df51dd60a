package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/replica"
)

// A batch is full when it reaches one of these limits.
const (
	maxBatchKeys  = 4096
	maxBatchBytes = 4 << 20
)

// queue collects writes in one batch while it sends the previous one. Only one batch is in flight
// at a time, which keeps the writes to each key in order.
type queue struct {
	table  *replica.Table[string]
	linger time.Duration

	mu       sync.Mutex
	open     *batch // accepts writes; nil if there are none
	inFlight *batch // nil if there is none
	closed   bool
	failed   int   // number of writes that have failed since the last flush
	firstErr error // of those writes
}

// batch holds the last write to each of its keys.
type batch struct {
	writes map[string]write
	bytes  int
	sent   chan struct{} // closed when the batch stops accepting writes
	done   chan struct{} // closed when every write is acknowledged or has failed
}

type write struct {
	value  string
	delete bool
}

// add queues a write. It blocks while the open batch is full.
func (q *queue) add(ctx context.Context, key string, w write) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.open != nil && (len(q.open.writes) >= maxBatchKeys || q.open.bytes >= maxBatchBytes) {
		sent := q.open.sent
		q.mu.Unlock()
		err := wait(ctx, sent)
		q.mu.Lock()
		if err != nil {
			return fmt.Errorf("%w: the queue is full: %w", ErrUnavailable, err)
		}
	}
	if q.closed {
		return ErrClosed
	}
	if q.open == nil {
		b := &batch{writes: make(map[string]write), sent: make(chan struct{}), done: make(chan struct{})}
		previous := q.inFlight
		q.open = b
		time.AfterFunc(q.linger, func() { q.send(b, previous) })
	}
	q.open.writes[key] = w
	q.open.bytes += len(key) + len(w.value)
	return nil
}

// send applies the open batch b after the previous batch, which may be nil.
func (q *queue) send(b, previous *batch) {
	if previous != nil {
		<-previous.done
	}
	q.mu.Lock()
	q.open, q.inFlight = nil, b
	q.mu.Unlock()
	close(b.sent)

	values := make(map[string]string, len(b.writes))
	var deletes sync.WaitGroup
	for key, w := range b.writes {
		if w.delete {
			deletes.Go(func() { q.recordFailure(1, q.table.Delete(context.Background(), key)) })
		} else {
			values[key] = w.value
		}
	}
	if len(values) > 0 {
		q.recordFailure(len(values), q.table.SetMany(context.Background(), values))
	}
	deletes.Wait()

	q.mu.Lock()
	q.inFlight = nil
	q.mu.Unlock()
	close(b.done)
}

// recordFailure keeps the error of a call with count writes for the next flush. It ignores nil.
func (q *queue) recordFailure(count int, err error) {
	if err == nil {
		return
	}
	if keyErrors, ok := errors.AsType[replica.KeyErrors](err); ok {
		count = len(keyErrors)
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.failed += count
	if q.firstErr == nil {
		q.firstErr = err
	}
}

// waitForKey waits until the queued writes to a key are acknowledged or have failed.
func (q *queue) waitForKey(ctx context.Context, key string) error {
	q.mu.Lock()
	last := cmp.Or(q.open.containing(key), q.inFlight.containing(key))
	q.mu.Unlock()
	if last == nil {
		return nil
	}
	return wait(ctx, last.done)
}

// containing returns b if it writes the key, and otherwise nil. The receiver may be nil.
func (b *batch) containing(key string) *batch {
	if b == nil {
		return nil
	}
	if _, ok := b.writes[key]; !ok {
		return nil
	}
	return b
}

// flush waits for all queued writes, and reports the failures since the last flush.
func (q *queue) flush(ctx context.Context) error {
	q.mu.Lock()
	last := cmp.Or(q.open, q.inFlight)
	q.mu.Unlock()
	if last != nil {
		if err := wait(ctx, last.done); err != nil {
			return fmt.Errorf("%w: %w", ErrUnknown, err)
		}
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	failed, err := q.failed, q.firstErr
	q.failed, q.firstErr = 0, nil
	if failed > 0 {
		return fmt.Errorf("client: %d queued writes failed; the first error: %w", failed, err)
	}
	return nil
}

// close makes add fail from now on.
func (q *queue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
}

func wait(ctx context.Context, event <-chan struct{}) error {
	select {
	case <-event:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
