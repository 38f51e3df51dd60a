// Package inflight tracks the work that a node has to wait for. The package is not public API.
//
// [Writes] has the writes that the node is executing as the primary of its partitions. Suppose that 2 writes of
// partition-3 are running when a planned move revokes the primary role. The node admits no new ones, and waits for
// these two before it hands the partition over. If they take too long, it abandons them, and neither can succeed.
// Writes to one key run one at a time.
//
// [Requests] has the application's HTTP requests. Before a node stops, it waits for them with a [Drain]. For example,
// an upload may take another 30 s by default, but a stream, which rarely ends by itself, is canceled after 200 ms.
package inflight

import (
	"context"
	"maps"
	"slices"
	"sync"
)

// Writes tracks the in-flight writes of one node. The zero value is empty. It is safe for concurrent use.
type Writes struct {
	mu       sync.Mutex
	keyLocks map[string]*keyLock
	running  map[int]map[*Write]struct{} // by partition
}

// keyLock is a cancelable FIFO lock that serializes the writes to one key.
type keyLock struct {
	held chan struct{} // capacity 1; full while a write holds the lock
	refs int           // the number of writes that hold or wait for the lock
}

// Write is one in-flight write.
type Write struct {
	partition int
	key       string
	cancel    context.CancelCauseFunc
	done      chan struct{}
	abandoned bool
}

// Begin waits until no other write to key is in flight, and then registers a new one. The returned
// context is derived from ctx, and is also canceled when the write is canceled or abandoned.
// The caller must call End. If ctx is done while Begin waits, it returns ctx.Err().
func (ws *Writes) Begin(ctx context.Context, partition int, key string) (context.Context, *Write, error) {
	ws.mu.Lock()
	if ws.keyLocks == nil {
		ws.keyLocks = make(map[string]*keyLock)
		ws.running = make(map[int]map[*Write]struct{})
	}
	lock := ws.keyLocks[key]
	if lock == nil {
		lock = &keyLock{held: make(chan struct{}, 1)}
		ws.keyLocks[key] = lock
	}
	lock.refs++
	ws.mu.Unlock()
	select {
	case lock.held <- struct{}{}:
	case <-ctx.Done():
		ws.mu.Lock()
		defer ws.mu.Unlock()
		ws.unrefLocked(key, lock)
		return nil, nil, ctx.Err()
	}
	w := &Write{partition: partition, key: key, done: make(chan struct{})}
	ctx, w.cancel = context.WithCancelCause(ctx)
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.running[partition] == nil {
		ws.running[partition] = make(map[*Write]struct{})
	}
	ws.running[partition][w] = struct{}{}
	return ctx, w, nil
}

// unrefLocked drops one reference to the lock of key, and deletes an unused lock. The caller holds mu.
func (ws *Writes) unrefLocked(key string, lock *keyLock) {
	lock.refs--
	if lock.refs == 0 {
		delete(ws.keyLocks, key)
	}
}

// End finishes a write and unlocks its key. It returns false if the write was abandoned, which means
// that a handover of the partition proceeded without waiting for it.
func (ws *Writes) End(w *Write) bool {
	w.cancel(nil)
	ws.mu.Lock()
	defer ws.mu.Unlock()
	delete(ws.running[w.partition], w)
	if len(ws.running[w.partition]) == 0 {
		delete(ws.running, w.partition)
	}
	lock := ws.keyLocks[w.key]
	<-lock.held
	ws.unrefLocked(w.key, lock)
	close(w.done)
	return !w.abandoned
}

// Wait blocks until the writes to partition that are in flight at the time of the call have finished.
// It does not wait for later or abandoned writes. If ctx is done first, it returns ctx.Err().
func (ws *Writes) Wait(ctx context.Context, partition int) error {
	ws.mu.Lock()
	inFlight := slices.Collect(maps.Keys(ws.running[partition]))
	inFlight = slices.DeleteFunc(inFlight, func(w *Write) bool { return w.abandoned })
	ws.mu.Unlock()
	for _, w := range inFlight {
		select {
		case <-w.done:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// Abandon gives up on the in-flight writes to partition and returns their number. It cancels their
// contexts with cause, and End returns false for them.
func (ws *Writes) Abandon(partition int, cause error) int {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	for w := range ws.running[partition] {
		w.abandoned = true
		w.cancel(cause)
	}
	return len(ws.running[partition])
}

// Cancel cancels, with cause, the context of every write whose partition satisfies lost. The writes
// stay in flight until End, and do not count as abandoned. lost must not call methods of ws.
func (ws *Writes) Cancel(cause error, lost func(partition int) bool) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	for partition, writes := range ws.running {
		if !lost(partition) {
			continue
		}
		for w := range writes {
			w.cancel(cause)
		}
	}
}
