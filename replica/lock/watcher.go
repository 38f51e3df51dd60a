package lock

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/lock/internal/queue"
)

// watcher follows the queue of one lock for all waiters of a Table. A primary removes dead tickets only when it
// applies a request, so the watcher also requests a sweep whenever the holder may be dead.
type watcher struct {
	table *Table
	name  string
	// ctx ends with the last waiter, or with the error of the watch.
	ctx    context.Context
	cancel context.CancelCauseFunc
	// waiters is guarded by table.mu.
	waiters int

	// latest is immutable and never nil. changed signals a new value.
	latest  atomic.Pointer[queue.Queue]
	changed wakeup.Set
}

// watch returns the watcher of a lock, which the caller must release. The primary must have applied a request for
// the lock with at least the given topology version.
func (t *Table) watch(name string, sweptVersion uint64) *watcher {
	t.mu.Lock()
	defer t.mu.Unlock()
	w := t.watchers[name]
	if w == nil || w.ctx.Err() != nil {
		tasks := t.router.Tasks()
		w = &watcher{table: t, name: name}
		w.ctx, w.cancel = context.WithCancelCause(tasks.Context())
		w.latest.Store(&queue.Queue{})
		tasks.Go(w.follow)
		tasks.Go(w.sweepOnExpiry)
		tasks.Go(func() { w.sweepOnTopologyChange(sweptVersion) })
		t.watchers[name] = w
	}
	w.waiters++
	return w
}

// release stops the watcher if the caller is its last waiter.
func (w *watcher) release() {
	w.table.mu.Lock()
	defer w.table.mu.Unlock()
	w.waiters--
	if w.waiters > 0 {
		return
	}
	w.cancel(nil)
	if w.table.watchers[w.name] == w {
		delete(w.table.watchers, w.name)
	}
}

// err returns the reason why w.ctx has ended.
func (w *watcher) err() error { return cmp.Or(w.table.router.Tasks().Err(), context.Cause(w.ctx)) }

// follow publishes the committed states of the queue.
func (w *watcher) follow() {
	var lastErr error
	for event, err := range w.table.queues.Watch(w.ctx, w.name) {
		lastErr = err
		if err == nil {
			w.latest.Store(&event.Value)
			w.changed.Wake()
		} else if !isTransient(err) {
			break
		}
	}
	w.cancel(lastErr)
}

// sweepOnExpiry requests a sweep when the holder's TTL has passed. The partition's clock may have stopped, so it
// repeats the request until the queue changes.
func (w *watcher) sweepOnExpiry() {
	changed, unsubscribe := w.changed.Subscribe()
	defer unsubscribe()
	expiry := time.NewTimer(w.holderTTL())
	defer expiry.Stop()
	for {
		select {
		case <-changed:
			expiry.Reset(w.holderTTL())
		case <-expiry.C:
			w.sweep()
			expiry.Reset(retryDelay)
		case <-w.ctx.Done():
			return
		}
	}
}

// holderTTL returns the time that the holder had left at the last change, or MaxTTL if no holder is known.
func (w *watcher) holderTTL() time.Duration {
	state := w.latest.Load()
	if len(state.Tickets) == 0 {
		return MaxTTL
	}
	return state.Tickets[0].Expires - state.Clock
}

// sweepOnTopologyChange requests a sweep after each change of the topology, because the routes of a client do not
// show which registrations have ended. A primary runs a method only once it has the caller's topology.
func (w *watcher) sweepOnTopologyChange(sweptVersion uint64) {
	cluster := w.table.router.Cluster()
	for w.ctx.Err() == nil {
		err := cluster.WaitVersion(w.ctx, sweptVersion+1)
		version := cluster.Routes().Version()
		if err == nil && w.sweep() {
			sweptVersion = version
		} else {
			wakeup.Sleep(w.ctx, retryDelay)
		}
	}
}

// sweep asks the primary to remove dead tickets. It reports false if the caller should repeat the request.
func (w *watcher) sweep() bool {
	_, err := w.table.call(w.ctx, w.name, queue.Request{Op: queue.Sweep})
	return !isTransient(err)
}
